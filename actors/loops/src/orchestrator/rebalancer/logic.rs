//! Which tasks of a service may move to other nodes, and how they are marked.

use std::{sync::Arc, time::Duration};

use actors_placement::{
    bindings::VolumeUser,
    scheduler::{PlannedMove, SchedulerState, is_packed},
};
use actors_runtime::environment::PlanTime;
use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::{ServiceId, TaskId},
    objects::{Service, Task, TaskState},
    wire::update_status::UpdateState,
};

use super::super::{
    reaper::retained_count,
    task::{is_wanted, replicas},
    time,
    updater::is_moving,
};

/// How many tasks of one service move in a minute at most.
pub(crate) const MOVES_MAX: usize = 100;

/// The largest service that is rebalanced without a request. All its tasks are read at once.
pub(super) const TASKS_MAX: usize = 10_000;

const MINUTE: Duration = Duration::from_secs(60);

/// How long a task stays on its node before it may move. Nodes that come and go would otherwise
/// make tasks move all the time.
const STAY_MIN: Duration = Duration::from_secs(60 * 60);

/// How many tasks of the cluster move in a minute without a request; 0 if none do.
pub(super) fn moves_per_minute(view: &View) -> usize {
    let settings = view.default_cluster().and_then(|cluster| cluster.spec.orchestration.as_ref());
    settings.map_or(0, |settings| settings.rebalance_per_minute as usize)
}

/// Why no task of a service can move at the moment; `None` if tasks can.
pub fn obstacle(view: &View, service: &Service) -> Option<&'static str> {
    let placement = service.task_spec().and_then(|spec| spec.placement.as_ref());
    let strategy = placement.map(|placement| placement.strategy()).unwrap_or_default();
    let is_updating = service.update_status.as_ref().is_some_and(|status| match status.state() {
        UpdateState::Updating
        | UpdateState::Paused
        | UpdateState::RollbackStarted
        | UpdateState::RollbackPaused => true,
        UpdateState::Unknown | UpdateState::Completed | UpdateState::RollbackCompleted => false,
    });
    let mut tasks = view.tasks_of_service(&service.id);

    if replicas(service).is_none() {
        Some("only the tasks of replicated services move")
    } else if is_bound_to_volumes(view, service) {
        Some("its tasks stay with their volumes")
    } else if placement.is_some_and(|placement| placement.singleton) {
        Some("it is a singleton")
    } else if is_packed(view, strategy) {
        Some("its strategy is binpack")
    } else if is_updating {
        Some("its update is not complete")
    } else if tasks.any(|task| task.must_move && is_moving(view, service, task)) {
        Some("some of its tasks are still moving")
    } else {
        None
    }
}

/// Whether local volumes bind the tasks of a service to their nodes. All slots have the same
/// mounts, so the first one stands for all.
fn is_bound_to_volumes(view: &View, service: &Service) -> bool {
    let Some(stored) = view.service(&service.id) else { return false };
    let first_slot = 1;
    VolumeUser::in_slot(view, stored, first_slot).is_some()
}

/// Whether a service has too many tasks to be rebalanced without a request.
pub(super) fn is_too_large(view: &View, service: &ServiceId) -> bool {
    view.tasks_of_service(service).nth(TASKS_MAX).is_some()
}

/// How long ago a task was created. Without a time, it is as old as possible.
fn age(task: &Task, now: &Timestamp) -> Duration {
    let created_at = task.meta.created_at.as_ref();
    created_at.map_or(Duration::MAX, |created_at| time::elapsed(created_at, now))
}

/// Whether a task is the first of its slot: no other one is known, and no update has created it.
fn is_first(view: &View, task: &Task) -> bool {
    task.update_iteration == 0 && view.tasks_in_slot(&task.service_id, task.slot).count() == 1
}

/// The running tasks of a service that are not marked. A marked one that could not move stays.
fn running<'v>(
    view: &'v View,
    service: &ServiceId,
) -> impl Iterator<Item = &'v Arc<Task>> + use<'v> {
    let tasks = view.tasks_of_service(service);
    let tasks = tasks.filter(|task| is_wanted(task) && !task.must_move);
    tasks.filter(|task| task.status.state == TaskState::RUNNING)
}

/// The running tasks of a service that may move without a request. A slot whose task may have moved
/// waits for an hour.
pub(super) fn movable(view: &View, service: &ServiceId, now: &Timestamp) -> Vec<Arc<Task>> {
    // With a shorter history, the restart of a task that has moved looks like a first task.
    let has_history = retained_count(view) >= 2;
    let may_move = |task: &Task| age(task, now) >= STAY_MIN || has_history && is_first(view, task);
    running(view, service).filter(|task| may_move(task)).cloned().collect()
}

/// How many tasks of a service may still move in this minute. Those that an update or a move has
/// just created count.
pub fn moves_left(view: &View, service: &ServiceId, now: &Timestamp) -> usize {
    let tasks = view.tasks_of_service(service);
    let moved = tasks.filter(|task| task.update_iteration != 0 && age(task, now) < MINUTE);
    MOVES_MAX.saturating_sub(moved.count())
}

/// Who wants tasks to move.
#[derive(Clone, Copy)]
pub enum MoveCause {
    /// The setting of the cluster, which spares recent tasks.
    Setting,
    /// An operator, who decides when it is time.
    Request,
}

/// Plans the moves of one service, at most `count_max`. `scheduler` must be loaded, and then counts
/// the tasks on their new nodes. Movable tasks and evaluated nodes decrement `reads_left`.
pub fn plan_moves(
    scheduler: &mut SchedulerState,
    id: &ServiceId,
    cause: MoveCause,
    count_max: usize,
    now: PlanTime,
    reads_left: &mut usize,
) -> Vec<PlannedMove> {
    let view = scheduler.view().clone();
    let service = view.service(id).filter(|service| obstacle(&view, service).is_none());
    let Some(service) = service else { return Vec::new() };
    let tasks = match cause {
        MoveCause::Setting => movable(&view, id, &now.wall),
        MoveCause::Request => running(&view, id).cloned().collect(),
    };
    *reads_left = reads_left.saturating_sub(tasks.len());
    scheduler.plan_moves(service, tasks, count_max, now.instant, reads_left)
}

/// Marks the tasks that still run, so that the updater moves them. Returns false if the transaction
/// has no capacity for all of them.
pub fn mark(
    tx: &mut Transaction,
    tasks: &[TaskId],
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    for id in tasks {
        let task = tx.task(id).filter(|task| is_wanted(task) && !task.must_move);
        let Some(task) = task.filter(|task| task.status.state == TaskState::RUNNING) else {
            continue;
        };
        let task = Task { must_move: true, ..Task::clone(task) };
        if !capacity.reserve([&task]) {
            return Ok(false);
        }
        tx.update(task)?;
    }
    Ok(true)
}
