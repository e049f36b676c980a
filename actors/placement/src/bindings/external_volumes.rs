//! Keeps the tasks and runs of a project from creating a volume that its files declare as external.

use actors_state::store::View;
use protocol::{
    image::is_host,
    local_volume::{DOCKER, PROCESS},
    objects::{Service, Task},
    swarm::{CopyCheck, CopyExpectation, Sticky},
};

use super::record;

/// Completes the `checks` of a task, so that it waits on a node that lacks one of its external volumes.
pub(super) fn forbid_creation(view: &View, task: &Task, checks: &mut Vec<CopyCheck>) {
    let is_process = task.spec.container().is_some_and(|container| is_host(&container.image));
    let executor = if is_process { PROCESS } else { DOCKER };

    for volume in volumes_that_must_exist(view, task) {
        match checks.iter_mut().find(|check| check.volume == volume) {
            Some(check) => check.expected.get_or_insert_default().end_creation(),
            // Global tasks and remote volumes have no bindings, and so no check of their own.
            None => checks.push(CopyCheck {
                volume,
                executor: executor.to_owned(),
                expected: Some(CopyExpectation::default()),
                is_required: true,
            }),
        }
    }
}

/// Returns the external volumes of a task. With `sticky: prefer` or `volume release`, an operator has asked for an empty one.
fn volumes_that_must_exist(view: &View, task: &Task) -> Vec<String> {
    let mut volumes = Vec::from_iter(task.spec.binding_mounts().map(|mount| mount.source.clone()));
    let Some(service) = view.service(&task.service_id) else { return Vec::new() };

    let accepts_empty = service.task_spec().is_some_and(|spec| spec.sticky() == Sticky::Prefer);
    if volumes.is_empty() || accepts_empty {
        return Vec::new();
    }

    let external = declared_by_project(view, service);
    volumes.retain(|volume| external.contains(volume) && !record(view, volume).is_released);
    volumes
}

/// Returns the external volumes of the project of a service. A one-off run has those of the service that it copies.
fn declared_by_project(view: &View, service: &Service) -> Vec<String> {
    let source = service.runs().and_then(|runs| view.service(&runs.source_id.as_str().into()));
    let member = source.map_or(service, |source| &**source);
    if !member.spec.is_of_project() {
        return Vec::new();
    }

    let record = view.shared_project(&member.spec.facts().project).unwrap_or_default();
    record.data.as_ref().map(|data| data.external_volumes.clone()).unwrap_or_default()
}
