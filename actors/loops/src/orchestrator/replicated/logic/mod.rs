//! Which slots of a replicated service are in use, and which changes they need.

pub(super) mod events;
pub(super) mod plan;
pub(super) mod service_scan;
mod task_ids;

use std::sync::Arc;

use actors_placement::spec::is_dirty;
use actors_state::store::View;
use protocol::{
    id::{ServiceId, TaskId},
    objects::{Service, Task, TaskState},
    workload::TaskRole,
};

use super::super::task::{is_leaving, is_node_invalid, is_wanted};
use crate::orchestrator::task::is_serving;

/// The maximum number of replicas of a service. The control API refuses more. If a store that other
/// software has written requests more, the service gets this many.
pub const REPLICAS_MAX: u64 = 1_000_000;

/// One change that brings the tasks of a service closer to its spec.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SlotChange {
    /// Marks a task for deletion.
    Remove(TaskId),
    /// Stops a task of a stopped service, and keeps it for its logs.
    Stop(TaskId),
    /// Stops an up-to-date task because its slot has another one.
    Shutdown { slot: u64, task: TaskId },
    /// Creates a task in a free slot.
    Create(u64),
}

pub(super) fn removed(task: &Arc<Task>) -> Option<SlotChange> {
    (task.desired_state < TaskState::REMOVE).then(|| SlotChange::Remove(task.id.clone()))
}

/// The version of a service; `None` if it does not exist.
pub(super) fn version(view: &View, id: &ServiceId) -> Option<u64> {
    view.service(id).map(|service| service.meta.version)
}

/// The changes that leave one up-to-date task in a slot, if possible one that runs. Outdated tasks,
/// and those that move to other nodes, are left to the updater.
pub(super) fn updated(
    view: &View,
    service: &Service,
    slot: u64,
    tasks: &[&Arc<Task>],
) -> Vec<SlotChange> {
    // During a trial the updater replaces no task, so outdated tasks count as up to date here.
    let is_on_trial = service.is_on_trial();
    let is_current = |task: &&Arc<Task>| {
        let node = view.node(&task.node_id);
        let is_moving = task.must_move || is_leaving(task, service, node);
        if is_moving || service.role_of(task) != TaskRole::Regular {
            return false;
        }
        is_on_trial || !is_dirty(task, service, node)
    };
    let current: Vec<_> = tasks.iter().copied().filter(is_current).collect();

    let kept = current.iter().min_by_key(|task| {
        let has_ended = task.status.state > TaskState::RUNNING;
        let runs = is_serving(task) && !is_node_invalid(view, &task.node_id);
        (!runs, task.desired_state != TaskState::RUNNING, has_ended, &task.id)
    });
    let kept = kept.map(|task| &task.id);

    let surplus = current.iter().filter(|task| is_wanted(task) && Some(&task.id) != kept);
    surplus.map(|task| SlotChange::Shutdown { slot, task: task.id.clone() }).collect()
}
