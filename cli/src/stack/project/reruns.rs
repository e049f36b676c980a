//! Has a deployment replace the tasks of services whose specs have not changed: those that have ended or failed, those
//! whose files or dependencies have changed, and those of `--force-recreate`.

use std::collections::BTreeSet;

use compose::{Stack, StackService};
use protocol::{
    compose_project::RERUNS_FEATURE,
    features,
    swarm::GetStackRequest,
    wire::{Node, Service, ServiceSpec},
};
use rollout::{
    compare::named_image,
    ended::{has_ended, has_failed_update},
    mounts::MountPlan,
};
use swarm_client::{Client, Error, object::service};
use tonic::Code;

use super::{
    named_images::Deployed,
    stale_mounts::{follows_replaced_folders, mounts_earlier_release},
};
use crate::{
    permissions::{self, GuardedKind},
    text,
};

/// What can give a service new tasks, apart from the end of its present ones.
#[derive(Clone, Copy)]
pub(super) struct RerunCauses<'c> {
    pub(super) plan: &'c MountPlan,
    /// The names of the services for which the user has asked that.
    pub(super) recreated: &'c BTreeSet<String>,
    /// The names of the services whose specs already name the image that their sent folder is to get.
    pub(super) with_changed_folders: &'c BTreeSet<String>,
    /// The names of the services that mount a file of this machine which has changed.
    pub(super) with_edited_files: &'c BTreeSet<String>,
}

/// Raises the counter of forced updates in each spec that needs new tasks.
pub(super) async fn request(
    client: &Client,
    stack: &mut Stack,
    deployed: Deployed<'_>,
    nodes: &[Node],
    causes: RerunCauses<'_>,
) -> Result<(), Error> {
    let RerunCauses { plan, recreated, with_changed_folders, with_edited_files } = causes;
    let with_new_dependencies = with_recreated_dependencies(client, stack, deployed.services).await;

    for spec in stack.services.iter_mut().map(|service| &mut service.spec) {
        let name = spec.name().to_owned();
        let Some(service) = deployed.services.iter().find(|one| service::name(one) == name) else {
            continue;
        };

        let followed = plan.followed_sources.get(&name).map_or(&[][..], Vec::as_slice);
        let runs_here = plan.followed_sources.contains_key(&name);
        let has_replaced_folder = runs_here && follows_replaced_folders(service, deployed.tasks);

        let cause = if spec.has_schedule() {
            if recreated.contains(&name) {
                text::report_line(format!("{name}: keeps its schedule; each run gets a new task"));
            }
            continue;
        } else if recreated.contains(&name) {
            "--force-recreate"
        } else if has_ended(service, deployed.tasks) {
            "it has ended"
        } else if has_failed_update(service) && has_deployed_image(spec, service) {
            "its last update has failed"
        } else if with_changed_folders.contains(&name) {
            "a sent folder differs from its volume"
        } else if with_edited_files.contains(&name) {
            "a file that it mounts was edited"
        } else if with_new_dependencies.contains(&name) {
            "a service that it depends on is created again, with a new address"
        } else if has_replaced_folder {
            "a folder that it mounts was replaced"
        } else if mounts_earlier_release(service, deployed.tasks, followed) {
            "a link in the path of its files has changed"
        } else {
            continue;
        };

        if !has_leader_with_reruns(nodes) {
            let problem = format!(
                "{name} needs new tasks ({cause}), but the leader is too old for that: upgrade the \
                 managers, or run `swarmctl service update --force {name}`"
            );
            // Without the flag, the deployment still does all that it did under release 0.3.
            if recreated.contains(&name) {
                return Err(Error::Failed(problem));
            }
            text::warn_line(problem);
            continue;
        }
        if !recreated.contains(&name) && !may_change(client, service).await? {
            text::warn_line(format!(
                "{name} needs new tasks ({cause}), but only an admin can run it"
            ));
            continue;
        }

        text::report_line(format!("{name}: gets new tasks ({cause})"));
        let deployed_task = service.spec.as_ref().and_then(|deployed| deployed.task.as_ref());
        let counter = deployed_task.map_or(0, |task| task.force_update);
        spec.task.get_or_insert_default().force_update = counter + 1;
    }
    Ok(())
}

/// Whether the files still name the image of a service. Another image begins an update by itself, and forcing
/// that would replace a task which has outlasted a failed pull and has the wanted image.
fn has_deployed_image(wanted: &ServiceSpec, service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|deployed| named_image(deployed) == named_image(wanted))
}

/// Returns the names of the services that depend on a server which was removed, and which the deployment creates again.
/// Programs such as nginx look up a name only once, and would keep its old address.
async fn with_recreated_dependencies(
    client: &Client,
    stack: &Stack,
    deployed: &[Service],
) -> BTreeSet<String> {
    let is_deployed = |name: &str| deployed.iter().any(|one| service::name(one) == name);
    let servers = stack.services.iter().map(|one| &one.spec).filter(|spec| !spec.is_job());
    let created =
        BTreeSet::from_iter(servers.map(ServiceSpec::name).filter(|one| !is_deployed(one)));
    if created.is_empty() || deployed.is_empty() {
        return BTreeSet::new();
    }

    // Only the last revision tells a removed dependency from a new one.
    let request = GetStackRequest { name: stack.name.clone(), with_specs: true, revision: 0 };
    let answer = client.stacks.clone().get(request).await;
    let earlier = answer.map(|answer| answer.into_inner().services).unwrap_or_default();

    let earlier = earlier.iter().filter_map(|service| Some(service.spec.as_ref()?.name()));
    let recreated = BTreeSet::from_iter(earlier.filter(|name| created.contains(name)));

    let is_dependent = |service: &&StackService| {
        service.depends_on.keys().any(|name| recreated.contains(name.as_str()))
    };
    stack.services.iter().filter(is_dependent).map(|one| one.spec.name().to_owned()).collect()
}

/// Whether the leader passes a raised counter on. One that has not described itself yet is taken to be recent.
fn has_leader_with_reruns(nodes: &[Node]) -> bool {
    let is_leader = |node: &&Node| node.manager_status.as_ref().is_some_and(|status| status.leader);
    let description = nodes.iter().find(is_leader).and_then(|leader| leader.description.as_ref());

    description.is_none_or(|leader| features::contains(leader.features(), RERUNS_FEATURE))
}

async fn may_change(client: &Client, service: &Service) -> Result<bool, Error> {
    match permissions::check(client, &[GuardedKind::Service.removal(service.id.clone())]).await {
        Ok(()) => Ok(true),
        Err(error) if error.has_code(Code::PermissionDenied) => Ok(false),
        Err(error) => Err(error),
    }
}
