//! Reads what the plan of a deployment needs from the cluster, and finds what the plan leaves as it is. Writes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
};

use compose::{
    PayloadSet, Stack,
    plan::{Orphans, PayloadWrite, PlannedService, PresentPayloads, StackPlan, StackSnapshot},
};
use protocol::{
    container_option,
    finding::{Finding, FindingCode},
    http::passwords,
    settings,
    swarm::{HttpRoute, StackRestrictions},
    wire::{ContainerSpec, ServiceSpec, list_secrets_request::Filters},
};
use swarm_client::{
    Client, Error,
    object::service::name,
    payload::{PayloadKind, versions},
};

use super::{
    images::{self, ImageResolution},
    objects,
};
use crate::annotations;

/// Returns the plan of a deployment: which networks, secrets, configs and services to write, given those in the cluster.
/// Image tags are first pinned to digests, as `resolution` says. Writes nothing, and adds warnings to `findings`.
///
/// `restrictions` limit what the stack may use. `orphans` says what happens to deployed services that are no longer in the
/// files. Fails if the stack cannot be deployed, for example because a password file is invalid.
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

    let is_compose_project = stack.project_folder.is_some();
    let pruning_flag = if is_compose_project { "--remove-orphans" } else { "--prune" };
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

/// Reads the stored secrets or configs ("payloads") that a plan needs for those that the compose files declare in `set`.
/// Stored data cannot be changed, so changed data becomes a new version: another object, with a name of its own.
///
/// In the result, `unchanged_ids` are the newest versions whose data equals that in the files. `objects` are all versions of
/// the declared names or, if any new version is needed, all objects of that kind in the cluster.
async fn present_payloads(
    client: &mut Client,
    kind: PayloadKind,
    set: &PayloadSet,
) -> Result<PresentPayloads, Error> {
    let mut present = PresentPayloads::default();
    for external in &set.external {
        present.objects.extend(client.payloads(kind, versions::filters(&external.value)).await?);
    }

    // Unlike the external objects, the stack's own objects have their data in the files.
    let mut needs_new_version = false;
    for spec in set.own.iter().map(|declared| &declared.value) {
        let name = annotations::name(spec.annotations.as_ref());
        let found = client.payloads(kind, versions::filters(name)).await?;

        match versions::newest(name, &found) {
            Some(newest) if client.has_data(kind, newest, spec).await? => {
                present.unchanged_ids.insert(newest.id.clone());
            }
            // The data has changed, or the object does not exist yet.
            Some(_) | None => needs_new_version = true,
        }
        present.objects.extend(found);
    }

    // The name of a new version must be unused in any letter case. The filters match case, so all objects are read.
    if needs_new_version {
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
                 because {reason}; deploy it once all managers run swarmd"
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
