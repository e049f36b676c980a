//! An automatic rollback keeps a volume that the failed revision has added to a service, if that service has worked with
//! it. The service may have acknowledged writes, and no user is there to accept their loss.
//!
//! A volume that has replaced other data is not kept, because the rollback returns to that data. Neither is one of a
//! service that has failed, because it may be the cause.

use actors_loops::orchestrator::task::is_serving;
use actors_state::store::View;
use protocol::{
    finding::{Finding, FindingCode},
    objects::Service,
    swarm::{StackContent, StackService},
    wire::{Mount, ServiceSpec, update_status::UpdateState},
};

use super::{content, data_snapshot::declared_paths};

/// Returns the names of the volumes that a rollback to the `restored` specs must keep.
pub(super) fn choose(view: &View, restored: &[StackService]) -> Vec<String> {
    let mut volumes = Vec::new();

    for earlier in restored.iter().filter_map(|service| service.spec.as_ref()) {
        let Some(service) = view.service_named(earlier.name()) else { continue };
        if !works(view, service) {
            continue;
        }

        let image = declared_paths(view, service).unwrap_or_default();
        let added = added_volumes(&service.spec, earlier);
        let new_data = added.iter().filter(|mount| !image.paths.contains(&mount.target));
        volumes.extend(new_data.map(|mount| mount.source.clone()));
    }
    volumes
}

/// Gives the `restored` specs the mounts that the `failed` revision has for these volumes, and names each.
pub(super) fn mount(
    volumes: &[String],
    failed: &StackContent,
    restored: &mut [StackService],
) -> Vec<Finding> {
    let mut findings = Vec::new();
    if volumes.is_empty() {
        return findings;
    }

    for earlier in restored.iter_mut().filter_map(|service| service.spec.as_mut()) {
        let Some(later) = content::specs(failed).find(|spec| spec.name() == earlier.name()) else {
            continue;
        };

        let mut kept = added_volumes(later, earlier);
        kept.retain(|mount| volumes.contains(&mount.source));
        findings.extend(kept.iter().map(|mount| describe(later.name(), mount)));
        if let Some(container) = earlier.container_mut() {
            container.mounts.extend(kept);
        }
    }
    findings
}

/// Whether a task serves with the present spec of a service, and no update of the service has failed.
fn works(view: &View, service: &Service) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state());
    let has_failed =
        state.is_some_and(|state| !matches!(state, UpdateState::Updating | UpdateState::Completed));

    let mut tasks = view.tasks_of_service(&service.id);
    !has_failed && tasks.any(|task| is_serving(task) && Some(&*task.spec) == service.task_spec())
}

/// Returns the writable named volumes of `later` at paths where `earlier` mounts nothing.
fn added_volumes(later: &ServiceSpec, earlier: &ServiceSpec) -> Vec<Mount> {
    let is_unmounted =
        |path: &str| earlier.task.as_ref().is_some_and(|task| task.mount_around(path).is_none());

    let Some(task) = &later.task else { return Vec::new() };
    let path_volumes = task.path_volumes(later.places());

    let volumes = task.binding_mounts().filter(|mount| !path_volumes.contains(mount));
    volumes.filter(|mount| !mount.readonly && is_unmounted(&mount.target)).cloned().collect()
}

fn describe(service: &str, mount: &Mount) -> Finding {
    let statement = format!(
        "the rollback keeps volume {} at {}, because the service has run with it",
        mount.source, mount.target
    );
    FindingCode::VolumeKept.of_service(service, statement)
}
