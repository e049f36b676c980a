//! Moves never reduce the running tasks of a replicated service with START_FIRST. A task that has
//! to leave its node, because that is drained or has too many tasks, stops only when another one
//! runs in its slot, or at the deadline of the drain. With STOP_FIRST, a paced drain leaves the
//! tasks to the updater until its deadline.

use protocol::{
    objects::{Node, Service, Task, TaskState, unix_nanos},
    wire::update_config::UpdateOrder,
};

use super::availability::lacks_room;
use crate::{
    counts::Counts,
    replay::Transition,
    services::{UpdateSettings, is_wanted, must_leave, others, stops_in_turn},
};

/// Checks the tasks that a transaction has stopped. `has_one_time` tells whether all clocks agree.
pub fn check(transition: &Transition, has_one_time: bool, counts: &Counts) {
    let Transition { before, after, changes } = transition;
    for (id, change) in &changes.tasks {
        let Some((old, new)) = change.before.as_ref().zip(change.after.as_ref()) else { continue };
        let service = after.service(&old.service_id);
        let Some((service, node)) = service.zip(after.node(&old.node_id)) else { continue };
        if new.desired_state != TaskState::SHUTDOWN || !must_leave(after, service, old) {
            continue;
        }
        let mut beside = others(after, new);
        beside.retain(|other| is_wanted(other));
        if stops_in_turn(service, old, node) && !is_over(node, new, has_one_time) {
            let is_turn =
                |other: &Task| other.update_iteration != 0 || before.task(&other.id).is_some();
            let is_turn = beside.iter().any(|other| is_turn(other));
            assert!(is_turn, "moves: {id} leaves {} before its turn", node.id);
            counts.count("seen: task left a drained node in its turn");
        }
        if !starts_first(service) {
            continue;
        }
        let is_replaced = beside.iter().any(|other| other.status.state == TaskState::RUNNING);
        if !is_replaced && is_over(node, new, has_one_time) {
            counts.count("seen: drain deadline passed");
            continue;
        }
        // An update can stop an outdated task to make room for the new one.
        let makes_room = lacks_room(service) && !beside.is_empty();
        let may_stop = is_replaced || makes_room;
        assert!(may_stop, "moves: {id} leaves {} before another task runs", node.id);
        counts.count("check: moves keep tasks running");
    }
}

/// Whether the old tasks of a service stop only when the new ones run. A rollback, which can be
/// replacing the same tasks, has an order of its own.
fn starts_first(service: &Service) -> bool {
    let order = service.spec.update.map(|update| update.order());
    order == Some(UpdateOrder::StartFirst)
        && UpdateSettings::of(service).order == UpdateOrder::StartFirst
}

/// Whether the deadline of a drain had passed when a task was stopped. Times of clocks that differ
/// cannot be compared.
fn is_over(node: &Node, stopped: &Task, has_one_time: bool) -> bool {
    let deadline = node.spec.drain_deadline.as_ref().map(unix_nanos);
    let now = stopped.meta.updated_at.as_ref().map_or(0, unix_nanos);
    deadline.is_some_and(|deadline| deadline <= now || !has_one_time)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost_types::Timestamp;
    use protocol::{
        objects::Object,
        wire::{ReplicatedService, UpdateConfig, node_spec::Availability, service_spec::Mode},
    };

    use super::*;
    use crate::replay::testing::{node, service, task, view, write};

    const RUNNING: TaskState = TaskState::RUNNING;

    /// Stops a task beside one in this state, on a drained node in 1970. The deadline of the drain
    /// is given in seconds.
    fn stop(order: UpdateOrder, beside: TaskState, deadline: Option<i64>) {
        let mut node = node();
        let spec = Arc::make_mut(&mut node.spec);
        spec.set_availability(Availability::Drain);
        spec.drain_deadline = deadline.map(|seconds| Timestamp { seconds, nanos: 0 });
        stop_on(node, task("a", 1, RUNNING, RUNNING), order, beside);
    }

    fn stop_on(node: Node, old: Task, order: UpdateOrder, beside: TaskState) {
        let mut service = service(Mode::Replicated(ReplicatedService { replicas: 1 }), 0);
        let update = UpdateConfig { order: order.into(), ..Default::default() };
        Arc::make_mut(&mut service.spec).update = Some(update);
        let new = task("b", 1, RUNNING, beside);
        let store = view([Object::from(node), service.into(), old.clone().into(), new.into()]);
        let stopped = Task { desired_state: TaskState::SHUTDOWN, ..old };
        check(&write(&store, [stopped]), true, &Counts::default());
    }

    #[test]
    #[should_panic(expected = "moves: a leaves n before its turn")]
    fn task_that_stops_at_once_in_a_paced_drain_is_found() {
        let mut node = node();
        let spec = Arc::make_mut(&mut node.spec);
        spec.set_availability(Availability::Drain);
        spec.paced_drain = true;
        let mut service = service(Mode::Replicated(ReplicatedService { replicas: 1 }), 0);
        let update = UpdateConfig { parallelism: 1, ..Default::default() };
        Arc::make_mut(&mut service.spec).update = Some(update);
        let old = task("a", 1, RUNNING, RUNNING);
        let store = view([Object::from(node), service.into(), old.clone().into()]);
        let stopped = Task { desired_state: TaskState::SHUTDOWN, ..old };
        let new = task("b", 1, TaskState::READY, TaskState::NEW);
        check(&write(&store, [stopped, new]), true, &Counts::default());
    }

    #[test]
    fn tasks_leave_when_others_run_or_at_the_deadline() {
        stop(UpdateOrder::StartFirst, RUNNING, None);
        stop(UpdateOrder::StartFirst, TaskState::READY, Some(0));
        stop(UpdateOrder::StopFirst, TaskState::READY, None);
    }

    #[test]
    #[should_panic(expected = "moves: a leaves n before another task runs")]
    fn drained_task_that_stops_first_is_found() {
        stop(UpdateOrder::StartFirst, TaskState::READY, None);
    }

    #[test]
    #[should_panic(expected = "moves: a leaves n before another task runs")]
    fn task_that_stops_before_the_deadline_is_found() {
        stop(UpdateOrder::StartFirst, TaskState::READY, Some(9));
    }

    #[test]
    #[should_panic(expected = "moves: a leaves n before another task runs")]
    fn marked_task_that_stops_first_is_found() {
        let marked = Task { must_move: true, ..task("a", 1, RUNNING, RUNNING) };
        stop_on(node(), marked, UpdateOrder::StartFirst, TaskState::READY);
    }
}
