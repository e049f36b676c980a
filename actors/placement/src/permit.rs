//! The permit in the assignment of a project's task: what its node may do with the container without asking.

use std::{collections::BTreeMap, sync::Arc};

use actors_state::store::View;
use protocol::{
    objects::{Service, Task, TaskState},
    release::NodeProgram,
    swarm::RestartPermit,
    wire::{Mount, mount::Type},
};

use crate::{
    attempts,
    bindings::pinned::pinned_service,
    docker::docker_manager,
    kept_container,
    lasting::{confirmation_request, has_one_replica, is_group_member, is_project_server},
    singleton::is_singleton,
};

/// Returns the permit for the assignment of a task, if its node may restart it.
pub fn permit(view: &View, task: &Task) -> Option<RestartPermit> {
    if task.status.state > TaskState::RUNNING || !is_project_server(view, task) {
        return None;
    }
    if view.node(&task.node_id)?.program() == NodeProgram::Docker || docker_manager(view).is_some()
    {
        return None;
    }

    let service = view.service(&task.service_id)?;
    let is_group_member = is_group_member(service);
    let is_only_replica = has_one_replica(service);

    let keeps_container_of = kept_container::predecessor(view, task);

    let mut mounts = task.spec.container()?.mounts.iter();
    Some(RestartPermit {
        other_attempts: other_attempts(view, task),
        needs_confirmations: is_singleton(view, task) || mounts.any(writes_shared_storage),
        confirmed_request: confirmation_request(task),
        is_group_member,
        is_only_replica,
        has_predecessor: (is_group_member || is_only_replica) && has_predecessor(view, task),
        takes_over_task_id: keeps_container_of
            .map(|earlier| earlier.id.to_string())
            .unwrap_or_default(),
        project_folders: project_folders(view, service, task),
    })
}

/// Returns the writable sources of a task that lie in its project folder, each with its name in `volume use`.
fn project_folders(view: &View, service: &Arc<Service>, task: &Task) -> BTreeMap<String, String> {
    let mounts = task.spec.container().into_iter().flat_map(|container| &container.mounts);
    let mut written =
        mounts.filter(|mount| mount.r#type() == Type::Bind && !mount.readonly).peekable();

    let mut folders = BTreeMap::new();
    let Some(pinned) = written.peek().and_then(|_| pinned_service(view, service)) else {
        return folders;
    };

    for mount in written {
        if let Some(path) =
            pinned.paths.iter().find(|path| path.is_written && path.provides(&mount.source))
        {
            folders.insert(mount.source.clone(), path.name());
        }
    }
    folders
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
