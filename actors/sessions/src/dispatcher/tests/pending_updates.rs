//! Tests of pending updates: which reports are written, and in which transactions.

use std::sync::Arc;

use actors_state::store::{CHANGES_PER_TRANSACTION, TRANSACTION_BYTES_MAX, Transaction, View};
use prost::Message;
use protocol::{
    id::TaskId,
    objects::{Task, TaskState, TaskStatus},
    swarm::NodeReason,
    wire::{self, node_status::State},
};

use super::{NOW, node, task, with};
use crate::dispatcher::logic::pending_updates::{
    AppliedBy, NodeUpdate, PendingUpdates, UPDATES_MAX, UpdateBatch, removed_nodes, write,
};

fn stamp() -> AppliedBy {
    AppliedBy { by: "leader".into(), at: NOW }
}

fn status(state: TaskState, message: &str) -> TaskStatus {
    TaskStatus { state, message: message.into(), ..TaskStatus::default() }
}

fn ready() -> NodeUpdate {
    NodeUpdate {
        state: State::Ready,
        reason: NodeReason::Unspecified,
        addr: None,
        description: None,
    }
}

/// Writes all pending updates, and returns the view after it.
fn written(view: &View, intake: &mut PendingUpdates) -> View {
    let mut tx = Transaction::begin(view);
    for part in intake.take() {
        assert_eq!(write(&mut tx, part, &stamp()), Ok(None));
    }
    tx.seal(view.index() + 1, NOW).view
}

/// Reports a status of task `a`, and returns whether it was written.
fn is_written(stored: TaskStatus, reported: TaskStatus) -> bool {
    let mut held = task("a", "n", TaskState::NEW);
    held.status = stored;
    let view = with([held.into()]);
    let mut intake = PendingUpdates::default();
    intake.add_task_status("a".into(), reported);
    let mut tx = Transaction::begin(&view);
    for part in intake.take() {
        write(&mut tx, part, &stamp()).unwrap();
    }
    !tx.is_empty()
}

#[test]
fn a_lower_or_identical_status_is_dropped() {
    let running = || status(TaskState::RUNNING, "started");
    assert!(is_written(status(TaskState::STARTING, "starting"), running()));
    assert!(is_written(running(), status(TaskState::RUNNING, "other words")));
    assert!(!is_written(running(), running()));
    assert!(!is_written(running(), status(TaskState::STARTING, "starting")));
}

#[test]
fn status_that_differs_only_in_its_writer_is_dropped() {
    let stored = TaskStatus {
        applied_by: "earlier".into(),
        applied_at: Some(NOW),
        ..status(TaskState::RUNNING, "started")
    };
    assert!(!is_written(stored, status(TaskState::RUNNING, "started")));
}

#[test]
fn written_status_contains_the_leader_and_the_time() {
    let view = with([task("a", "n", TaskState::ASSIGNED).into()]);
    let mut intake = PendingUpdates::default();
    intake.add_task_status("a".into(), status(TaskState::STARTING, "starting"));
    intake.add_task_status("a".into(), status(TaskState::RUNNING, "started"));
    let view = written(&view, &mut intake);
    let found = &view.task(&"a".into()).expect("it exists").status;
    let expected = TaskStatus {
        applied_by: "leader".into(),
        applied_at: Some(NOW),
        ..status(TaskState::RUNNING, "started")
    };
    assert_eq!(*found, expected);
    assert!(intake.is_empty());
}

#[test]
fn reports_on_unknown_tasks_and_nodes_are_dropped() {
    let mut intake = PendingUpdates::default();
    intake.add_task_status("a".into(), status(TaskState::RUNNING, ""));
    intake.add_node_update("n".into(), ready());
    intake.add_orphaned_node("n".into());
    let view = View::default();
    let mut tx = Transaction::begin(&view);
    for part in intake.take() {
        write(&mut tx, part, &stamp()).unwrap();
    }
    assert!(tx.is_empty());
}

#[test]
fn node_update_keeps_fields_that_it_does_not_set() {
    let description = Arc::new(wire::NodeDescription {
        hostname: "one".to_owned(),
        ..wire::NodeDescription::default()
    });
    let view = with([node("n", State::Unknown).into()]);
    let mut intake = PendingUpdates::default();
    let addr = Some("10.0.0.7".to_owned());
    let came = NodeUpdate { addr, description: Some(description.clone()), ..ready() };
    intake.add_node_update("n".into(), came);
    let view = written(&view, &mut intake);
    let down = NodeUpdate { state: State::Down, reason: NodeReason::Silent, ..ready() };
    intake.add_node_update("n".into(), down);
    let view = written(&view, &mut intake);
    let found = view.node(&"n".into()).expect("it exists");
    let expected = wire::NodeStatus {
        state: State::Down.into(),
        message: "heartbeat failure".to_owned(),
        addr: "10.0.0.7".to_owned(),
        recorded_reason: NodeReason::Silent.into(),
    };
    assert_eq!((&found.status, &found.description), (&expected, &Some(description)));
}

#[test]
fn later_node_update_keeps_the_earlier_description() {
    let description = Arc::new(wire::NodeDescription::default());
    let mut intake = PendingUpdates::default();
    let came = NodeUpdate { description: Some(description.clone()), ..ready() };
    intake.add_node_update("n".into(), came);
    let down = NodeUpdate { state: State::Down, ..ready() };
    intake.add_node_update("n".into(), down.clone());
    let both = NodeUpdate { description: Some(description), ..down };
    assert_eq!(intake.take(), [UpdateBatch::Nodes(vec![("n".into(), both)])]);
}

#[test]
fn unfinished_tasks_of_a_lost_node_become_orphaned() {
    let states = [
        (TaskState::PENDING, false),
        (TaskState::ASSIGNED, true),
        (TaskState::RUNNING, true),
        (TaskState::COMPLETE, false),
        (TaskState::FAILED, false),
    ];
    let tasks = states.map(|(state, _)| task(&state.to_string(), "n", state).into());
    let down = node("n", State::Down);
    let view = with(tasks.into_iter().chain([down.into()]));
    let mut intake = PendingUpdates::default();
    intake.add_orphaned_node("n".into());
    let view = written(&view, &mut intake);
    for (state, lost) in states {
        let found = view.task(&TaskId::from(state.to_string().as_str())).expect("it exists");
        assert_eq!(found.status.state == TaskState::ORPHANED, lost, "{state}");
    }
}

#[test]
fn all_unfinished_tasks_of_a_removed_node_become_orphaned() {
    let states = [TaskState::PENDING, TaskState::RUNNING, TaskState::COMPLETE];
    let tasks = states.map(|state| task(&state.to_string(), "n", state).into());
    let elsewhere = task("elsewhere", "other", TaskState::RUNNING);
    let view = with(tasks.into_iter().chain([elsewhere.into(), node("other", State::Down).into()]));
    assert_eq!(removed_nodes(&view), ["n".into()].into());
    let mut intake = PendingUpdates::default();
    intake.add_orphaned_node("n".into());
    let view = written(&view, &mut intake);
    for (state, lost) in states.into_iter().zip([true, true, false]) {
        let status = &view.task(&state.to_string().as_str().into()).expect("it exists").status;
        assert_eq!(status.state == TaskState::ORPHANED, lost, "{state}");
        let has_message = &*status.message == "Task belonged to a node that has been deleted";
        assert_eq!(has_message, lost, "{state}");
    }
    assert_eq!(removed_nodes(&view), [].into());
}

#[test]
fn no_transaction_exceeds_the_limit_of_changes() {
    let names: Vec<_> = (0..CHANGES_PER_TRANSACTION + 1).map(|number| number.to_string()).collect();
    let view = with(names.iter().map(|name| task(name, "n", TaskState::RUNNING).into()));
    let mut tx = Transaction::begin(&view);
    let part = UpdateBatch::Orphans("n".into());
    assert_eq!(write(&mut tx, part.clone(), &stamp()), Ok(Some(part)));
    assert_eq!(tx.len(), CHANGES_PER_TRANSACTION);
    let mut intake = PendingUpdates::default();
    for name in &names {
        intake.add_task_status(name.as_str().into(), status(TaskState::RUNNING, ""));
    }
    assert_eq!(intake.take().len(), 2);
}

/// Writes a batch in as many transactions as it needs. Returns the view after it and their number.
fn written_in_steps(view: &View, part: UpdateBatch) -> (View, usize) {
    let (mut view, mut left, mut steps) = (view.clone(), Some(part), 0);
    while let Some(part) = left {
        let mut tx = Transaction::begin(&view);
        left = write(&mut tx, part, &stamp()).unwrap();
        let sealed = tx.seal(view.index() + 1, NOW);
        let request = wire::InternalRaftRequest { id: 1, action: sealed.actions() };
        assert!(request.encoded_len() <= TRANSACTION_BYTES_MAX);
        (view, steps) = (sealed.view, steps + 1);
    }
    (view, steps)
}

#[test]
fn large_batches_are_written_in_several_entries() {
    let container = wire::ContainerSpec { dir: "x".repeat(9 << 10), ..Default::default() };
    let runtime = Some(wire::task_spec::Runtime::Container(container));
    let spec = Arc::new(wire::TaskSpec { runtime, ..Default::default() });
    let names: Vec<_> = (0..CHANGES_PER_TRANSACTION).map(|number| number.to_string()).collect();
    let held = names.iter().map(|name| {
        let held = task(name, "n", TaskState::STARTING);
        Task { spec: spec.clone(), ..held }
    });
    let view = with(held.map(Into::into));
    let is_in = |view: &View, state| view.tasks().all(|task| task.status.state == state);

    let report = |name: &String| (name.as_str().into(), status(TaskState::RUNNING, ""));
    let (view, steps) =
        written_in_steps(&view, UpdateBatch::Tasks(names.iter().map(report).collect()));
    assert_eq!((is_in(&view, TaskState::RUNNING), steps), (true, 2));

    let (view, steps) = written_in_steps(&view, UpdateBatch::Orphans("n".into()));
    assert_eq!((is_in(&view, TaskState::ORPHANED), steps), (true, 2));
}

#[test]
fn the_status_of_a_small_task_does_not_wait_for_large_ones() {
    let container = wire::ContainerSpec { dir: "x".repeat(700_000), ..Default::default() };
    let runtime = Some(wire::task_spec::Runtime::Container(container));
    let spec = Arc::new(wire::TaskSpec { runtime, ..Default::default() });
    let large = ["a", "b", "c"].map(|name| {
        let held = task(name, "n", TaskState::STARTING);
        Task { spec: spec.clone(), ..held }
    });
    let view = with(large.into_iter().chain([task("z", "n", TaskState::STARTING)]).map(Into::into));
    let report = |name: &str| (TaskId::from(name), status(TaskState::RUNNING, ""));
    let mut tx = Transaction::begin(&view);
    let left =
        write(&mut tx, UpdateBatch::Tasks(["a", "b", "c", "z"].map(report).into()), &stamp());
    assert_eq!(left, Ok(Some(UpdateBatch::Tasks(["b", "c"].map(report).into()))));
}

#[test]
fn large_descriptions_are_written_in_several_entries_too() {
    let view = with((0..20).map(|number| node(&number.to_string(), State::Unknown).into()));
    let description =
        Arc::new(wire::NodeDescription { hostname: "x".repeat(100_000), ..Default::default() });
    let changes = view.nodes().map(|node| {
        (node.id.clone(), NodeUpdate { description: Some(description.clone()), ..ready() })
    });
    let (view, steps) = written_in_steps(&view, UpdateBatch::Nodes(changes.collect()));
    assert!(view.nodes().all(|node| node.description.is_some()));
    assert_eq!(steps, 2);
}

#[test]
fn update_that_is_too_large_for_a_transaction_is_dropped() {
    let report = |id: &str| (TaskId::from(id), status(TaskState::RUNNING, ""));
    let part = UpdateBatch::Tasks(vec![report("a"), report("b")]);
    let left = UpdateBatch::Tasks(vec![report("b")]);
    assert_eq!(part.without_first(), Some(left.clone()));
    assert_eq!(left.without_first(), None);
    let part = UpdateBatch::Nodes(vec![("n".into(), ready()), ("m".into(), ready())]);
    let left = UpdateBatch::Nodes(vec![("m".into(), ready())]);
    assert_eq!(part.without_first(), Some(left.clone()));
    assert_eq!(left.without_first(), None);
    assert_eq!(UpdateBatch::Orphans("n".into()).without_first(), None);
}

#[test]
fn returned_node_keeps_its_tasks() {
    let orphaned = |held: Option<State>| {
        let held = held.map(|state| node("n", state).into());
        let view = with([task("a", "n", TaskState::RUNNING).into()].into_iter().chain(held));
        let mut intake = PendingUpdates::default();
        intake.add_orphaned_node("n".into());
        let view = written(&view, &mut intake);
        view.task(&"a".into()).unwrap().status.state == TaskState::ORPHANED
    };
    assert!(orphaned(Some(State::Down)));
    assert!(orphaned(None), "a node that was removed");
    assert!(!orphaned(Some(State::Ready)));
    assert!(!orphaned(Some(State::Unknown)));
}

#[test]
fn delayed_repetition_does_not_lower_an_acknowledged_status() {
    let completed = status(TaskState::COMPLETE, "done");
    let mut intake = PendingUpdates::default();
    intake.add_task_status("a".into(), completed.clone());
    intake.add_task_status("a".into(), status(TaskState::RUNNING, ""));
    let part = UpdateBatch::Tasks(vec![("a".into(), completed)]);
    let taken = intake.take();
    assert_eq!(taken, std::slice::from_ref(&part));
    intake.add_task_status("a".into(), status(TaskState::RUNNING, ""));
    taken.into_iter().for_each(|part| intake.restore(part));
    assert_eq!(intake.take(), [part]);
}

#[test]
fn ten_thousand_updates_do_not_wait() {
    let mut intake = PendingUpdates::default();
    for number in 0..UPDATES_MAX {
        assert!(!intake.is_full());
        intake.add_task_status(number.to_string().as_str().into(), status(TaskState::RUNNING, ""));
    }
    assert!(intake.is_full());
}

#[test]
fn restored_updates_do_not_replace_newer_ones() {
    let mut intake = PendingUpdates::default();
    intake.add_task_status("a".into(), status(TaskState::STARTING, ""));
    intake.add_task_status("b".into(), status(TaskState::STARTING, ""));
    intake.add_node_update("n".into(), ready());
    let parts = intake.take();
    intake.add_task_status("a".into(), status(TaskState::RUNNING, ""));
    let down = NodeUpdate { state: State::Down, ..ready() };
    intake.add_node_update("n".into(), down.clone());
    for part in parts {
        intake.restore(part);
    }
    let tasks = vec![
        ("a".into(), status(TaskState::RUNNING, "")),
        ("b".into(), status(TaskState::STARTING, "")),
    ];
    assert_eq!(
        intake.take(),
        [UpdateBatch::Nodes(vec![("n".into(), down)]), UpdateBatch::Tasks(tasks)]
    );
}
