//! Reads what the plan of a deployment needs from the cluster, and finds what the plan leaves as it is. Writes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use compose::{
    PayloadSet, Stack,
    plan::{
        Orphans, PayloadWrite, PlannedService, PresentPayloads, StackPlan, StackSnapshot,
        remove_unresolved,
    },
};
use protocol::{
    container_option,
    finding::{Finding, FindingCode},
    http::passwords,
    settings,
    swarm::{HttpRoute, PlanRequest, StackRestrictions},
    wire::{ContainerSpec, ServiceSpec, list_secrets_request::Filters},
};
use swarm_client::{
    Client, Error,
    object::service::name,
    payload::{PayloadKind, versions},
};
use tonic::Code;

use super::{
    images::{self, ImageResolution},
    objects,
};
use crate::annotations;

/// Pins the images of a stack, and plans its deployment.
pub(super) async fn plan(
    client: &mut Client,
    mut stack: Stack,
    restrictions: Option<StackRestrictions>,
    orphans: Orphans,
    resolution: ImageResolution,
    findings: &mut Vec<Finding>,
) -> Result<StackPlan, Error> {
    let services = objects::services(client, &stack.name).await?;
    let cluster = StackSnapshot {
        networks: objects::networks(client, BTreeMap::new()).await?,
        secrets: present_payloads(client, PayloadKind::Secret, &stack.secrets).await?,
        configs: present_payloads(client, PayloadKind::Config, &stack.configs).await?,
        services: services
            .into_iter()
            .map(|service| (name(&service).to_owned(), service))
            .collect(),
        restrictions,
    };
    findings.extend(images::pin(client, resolution, &mut stack, &cluster.services).await?);

    let pruning_flag = if stack.project_folder.is_some() { "--remove-orphans" } else { "--prune" };
    let plan = StackPlan::new(stack, cluster, orphans)?;
    check_password_files(&plan)?;
    check_managers_keep_restrictions(client, &plan).await?;
    findings.extend(plan.findings.iter().cloned());
    findings.extend(postponed_settings(&plan));
    if !plan.orphans.is_empty() {
        let names = objects::listed(plan.orphans.iter().map(String::as_str).collect());
        let message = format!(
            "services that are not in the compose files are kept unless you add {pruning_flag}: \
             {names}"
        );
        findings.push(FindingCode::Orphans.general(message));
    }
    Ok(plan)
}

/// Reads the versions of the secrets or configs that a stack names, and asks which of them have the data of its files.
async fn present_payloads(
    client: &mut Client,
    kind: PayloadKind,
    set: &PayloadSet,
) -> Result<PresentPayloads, Error> {
    let mut present = PresentPayloads::default();
    for external in &set.external {
        present.objects.extend(client.payloads(kind, versions::filters(&external.value)).await?);
    }

    let mut has_changes = false;
    for spec in set.own.iter().map(|declared| &declared.value) {
        let name = annotations::name(spec.annotations.as_ref());
        let found = client.payloads(kind, versions::filters(name)).await?;

        match versions::newest(name, &found) {
            Some(newest) if client.has_data(kind, newest, spec).await? => {
                present.unchanged_ids.insert(newest.id.clone());
            }
            Some(_) | None => has_changes = true,
        }
        present.objects.extend(found);
    }

    // A new name must be free in every case, and no filter finds a name in another one.
    if has_changes {
        present.objects = client.payloads(kind, Filters::default()).await?;
    }
    Ok(present)
}

/// Fails if a new version of a secret is not the htpasswd file that a route expects. The route would follow it at once,
/// and let no one in.
fn check_password_files(plan: &StackPlan) -> Result<(), Error> {
    let routes = plan.services.iter().flat_map(|service| &service.wanted.spec.http);
    let names = BTreeSet::from_iter(routes.filter_map(HttpRoute::password_secret));

    for (kind, write) in &plan.payloads {
        if let PayloadWrite::Create { name, spec } = write
            && *kind == PayloadKind::Secret
            && names.contains(name.as_str())
            && let Err(why) = passwords::check_file(&spec.value.data)
        {
            return Err(spec.place.diagnostic(format!("the password file {why}")).into());
        }
    }
    Ok(())
}

/// Fails if a service gets its first restricting container option while a manager would drop it, as Docker does.
async fn check_managers_keep_restrictions(client: &Client, plan: &StackPlan) -> Result<(), Error> {
    let setting = settings::SERVICE.iter().find(|one| one.name == container_option::SETTING);
    let table = slice::from_ref(setting.expect("the table has the container options"));

    for service in plan.services.iter().filter(|service| service.has_restricting_options()) {
        let before = service.running_spec().cloned().unwrap_or_default();
        if let Some(reason) = client.lost_setting(table, &before, &[&service.wanted.spec]).await {
            let text = format!(
                "the service would run without its restrictions, such as the address of a port, \
                 because {reason}; deploy it once all managers run this release"
            );
            return Err(service.wanted.place.diagnostic(text).into());
        }
    }
    Ok(())
}

/// Names the services whose tasks from release 0.3 lack settings of the files, and are kept all the same.
fn postponed_settings(plan: &StackPlan) -> Option<Finding> {
    let has_settings =
        |spec: &ServiceSpec| spec.container().is_some_and(ContainerSpec::has_labelled_settings);
    let is_postponed = |service: &&PlannedService| {
        let written = service.spec.as_ref().or(service.running_spec());
        has_settings(&service.wanted.spec) && !written.is_some_and(has_settings)
    };

    let names = Vec::from_iter(plan.services.iter().filter(is_postponed).map(PlannedService::name));
    if names.is_empty() {
        return None;
    }

    let message = format!(
        "{}: the tasks from release 0.3 lack container_name, expose, :z and the options of a \
         tmpfs until their next change, or `up --force-recreate`",
        objects::listed(names)
    );
    Some(FindingCode::SettingsPostponed.general(message))
}

/// Has a manager without revisions check each service.
pub(super) async fn check_each(client: &mut Client, plan: &StackPlan) -> Result<(), Error> {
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
        check(client, service, &freed).await?;
    }
    Ok(())
}

/// Has a manager check the spec of a service. `freed` are the ports that the deployment makes free.
async fn check(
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
