//! Moves tasks to other nodes: off drained nodes, for replicated services with the update order
//! START_FIRST, and those that the rebalancer has marked. Moves follow the update settings of the
//! service but are no update. They leave its status alone, and their failures do not count.

use std::{sync::Arc, time::Duration};

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    objects::{Service, Task, TaskState},
    wire::update_config::UpdateOrder,
    workload::TaskRole,
};
use rand::Rng;

use super::{
    InstanceState, OutdatedState, PhaseTimes, UpdatePhase,
    apply::{newest, write_tasks},
    created_at, ended_at, has_ended_itself, is_outdated,
    policy::UpdatePolicy,
};
use crate::orchestrator::{
    instance::Instance,
    restart_policy::should_restart_since,
    task::{
        creation_order, is_leaving, is_wanted, starts_first, takes_connections, with_desired_state,
    },
    template::TaskTemplate,
};

/// The update iteration of tasks that moves have created. No service is updated that often.
pub(super) const MOVED: u32 = u32::MAX;

/// The tasks of an instance that should run.
struct MovingTasks<'t> {
    /// Those that must leave their nodes, the oldest first.
    leaving: Vec<&'t Arc<Task>>,
    /// All others.
    staying: Vec<&'t Arc<Task>>,
    /// Those that moves have created beside the leaving ones and that have ended by themselves, the
    /// oldest first.
    failed: Vec<&'t Arc<Task>>,
}

impl<'t> MovingTasks<'t> {
    /// Divides the tasks of an instance, apart from canaries, into those that must leave their node, those
    /// that stay, and failed successors. Returns `None` if a task is outdated: the update replaces it,
    /// whatever node it is on. During a trial the update waits, so outdated tasks move too.
    fn of(view: &View, service: &Service, tasks: &[&'t Arc<Task>]) -> Option<Self> {
        let wanted: Vec<_> = tasks
            .iter()
            .copied()
            .filter(|task| is_wanted(task) && service.role_of(task) == TaskRole::Regular)
            .collect();
        if !service.is_on_trial() && wanted.iter().any(|task| is_outdated(view, service, task)) {
            return None;
        }

        let (mut leaving, staying): (Vec<_>, Vec<_>) =
            wanted.into_iter().partition(|task| must_leave(view, service, task));
        leaving.sort_by_key(|task| creation_order(task));

        let failed = tasks.iter().copied().filter(|task| {
            let is_later = |last: &&Arc<Task>| creation_order(task) > creation_order(last);
            task.update_iteration == MOVED
                && has_ended_itself(task)
                && leaving.last().is_some_and(is_later)
        });
        let mut failed: Vec<_> = failed.collect();
        failed.sort_by_key(|task| creation_order(task));
        Some(Self { leaving, staying, failed })
    }

    /// Whether another task may be created beside the leaving ones. If one fails, a task on a
    /// drained node is tried again as the restart policy allows, and a marked task stays.
    fn has_attempts_left(&self, view: &View, service: &Service, tasks: &[&Arc<Task>]) -> bool {
        let Some((last, failed)) = self.leaving.last().zip(self.failed.last()) else { return true };
        // The attempt for the mark does not count once the node is drained.
        let is_first = last.must_move && self.failed.len() == 1;
        let since = created_at(last).map(i128::from);
        is_leaving(last, service, view.node(&last.node_id))
            && (is_first || should_restart_since(failed, tasks.iter().copied(), since))
    }

    /// The phase without a leaving task, if a move has created a task of the instance. When the old
    /// task stops first, the next instance follows only after this one runs again, also if the new
    /// task fails and the restart supervisor replaces it.
    fn phase_after(&self, policy: &UpdatePolicy, tasks: &[&Arc<Task>]) -> Option<PhaseTimes> {
        let mut moved = self.staying.iter().filter(|task| task.update_iteration == MOVED);
        if let Some(moved) = moved.find(|task| task.running_since != 0) {
            return Some((UpdatePhase::Replaced, Some(moved.running_since), policy.delay));
        }
        let is_down =
            !self.staying.is_empty() && !self.staying.iter().any(|task| takes_connections(task));
        let has_moved = tasks.iter().any(|task| task.update_iteration == MOVED);
        let phase = UpdatePhase::Starting { lacks_room: false };
        let is_waited_for = policy.order == UpdateOrder::StopFirst && is_down && has_moved;
        is_waited_for.then_some((phase, None, Duration::ZERO))
    }
}

/// Whether a task must leave its node: the node is drained, or other nodes have fewer tasks.
/// Drains with STOP_FIRST are in `drains.rs`.
fn must_leave(view: &View, service: &Service, task: &Task) -> bool {
    (task.must_move && takes_connections(task))
        || (starts_first(service) && is_leaving(task, service, view.node(&task.node_id)))
}

/// Whether a task still has to leave its node. A mark has no effect after its attempt has failed.
pub fn is_moving(view: &View, service: &Service, task: &Task) -> bool {
    if !is_wanted(task) || !must_leave(view, service, task) {
        return false;
    }
    let tasks = Instance::of(service, task).tasks(view, &service.id);
    classify_move(view, service, &UpdatePolicy::of_moves(service), &tasks).is_some()
}

/// The state of one instance whose task moves, or has just moved. `None` for all others, and if no
/// other attempt is allowed: the task then stays.
pub(crate) fn classify_move(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    tasks: &[&Arc<Task>],
) -> Option<InstanceState> {
    // With STOP_FIRST, only marked tasks move.
    let has_moves = tasks.iter().any(|task| task.must_move || task.update_iteration == MOVED);
    if policy.order == UpdateOrder::StopFirst && !has_moves {
        return None;
    }
    let moving = MovingTasks::of(view, service, tasks)?;
    let (phase, moved_at, holds) = if moving.leaving.is_empty() {
        moving.phase_after(policy, tasks)?
    } else if moving.staying.iter().any(|task| takes_connections(task)) {
        (UpdatePhase::Overlapping { lacks_room: false }, None, Duration::ZERO)
    } else if !moving.staying.is_empty() {
        (UpdatePhase::Starting { lacks_room: false }, None, Duration::ZERO)
    } else if moving.has_attempts_left(view, service, tasks) {
        let failed_at = moving.failed.last().map(|task| ended_at(task));
        (UpdatePhase::Outdated(OutdatedState::Running), failed_at, policy.delay)
    } else {
        return None;
    };
    Some(InstanceState { phase, moved_at, holds, is_counted: false, failure: None })
}

/// Moves as many of the instances as fit into the transaction. Returns false if none does.
pub(super) fn apply_moves(
    tx: &mut Transaction,
    service: &Arc<Service>,
    instances: &[Instance],
    capacity: &mut TransactionCapacity,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<bool, Error> {
    let policy = UpdatePolicy::of_moves(service);
    let template = TaskTemplate::new(tx, service, newest(tx, service), now);
    let written_before = tx.len();
    for instance in instances {
        let tasks = instance.tasks(tx, &service.id);
        let state = classify_move(tx, service, &policy, &tasks);
        let is_replaced = match state.map(|state| state.phase) {
            Some(UpdatePhase::Outdated(_)) => true,
            Some(UpdatePhase::Overlapping { .. }) => false,
            Some(UpdatePhase::Starting { .. } | UpdatePhase::Replaced) | None => continue,
        };
        let Some(moving) = MovingTasks::of(tx, service, &tasks) else { continue };
        // With START_FIRST, one old task stays until the new one runs.
        let kept = usize::from(is_replaced && policy.order == UpdateOrder::StartFirst);
        let kept = if injected_bug!(MovedTaskStopsFirst) { 0 } else { kept };
        let stopped = moving.leaving.iter().skip(kept);
        let stopped = stopped.filter_map(|task| with_desired_state(task, TaskState::SHUTDOWN));
        let stopped = stopped.collect();
        let new = is_replaced.then(|| {
            let task = template.task(TaskId::random(random), instance, TaskState::READY, now);
            let first_attempt = task.first_attempt && moving.failed.is_empty();
            Arc::new(Task { update_iteration: MOVED, first_attempt, ..task })
        });
        if !write_tasks(tx, stopped, new, capacity)? {
            return Ok(tx.len() > written_before);
        }
    }
    Ok(true)
}
