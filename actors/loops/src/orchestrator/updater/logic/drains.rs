//! Takes the tasks of replicated services with the update order STOP_FIRST off drained nodes, a few
//! at a time. Unlike other moves, a drain always ends: it goes on if a new task finds no room, fails
//! or does not start, and it also replaces outdated tasks.

use std::{sync::Arc, time::Duration};

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    objects::{Service, Task, TaskState},
    workload::TaskRole,
};
use rand::Rng;

use super::{
    InstanceState, OutdatedState, PhaseTimes, UpdatePhase,
    apply::{newest, write_tasks},
    created_at, failed_at, has_failed, is_unplaced,
    moves::MOVED,
    policy::UpdatePolicy,
};
use crate::orchestrator::{
    instance::Instance,
    task::{
        creation_order, is_leaving, is_wanted, stops_in_turns, takes_connections,
        with_desired_state,
    },
    template::TaskTemplate,
};

/// How long a drain waits for a new task to run, if the service has no progress deadline.
const START_MAX: Duration = Duration::from_secs(5 * 60);

/// Whether a task runs on a drained node until it is its turn to stop.
pub(super) fn awaits_turn(view: &View, service: &Service, task: &Task) -> bool {
    stops_in_turns(service)
        && is_wanted(task)
        && is_leaving(task, service, view.node(&task.node_id))
}

/// The state of an instance whose task has to leave a drained node, or has moved. `None` for all
/// others.
pub(super) fn classify_drain(
    view: &View,
    service: &Service,
    policy: &UpdatePolicy,
    tasks: &[&Arc<Task>],
) -> Option<InstanceState> {
    if !stops_in_turns(service) {
        return None;
    }
    let (phase, moved_at, holds) = match leaving(view, service, tasks) {
        (leaving, _) if leaving.is_empty() => phase_after(policy, tasks)?,
        (_, true) => (UpdatePhase::Outdated(OutdatedState::Running), None, Duration::ZERO),
        (_, false) => (UpdatePhase::Overlapping { lacks_room: false }, None, Duration::ZERO),
    };
    Some(InstanceState { phase, moved_at, holds, is_counted: false, failure: None })
}

/// The tasks of an instance that await their turn, and whether no other one should run there.
fn leaving<'t>(
    view: &View,
    service: &Service,
    tasks: &[&'t Arc<Task>],
) -> (Vec<&'t Arc<Task>>, bool) {
    let leaving = tasks.iter().copied().filter(|task| awaits_turn(view, service, task));
    let leaving: Vec<_> = leaving.collect();

    // A canary does not take the place of a task that leaves.
    let regular =
        tasks.iter().filter(|task| is_wanted(task) && service.role_of(task) == TaskRole::Regular);
    let needs_successor = leaving.len() == regular.count();
    (leaving, needs_successor)
}

/// How long the last move of an instance holds up the next one. Every wait has an end.
fn phase_after(policy: &UpdatePolicy, tasks: &[&Arc<Task>]) -> Option<PhaseTimes> {
    let moved = tasks.iter().filter(|task| task.update_iteration == MOVED);
    let moved = moved.max_by_key(|task| creation_order(task))?;
    // If the new task loses its node before it runs, the restart supervisor creates another one.
    let attempts = tasks.iter().filter(|task| creation_order(task) >= creation_order(moved));
    let is_starting = attempts.clone().any(|task| is_wanted(task) && !is_unplaced(task));
    let has_started =
        |task: &Task| task.running_since != 0 || takes_connections(task) || has_failed(task);
    let started = attempts.filter(|task| has_started(task)).min_by_key(|task| creation_order(task));
    let (since, holds) = match started {
        Some(task) if task.running_since != 0 => (Some(task.running_since), policy.delay),
        Some(task) => (Some(failed_at(task)), policy.delay),
        None if is_starting => {
            (created_at(moved), policy.progress_deadline.unwrap_or(START_MAX).max(policy.delay))
        }
        None => (created_at(moved), policy.delay),
    };
    Some((UpdatePhase::Replaced, since, holds))
}

/// Replaces the tasks of as many instances as fit into the transaction. Returns false if none does.
pub(super) fn apply_drain(
    tx: &mut Transaction,
    service: &Arc<Service>,
    instances: &[Instance],
    capacity: &mut TransactionCapacity,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<bool, Error> {
    let template = TaskTemplate::new(tx, service, newest(tx, service), now);
    let written_before = tx.len();
    for instance in instances {
        let (leaving, needs_successor) = leaving(tx, service, &instance.tasks(tx, &service.id));
        if leaving.is_empty() {
            continue;
        }
        let stopped =
            leaving.iter().filter_map(|task| with_desired_state(task, TaskState::SHUTDOWN));
        let stopped = stopped.collect();
        let new = needs_successor.then(|| {
            let task = template.task(TaskId::random(random), instance, TaskState::READY, now);
            Arc::new(Task { update_iteration: MOVED, ..task })
        });
        if !write_tasks(tx, stopped, new, capacity)? {
            return Ok(tx.len() > written_before);
        }
    }
    Ok(true)
}
