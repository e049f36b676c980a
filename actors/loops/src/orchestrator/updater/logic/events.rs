//! Which changes of the store concern an update, and which services need one after a resync.

use std::sync::Arc;

use actors_placement::pull::has_image;
use actors_state::{
    reconciler::{KeyPage, service_keys, task_keys},
    store::{Changes, ObjectChange, View},
};
use protocol::{
    id::{Id, ServiceId},
    objects::{Service, Task, TaskState},
    wire::{TaskSpec, restart_policy::RestartCondition},
};

use super::{
    UpdatePhase, classify,
    drains::awaits_turn,
    is_outdated,
    moves::is_moving,
    policy::{UpdateBasis, UpdatePolicy, has_updates, is_in_progress, is_paused},
};
use crate::orchestrator::{
    instance::Instance,
    task::{has_returned, is_other_node, is_wanted},
};

/// The tasks that an update may have to treat differently after a change.
pub(crate) fn affected_tasks<'c>(
    view: &'c View,
    changes: &'c Changes,
) -> impl Iterator<Item = &'c Arc<Task>> {
    let tasks = changes.tasks.values().filter(|change| affects_update(change));
    let tasks = tasks.filter_map(ObjectChange::latest);
    let nodes = changes.nodes.iter();
    let nodes = nodes.filter(|(_, node)| is_other_node(node) || has_returned(node));
    tasks.chain(nodes.flat_map(move |(id, _)| view.tasks_on_node(id)))
}

/// Whether a change of a task may affect its instance. Most status reports do not.
fn affects_update(ObjectChange { before, after, .. }: &ObjectChange<Task>) -> bool {
    let (Some(before), Some(after)) = (before, after) else { return true };
    let relevant = |task: &Task| {
        let status = &task.status;
        let state = status.state.cmp(&TaskState::RUNNING);
        (
            task.desired_state,
            state,
            status.err.is_empty(),
            task.must_move,
            has_image(task),
            task.restart_count(),
        )
    };
    relevant(before) != relevant(after)
}

/// Whether a change of a service may start an update, or continue one.
pub(crate) fn starts_update(change: &ObjectChange<Service>) -> bool {
    let Some(after) = &change.after else { return false };
    change.before.as_ref().is_none_or(|before| {
        change.may_have_changed(UpdateBasis::of)
            || (is_in_progress(after) && !is_in_progress(before))
    })
}

/// Whether the updater has to do with the instance of a task because of this task.
pub(crate) fn needs_update(view: &View, task: &Task) -> bool {
    let service = view.service(&task.service_id).filter(|service| has_updates(service));
    let Some(service) = service else { return false };
    if is_moving(view, service, task) || awaits_turn(view, service, task) {
        return true;
    }
    if !(is_wanted(task) || can_end_for_good(&task.spec)) || !is_outdated(view, service, task) {
        return false;
    }
    let instance = Instance::of(service, task);
    let tasks = instance.tasks(view, &service.id);
    let state = classify(view, service, &UpdatePolicy::in_effect(view, service), &instance, &tasks);
    state.is_some_and(|state| match state.phase {
        UpdatePhase::Outdated(_) => !is_paused(service),
        UpdatePhase::Overlapping { .. } => true,
        // The outdated task stops later.
        UpdatePhase::Starting { .. } => is_wanted(task),
        UpdatePhase::Replaced => false,
    })
}

/// Whether the restart policy can leave an instance without a task that should run.
fn can_end_for_good(spec: &TaskSpec) -> bool {
    spec.restart.as_ref().is_some_and(|restart| {
        restart.condition() != RestartCondition::Any || restart.max_attempts > 0
    })
}

/// The services in the next part of the store that need an update: those with outdated tasks, and
/// those whose update is in progress or has left canaries. Reads up to `count` objects.
pub(crate) fn services_to_update(
    view: &View,
    after: Option<&Id>,
    count: usize,
) -> KeyPage<ServiceId> {
    let count = count.div_ceil(2);
    let services = service_keys(view, after, count, |id| {
        let service = view.service(id).filter(|service| has_updates(service))?;
        let is_unfinished = is_in_progress(service) || service.canary_status().is_some();
        is_unfinished.then(|| service.id.clone())
    });
    let tasks = task_keys(view, after, count, |task| {
        needs_update(view, task).then(|| task.service_id.clone())
    });
    let keys = tasks.keys.into_iter().chain(services.keys).collect();
    // Both lists are in the order of IDs. The next page begins where the first of them ends.
    KeyPage { keys, last: services.last.into_iter().chain(tasks.last).min() }
}
