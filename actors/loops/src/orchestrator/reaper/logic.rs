//! Which tasks the reaper deletes.

use std::collections::BTreeSet;

use actors_placement::kept_container::has_container;
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Changes, Error, ObjectChange, Transaction, View},
};
use protocol::defaults;
use protocol::{
    id::{ServiceId, TaskId},
    objects::{Cluster, Kind, Service, Task, TaskState},
};

use super::super::{
    attempts,
    instance::Instance,
    task::{creation_order, is_current, is_evicted, is_global, is_job, is_wanted},
    updater::is_in_progress,
};

/// What the reaper examines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReapTarget {
    /// An instance of a service with its task history.
    Instance(ServiceId, Instance),
    /// A task that is deleted whatever the history limit is.
    Task(TaskId),
}

/// The targets that a change may affect.
pub(super) fn affected_targets(view: &View, changes: &Changes) -> BTreeSet<ReapTarget> {
    let tasks = changes.tasks.values().filter(|touched| affects_history(view, touched));
    let tasks = tasks.filter_map(|ObjectChange { after, .. }| after.as_deref());
    let deleted_nodes = changes.nodes.iter().filter(|(_, node)| node.after.is_none());
    let left_behind = deleted_nodes.flat_map(|(id, _)| view.tasks_on_node(id));
    let left_behind = left_behind.flat_map(|task| targets(view, task));
    let left_behind =
        left_behind.filter(|target| matches!(target, ReapTarget::Instance(_, Instance::Node(_))));
    tasks.flat_map(|task| targets(view, task)).chain(left_behind).collect()
}

/// Whether a change affects all targets:
/// - another history limit,
/// - the next iteration of a global job: no loop examines its completed tasks on deleted nodes,
/// - the end of an update: with a limit below 2, an instance may have kept one task more for the
///   updater.
pub(super) fn affects_all(view: &View, changes: &Changes) -> bool {
    let has_low_limit = retained_count(view) < 2;
    changes
        .clusters
        .values()
        .any(|change| change.is_creation_or_removal() || change.may_have_changed(history_limit))
        || changes.services.values().any(|change| {
            let (Some(before), Some(after)) = (&change.before, &change.after) else { return false };
            (is_global(after) && before.job_status != after.job_status)
                || (has_low_limit
                    && !is_in_progress(after)
                    && change.may_have_changed(is_in_progress))
        })
}

/// Whether a target is a single task that has exited by itself, and whose service has been removed. A task that the
/// removal has stopped does not count, because a client may still poll for its exit code.
pub(super) fn is_finished_and_removed(view: &View, target: &ReapTarget) -> bool {
    let ReapTarget::Task(id) = target else { return false };
    let Some(task) = view.task(id) else { return false };

    let has_exited = matches!(task.status.state, TaskState::COMPLETE | TaskState::FAILED);
    let is_service_removed =
        !task.service_id.is_empty() && view.service(&task.service_id).is_none();

    has_exited && is_service_removed
}

/// The targets that a task belongs to.
pub(super) fn targets(view: &View, task: &Task) -> impl Iterator<Item = ReapTarget> + use<> {
    let instance = (!task.service_id.is_empty())
        .then(|| ReapTarget::Instance(task.service_id.clone(), Instance::in_view(view, task)));
    let removable = is_removable(task).then(|| ReapTarget::Task(task.id.clone()));
    instance.into_iter().chain(removable)
}

/// Whether a change may make tasks deletable: a new task is not the first of its instance, or a task has ended,
/// has become removable, has got its container, or no longer waits for an evicted one.
fn affects_history(view: &View, ObjectChange { before, after, .. }: &ObjectChange<Task>) -> bool {
    let Some(after) = after else { return false };
    let instance_tasks = || Instance::in_view(view, after).tasks(view, &after.service_id);
    let Some(before) = before else {
        return is_over(after) || is_removable(after) || instance_tasks().len() > 1;
    };

    let has_evicted = || instance_tasks().into_iter().any(|task| is_evicted(task));
    is_removable(before) != is_removable(after)
        || is_over(before) != is_over(after)
        || has_container(before) != has_container(after)
        || (is_waiting(before) && !is_waiting(after) && has_evicted())
}

/// Whether the restart supervisor has yet to start a task.
fn is_waiting(task: &Task) -> bool {
    task.desired_state <= TaskState::READY
}

/// Whether a task has ended or will never get a node.
fn is_over(task: &Task) -> bool {
    task.status.state > TaskState::RUNNING
        || (task.status.state < TaskState::ASSIGNED && !is_wanted(task))
}

/// Whether a task is deleted whatever the history limit is: it is ORPHANED without a service, or marked
/// REMOVE and has stopped or never had a node.
fn is_removable(task: &Task) -> bool {
    let is_ownerless = task.service_id.is_empty() && task.status.state == TaskState::ORPHANED;
    let state = task.status.state;
    let is_stopped = state < TaskState::ASSIGNED || state >= TaskState::COMPLETE;
    is_ownerless || (task.desired_state == TaskState::REMOVE && is_stopped)
}

fn history_limit(cluster: &Cluster) -> i64 {
    let orchestration = cluster.spec.orchestration.as_ref();
    orchestration
        .map_or(defaults::TASK_HISTORY_LIMIT, |settings| settings.task_history_retention_limit)
}

/// How many tasks each instance keeps. A negative limit keeps all.
pub(crate) fn retained_count(view: &View) -> usize {
    let limit = view.default_cluster().map(|cluster| history_limit(cluster));
    usize::try_from(limit.unwrap_or(defaults::TASK_HISTORY_LIMIT)).unwrap_or(usize::MAX)
}

/// The tasks of a target that must be deleted.
pub(super) fn reap(view: &View, place: &ReapTarget) -> Vec<TaskId> {
    match place {
        ReapTarget::Task(id) => view
            .task(id)
            .filter(|task| is_removable(task))
            .map(|task| task.id.clone())
            .into_iter()
            .collect(),
        ReapTarget::Instance(service, instance) => reap_history(view, service, instance),
    }
}

/// The oldest ended tasks of an instance beyond the history limit, except those that other loops need.
fn reap_history(view: &View, id: &ServiceId, instance: &Instance) -> Vec<TaskId> {
    let Some(service) = view.service(id) else { return Vec::new() };
    // Nothing fills the instance of a deleted node again.
    let is_lost = matches!(instance, Instance::Node(node) if view.node(node).is_none());
    let kept = if is_lost { 0 } else { retained_count(view) };
    let mut tasks = instance.tasks(view, id);
    tasks.sort_by_key(|task| creation_order(task));
    let surplus = tasks.len().saturating_sub(kept);
    // If the newest task has ended for good, the instance would be filled again without it.
    let newest = tasks.last().copied();
    let of_update = tasks.iter().copied().rfind(|task| is_counted(service, task));
    // Until a successor runs, the last abandoned task tells which nodes the slot has tried.
    let mut since_last_run = tasks.iter().copied().rev().take_while(|task| task.running_since == 0);
    let abandoned = since_last_run.find(|task| task.is_abandoned());
    // Deleting this task would remove the container that its successor takes over.
    let with_container = tasks.iter().copied().rfind(|task| has_container(task));
    let is_needed = |task: &Task| {
        let mut needed = [newest, of_update, abandoned, with_container].into_iter().flatten();
        has_completed(service, task) || !is_lost && needed.any(|needed| needed.id == task.id)
    };
    // An evicted task may still run. Without it, a task that waits would start beside it. It is
    // deleted later, and no newer task in its place.
    let has_waiting = !is_lost && tasks.iter().any(|task| is_waiting(task));
    let over = tasks.into_iter().filter(|task| is_over(task) && !is_needed(task)).take(surplus);
    over.filter(|task| !(has_waiting && is_evicted(task))).map(|task| task.id.clone()).collect()
}

/// Whether a task has completed its part of the current iteration of a job.
fn has_completed(service: &Service, task: &Task) -> bool {
    is_job(service) && is_current(service, task) && task.status.state == TaskState::COMPLETE
}

/// Whether the updater has created a task in the update that is in progress. The newest such task of an
/// instance tells it whether the instance has failed.
fn is_counted(service: &Service, task: &Task) -> bool {
    is_in_progress(service) && task.update_iteration == service.update_iteration
}

/// Deletes the tasks of a target while the transaction has capacity. Returns whether all are deleted. The
/// same transaction records the deleted restart attempts.
pub(super) fn delete_tasks(
    tx: &mut Transaction,
    place: &ReapTarget,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    let surplus = reap(tx, place);
    let successor = match place {
        ReapTarget::Instance(service, instance) => {
            let tasks = instance.tasks(tx, service);
            attempts::successor(&tasks, &surplus.iter().cloned().collect()).cloned()
        }
        ReapTarget::Task(_) => None,
    };
    let mut deleted = Vec::new();
    for id in &surplus {
        let task = tx.task(id).cloned().ok_or(Error::NotExist)?;
        // The successor is written once. An empty transaction always has capacity for both.
        let successor = successor.as_deref().filter(|_| deleted.is_empty());
        // The log entry of a deletion contains the whole task.
        if !capacity.reserve([&*task].into_iter().chain(successor)) {
            break;
        }
        tx.remove(Kind::Task, id.as_id())?;
        deleted.push(task);
    }
    if let Some(successor) = successor.filter(|_| !deleted.is_empty()) {
        tx.update(attempts::counting(&successor, &deleted))?;
    }
    Ok(deleted.len() == surplus.len())
}
