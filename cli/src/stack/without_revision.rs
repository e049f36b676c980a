//! Plans and checks a plain stack that gets no revision: under Docker, or because it exceeds the limits of revisions.
//! [`super::local`] then writes its services.

use std::collections::BTreeSet;

use compose::plan::{PlannedService, StackPlan, remove_unresolved};
use protocol::{
    objects::unix_nanos,
    swarm::{DeployStackRequest, DeploymentPlan, PlanRequest},
    wire::ServiceSpec,
};
use rollout::plan::{ClusterFacts, Plan};
use swarm_client::{Client, Error, object::service::name};
use tonic::Code;

use super::objects;
use crate::text;

/// Returns the steps of the rollout, or the reason why the stack cannot be deployed. Writes nothing.
pub(super) async fn check(
    client: &mut Client,
    request: &DeployStackRequest,
    plan: &StackPlan,
) -> Result<DeploymentPlan, Error> {
    let outline = plan_writes(client, request, plan).await?;

    check_each(client, plan).await?;
    Ok(outline)
}

/// Plans a deployment with the leader's function.
async fn plan_writes(
    client: &mut Client,
    request: &DeployStackRequest,
    plan: &StackPlan,
) -> Result<DeploymentPlan, Error> {
    let services = objects::services(client, &request.name).await?.into_iter();
    let specs = client.service_specs().await?;
    let nodes = client.nodes_for_constraints().await?;

    let cluster = ClusterFacts {
        running: services.map(|service| (name(&service).to_owned(), service)).collect(),
        specs: specs.iter().collect(),
        nodes: nodes.iter().collect(),
        is_required_by_default: client.is_required_by_default().await,
        is_without_revision: true,
        unix_nanos: unix_nanos(&text::now()),
        ..Default::default()
    };
    let request = DeployStackRequest {
        services: plan.messages(),
        restrictions: Some(plan.restrictions.clone()),
        ..request.clone()
    };

    let planned = Plan::of_deployment(request, &cluster).map_err(Error::Failed)?;
    Ok(DeploymentPlan { steps: planned.planned_steps, findings: planned.findings })
}

/// Has the manager check each service by itself.
async fn check_each(client: &mut Client, plan: &StackPlan) -> Result<(), Error> {
    // The files have no conflicts of their own, so all present ports of these services are free or stay theirs.
    let changed = plan.services.iter().filter(|service| service.spec.is_some());
    let written = plan.pruned.iter().chain(changed.flat_map(|service| &service.running));
    let declared = written.flat_map(|service| &service.spec).flat_map(ServiceSpec::ports);
    let allocated = plan
        .pruned
        .iter()
        .flat_map(|service| &service.endpoint)
        .flat_map(|endpoint| &endpoint.ports);
    let freed =
        declared.chain(allocated).map(|port| (port.published_port, port.protocol)).collect();

    for service in &plan.services {
        check_service(client, service, &freed).await?;
    }
    Ok(())
}

/// Has a manager check the spec of a service. `freed` are the ports that the deployment makes free.
async fn check_service(
    client: &mut Client,
    service: &PlannedService,
    freed: &BTreeSet<(u32, i32)>,
) -> Result<(), Error> {
    let (Some(mut spec), place) = (service.spec.clone(), &service.wanted.place) else {
        return Ok(());
    };
    let running = service.running.clone().unwrap_or_default();
    remove_unresolved(&mut spec);
    let ports = &mut spec.endpoint.get_or_insert_default().ports;
    ports.retain(|port| !freed.contains(&(port.published_port, port.protocol)));
    let service_version = running.meta.and_then(|meta| meta.version);
    let request = PlanRequest { spec: Some(spec), service_id: running.id, service_version };
    let Err(status) = client.advisor.plan(request).await else { return Ok(()) };
    // SwarmKit's managers cannot plan. A service that has just changed is read again for its update.
    let is_unknown = status.code() == Code::Unimplemented;
    match Error::from(status) {
        error if is_unknown || error.is_conflict() => Ok(()),
        error => Err(place.diagnostic(error).into()),
    }
}
