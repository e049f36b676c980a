//! Which tasks last across the restarts of their containers (`docs/internals/design/lasting-containers.md`).

use std::{collections::BTreeMap, sync::Arc};

use actors_state::store::{Changes, ObjectChange, View};
use protocol::{
    compose_project::{GROUP_LABEL, is_of_project},
    features::{self, LASTING_CONTAINERS},
    objects::{Node, Service, Task, TaskState},
    swarm::RestartPermit,
    wire::{Mount, NodeRole, TaskSpec, mount::Type},
};

use crate::{attempts, pull::needs_image, singleton::is_singleton};

/// Whether a node is known to be too old for restart permits and lasting addresses.
pub fn is_too_old(node: &Node) -> bool {
    node.description
        .as_ref()
        .is_some_and(|node| !features::contains(node.features(), LASTING_CONTAINERS))
}

fn is_old_manager(node: &Node) -> bool {
    node.role == i32::from(NodeRole::Manager) && is_too_old(node)
}

/// Whether the last manager that was too old for permits has been upgraded or demoted.
pub fn enables_permits(view: &View, changes: &Changes) -> bool {
    let mut earlier = changes.nodes.values().filter_map(|change| change.before.as_deref());
    earlier.any(is_old_manager) && !view.nodes().any(|node| is_old_manager(node))
}

/// Whether a task is a container of a Compose project, and no part of a job.
pub fn is_project_server(view: &View, task: &Task) -> bool {
    is_of_project(&task.service_annotations)
        && task.job_iteration.is_none()
        && view.service(&task.service_id).is_some_and(|service| needs_image(service))
}

/// Returns the permit for the assignment of a task, if its node may restart it.
pub fn permit(view: &View, task: &Task) -> Option<RestartPermit> {
    if task.status.state > TaskState::RUNNING || !is_project_server(view, task) {
        return None;
    }
    if is_too_old(view.node(&task.node_id)?) || view.nodes().any(|node| is_old_manager(node)) {
        return None;
    }

    let service = view.service(&task.service_id)?;
    let is_group_member = is_group_member(service);
    let is_only_replica = has_one_replica(service);

    let mut mounts = task.spec.container()?.mounts.iter();
    Some(RestartPermit {
        other_attempts: other_attempts(view, task),
        needs_confirmations: is_singleton(view, task) || mounts.any(writes_shared_storage),
        confirmed_request: confirmation_request(task),
        is_group_member,
        is_only_replica,
        has_predecessor: (is_group_member || is_only_replica) && has_predecessor(view, task),
    })
}

/// Whether an older task should still run in the place of this one, as beside a canary or with start-first.
fn has_predecessor(view: &View, task: &Task) -> bool {
    others_in_slot(view, task).any(|other| {
        other.desired_state == TaskState::RUNNING && other.created_index < task.created_index
    })
}

/// Returns the other tasks of a task's slot or, for a global service, of its node.
fn others_in_slot<'v>(view: &'v View, task: &'v Task) -> impl Iterator<Item = &'v Arc<Task>> {
    view.tasks_in_slot(&task.service_id, task.slot)
        .filter(|other| other.id != task.id && (task.has_slot() || other.node_id == task.node_id))
}

/// Whether a change of a service may alter the permits of the tasks that it does not replace.
pub fn changes_permits(change: &ObjectChange<Service>) -> bool {
    change.may_have_changed(|service| service.task_spec().map(TaskSpec::is_singleton))
        || change.may_have_changed(is_group_member)
        || change.may_have_changed(has_one_replica)
}

pub(crate) fn is_group_member(service: &Service) -> bool {
    service.spec.label(GROUP_LABEL).is_some()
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

/// Whether a successor on another node could write to the same files.
fn writes_shared_storage(mount: &Mount) -> bool {
    let has_driver =
        mount.volume_options.as_ref().is_some_and(|options| options.driver_config.is_some());
    let is_remote_volume = has_driver && !mount.binds();

    !mount.readonly && (is_remote_volume || mount.r#type() == Type::Cluster)
}

/// Returns the attempts of a task's slot that its node does not know.
fn other_attempts(view: &View, task: &Task) -> BTreeMap<i64, u64> {
    let mut by_time = BTreeMap::<i64, u64>::new();
    if task.spec.restart.is_none_or(|policy| policy.max_attempts == 0) {
        return by_time;
    }

    let without_restarts = Arc::new(Task { status: Default::default(), ..task.clone() });
    let others = others_in_slot(view, task);

    for (at, count) in attempts::restarts(task, others.chain([&without_restarts])) {
        let sum = by_time.entry(at.try_into().unwrap_or_default()).or_default();
        *sum = sum.saturating_add(count);
    }
    by_time
}
