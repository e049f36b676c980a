//! Checks the operator's right to all writes of a deployment or a removal, before the first of them.

use compose::{
    Stack,
    plan::{PayloadWrite, StackPlan, remove_unresolved},
};
use protocol::{
    swarm::{ForgetStackRequest, IntendedCall, PlanRequest},
    wire::{
        CreateNetworkRequest, CreateSecretRequest, Service, ServiceSpec, UpdateSecretRequest,
        list_secrets_request::Filters,
    },
};
use swarm_client::{Client, Error, object::service::name, payload::PayloadKind};
use tonic::Code;

use super::objects;
use crate::permissions::{self, GuardedKind, control_call};

/// Fails unless the operator may remove the revisions and all objects of these stacks.
pub(super) async fn check_removal(client: &mut Client, stacks: &[String]) -> Result<(), Error> {
    if client.is_local() {
        return Ok(());
    }

    let mut calls = Vec::new();
    for stack in stacks {
        let request = ForgetStackRequest { name: stack.clone() };
        calls.push(permissions::call("/swarm.v1.Stacks/Forget", &request));

        for service in objects::services(client, stack).await? {
            calls.push(GuardedKind::Service.removal(service.id));
        }
        for kind in [PayloadKind::Secret, PayloadKind::Config] {
            let filters = Filters { labels: objects::label(stack), ..Default::default() };
            for object in client.payloads(kind, filters).await? {
                calls.push(GuardedKind::Payload(kind).removal(object.id));
            }
        }
        for network in objects::networks(client, objects::label(stack)).await?.into_values() {
            calls.push(GuardedKind::Network.removal(network.id));
        }
    }
    permissions::check(client, &calls).await
}

/// Checks the writes of a plan that the leader's check of its services does not see.
pub(super) async fn check_plan(client: &Client, plan: &StackPlan) -> Result<(), Error> {
    let mut calls = Vec::new();
    for network in &plan.networks {
        let request = CreateNetworkRequest { spec: Some(network.value.clone()) };
        calls.push(control_call("CreateNetwork", &request));
    }
    calls.extend(plan.payloads.iter().map(|(kind, write)| payload_call(*kind, write)));
    calls.extend(plan.pruned.iter().map(|pruned| GuardedKind::Service.removal(pruned.id.clone())));

    // A service that only gains a new secret or config looks unchanged until that object exists.
    for service in &plan.services {
        let (Some(running), Some(spec)) = (&service.running, &service.spec) else { continue };
        let mut checked = spec.clone();
        remove_unresolved(&mut checked);
        if checked != *spec {
            calls.push(GuardedKind::Service.removal(running.id.clone()));
        }
    }
    permissions::check(client, &calls).await
}

/// Describes the write of a secret or config, without its data.
fn payload_call(kind: PayloadKind, write: &PayloadWrite) -> IntendedCall {
    match write {
        PayloadWrite::Create { spec, .. } => {
            let mut spec = spec.value.clone();
            spec.data.clear();
            control_call(&kind.method("Create"), &CreateSecretRequest { spec: Some(spec) })
        }
        PayloadWrite::Relabel(object) => {
            let mut spec = object.spec.clone().unwrap_or_default();
            spec.data.clear();
            let secret_id = object.id.clone();
            let request = UpdateSecretRequest { secret_id, secret_version: None, spec: Some(spec) };
            control_call(&kind.method("Update"), &request)
        }
    }
}

/// Checks the specs of a project before its images are pushed. The running services of admins are skipped: the files
/// may leave them unchanged, which is known only when the images have their digests.
pub(super) async fn check_before_push(
    client: &Client,
    stack: &Stack,
    running: &[Service],
) -> Result<(), Error> {
    // Most projects pass as a whole, which saves two requests and audit lines for each service.
    let calls: Vec<_> =
        stack.services.iter().map(|service| plan_call(stack, &service.spec)).collect();
    if permissions::check(client, &calls).await.is_ok() {
        return Ok(());
    }

    for (service, call) in stack.services.iter().zip(calls) {
        if let Some(present) = running.iter().find(|present| name(present) == service.spec.name()) {
            let change = [GuardedKind::Service.removal(present.id.clone())];
            match permissions::check(client, &change).await {
                Err(error) if error.has_code(Code::PermissionDenied) => continue,
                outcome => outcome?,
            }
        }

        permissions::check(client, &[call])
            .await
            .map_err(|error| service.place.diagnostic(error))?;
    }
    Ok(())
}

/// Describes the call that checks the spec of a service whose image may not be built yet.
fn plan_call(stack: &Stack, spec: &ServiceSpec) -> IntendedCall {
    let mut checked = spec.clone();

    // A spec without an image would count as a host process.
    if let Some(build) = stack.builds.get(spec.name())
        && let Some(container) = checked.container_mut()
    {
        container.image.clone_from(&build.value.image);
    }

    let request = PlanRequest { spec: Some(checked), ..Default::default() };
    permissions::call("/swarm.v1.Advisor/Plan", &request)
}
