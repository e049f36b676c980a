//! Which tasks last across the restarts of their containers (`docs/internals/design/lasting-containers.md`).

use actors_state::store::{Changes, ObjectChange, View};
use protocol::{
    objects::{Node, Service, Task},
    wire::TaskSpec,
};

use crate::{docker::docker_manager, pull::needs_image};

/// Whether the last manager that ran Docker, which knows no permits, has been replaced or demoted.
pub fn enables_permits(view: &View, changes: &Changes) -> bool {
    let mut earlier = changes.nodes.values().filter_map(|change| change.before.as_deref());
    earlier.any(Node::is_docker_manager) && docker_manager(view).is_none()
}

/// Whether a task is a container of a Compose project, and no part of a job.
pub fn is_project_server(view: &View, task: &Task) -> bool {
    task.is_of_project()
        && task.job_iteration.is_none()
        && view.service(&task.service_id).is_some_and(|service| needs_image(service))
}

/// Whether a change of a service may alter the assignments of the tasks that it does not replace.
pub fn changes_assignments(change: &ObjectChange<Service>) -> bool {
    change.may_have_changed(|service| service.task_spec().map(TaskSpec::is_singleton))
        || change.may_have_changed(is_group_member)
        || change.may_have_changed(has_one_replica)
        || change.may_have_changed(|service| service.spec.compose.clone())
}

pub(crate) fn is_group_member(service: &Service) -> bool {
    service.spec.group().is_some()
}

/// Whether a service has at most one replica, and does not scale by itself.
pub(crate) fn has_one_replica(service: &Service) -> bool {
    let spec = &service.spec;
    spec.replicas().is_some_and(|replicas| replicas <= 1) && !spec.is_autoscaled()
}

/// Returns the last request of a task's node for a confirmation.
pub fn confirmation_request(task: &Task) -> u64 {
    task.restarts().map_or(0, |restarts| restarts.confirmation_request)
}
