//! What the task table starts, saves and reports, and in which order.

use std::sync::Arc;

use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    wire::{
        self, TaskState, assignment::Item, assignment_change::AssignmentAction,
        assignments_message::Type,
    },
};

use crate::agent::{
    logic::{Command, DatabaseBatch, TaskTable},
    traits::{DatabaseChange, StoredTask},
};

fn id(task: &str) -> TaskId {
    TaskId::from(task)
}

fn task(task: &str, desired: TaskState) -> wire::Task {
    wire::Task { id: task.to_owned(), desired_state: desired.into(), ..wire::Task::default() }
}

fn status(state: TaskState) -> wire::TaskStatus {
    wire::TaskStatus { state: state.into(), ..wire::TaskStatus::default() }
}

fn message(kind: Type, changes: &[(AssignmentAction, wire::Task)]) -> wire::AssignmentsMessage {
    let changes = changes.iter().map(|(action, task)| wire::AssignmentChange {
        action: (*action).into(),
        assignment: Some(wire::Assignment { item: Some(Item::Task(task.clone())) }),
    });
    wire::AssignmentsMessage {
        r#type: kind.into(),
        changes: changes.collect(),
        ..wire::AssignmentsMessage::default()
    }
}

fn complete(tasks: &[wire::Task]) -> wire::AssignmentsMessage {
    let changes: Vec<_> =
        tasks.iter().map(|task| (AssignmentAction::Update, task.clone())).collect();
    message(Type::Complete, &changes)
}

/// A table with the saved and started task `a`, as the manager has assigned it.
fn with_a(observed: TaskState) -> TaskTable {
    let stored = StoredTask {
        id: id("a"),
        task: Some(Arc::new(task("a", TaskState::Running))),
        status: Some(status(observed)),
        assigned: true,
    };
    TaskTable::restore(vec![stored]).0
}

fn write(table: &mut TaskTable) -> DatabaseBatch {
    let batch = table.next_batch().expect("something is unsaved");
    table.batch_written();
    batch
}

#[test]
fn all_stored_tasks_are_started_at_once() {
    let stored = |name: &str, assigned| StoredTask {
        id: id(name),
        task: Some(Arc::new(task(name, TaskState::Running))),
        status: Some(status(TaskState::Running)),
        assigned,
    };
    let (mut table, commands) = TaskTable::restore(vec![stored("a", true), stored("b", false)]);
    assert_eq!(commands, [Command::Start(id("a")), Command::Start(id("b"))]);
    let held = table.assignment(&id("a")).expect("held");
    assert_eq!((held.status.state(), held.is_assigned), (TaskState::Running, true));
    assert!(!table.assignment(&id("b")).expect("held until it is removed").is_assigned);
    assert_eq!(table.next_batch(), None);
}

#[test]
fn a_status_without_its_task_is_deleted() {
    let stored = StoredTask {
        id: id("a"),
        task: None,
        status: Some(status(TaskState::Running)),
        assigned: false,
    };
    let (mut table, commands) = TaskTable::restore(vec![stored]);
    assert_eq!(commands, []);
    assert_eq!(write(&mut table).changes, [DatabaseChange::Remove(id("a"))]);
}

#[test]
fn a_new_task_is_saved_with_the_status_received_and_only_then_started() {
    let mut table = TaskTable::default();
    let received =
        wire::Task { status: Some(status(TaskState::Assigned)), ..task("a", TaskState::Running) };
    table.apply(complete(&[received]));
    let batch = write(&mut table);
    let changes = [
        DatabaseChange::PutTask(Arc::new(task("a", TaskState::Running))),
        DatabaseChange::PutAssigned(id("a"), true),
        DatabaseChange::PutStatus(id("a"), status(TaskState::Assigned)),
    ];
    assert_eq!(batch.changes, changes);
    assert_eq!(batch.then, [Command::Start(id("a"))]);
    assert_eq!(table.next_batch(), None);
}

#[test]
fn a_known_task_keeps_its_own_status() {
    let mut table = with_a(TaskState::Running);
    let received =
        wire::Task { status: Some(status(TaskState::Assigned)), ..task("a", TaskState::Running) };
    table.apply(complete(&[received]));
    assert_eq!(table.assignment(&id("a")).expect("held").status.state(), TaskState::Running);
    assert_eq!(table.next_batch(), None);
}

#[test]
fn task_that_differs_only_in_bookkeeping_is_unchanged() {
    let at_version = |index| {
        let version = Some(wire::Version { index });
        let meta = Some(wire::Meta { version, ..wire::Meta::default() });
        wire::Task { meta, ..task("a", TaskState::Running) }
    };
    let stored = StoredTask {
        id: id("a"),
        task: Some(Arc::new(at_version(1))),
        status: Some(status(TaskState::Running)),
        assigned: true,
    };
    let (mut table, _) = TaskTable::restore(vec![stored]);
    for version in [1, 2] {
        table.apply(complete(&[at_version(version)]));
        assert_eq!(table.next_batch(), None);
    }
}

#[test]
fn changed_task_is_saved_before_its_actor_is_notified() {
    let mut table = with_a(TaskState::Running);
    let changed = task("a", TaskState::Shutdown);
    table.apply(message(Type::Incremental, &[(AssignmentAction::Update, changed.clone())]));
    let batch = write(&mut table);
    assert_eq!(batch.changes, [DatabaseChange::PutTask(Arc::new(changed))]);
    assert_eq!(batch.then, [Command::Touch(id("a"))]);
}

#[test]
fn a_lowered_desired_state_changes_nothing() {
    let mut table = with_a(TaskState::Running);
    table.apply(complete(&[task("a", TaskState::Ready)]));
    assert_eq!(table.next_batch(), None);
}

#[test]
fn only_a_complete_assignment_set_unassigns_missing_tasks() {
    let mut table = with_a(TaskState::Running);
    table.apply(message(Type::Incremental, &[]));
    assert_eq!(table.next_batch(), None);
    table.apply(complete(&[]));
    let batch = write(&mut table);
    assert_eq!(batch.changes, [DatabaseChange::PutAssigned(id("a"), false)]);
    assert_eq!(batch.then, [Command::Touch(id("a"))]);
}

#[test]
fn unassigned_task_stays_in_the_database_until_it_is_removed() {
    let mut table = with_a(TaskState::Running);
    let removed = task("a", TaskState::New);
    table.apply(message(Type::Incremental, &[(AssignmentAction::Remove, removed)]));
    write(&mut table);
    table.apply(complete(&[task("a", TaskState::Running)]));
    assert_eq!(table.next_batch(), None, "an unassigned task cannot be assigned again");
    table.remove(&id("a"));
    let batch = write(&mut table);
    assert_eq!(batch.changes, [DatabaseChange::Remove(id("a"))]);
    assert_eq!(batch.then, []);
    assert_eq!(table.assignment(&id("a")), None);
}

#[test]
fn a_status_is_reported_only_after_it_is_saved() {
    let mut table = with_a(TaskState::Starting);
    table.record_status(&id("a"), status(TaskState::Running));
    let batch = table.next_batch().expect("a status is unsaved");
    assert_eq!(batch.changes, [DatabaseChange::PutStatus(id("a"), status(TaskState::Running))]);
    assert_eq!(batch.then, [Command::Report(id("a"), status(TaskState::Running))]);
    assert_eq!(table.stored_statuses(), []);
    table.batch_written();
    assert_eq!(table.stored_statuses(), [(id("a"), status(TaskState::Running))]);
}

#[test]
fn stored_status_is_repeated_while_other_changes_are_saved() {
    let mut table = with_a(TaskState::Complete);
    table.apply(complete(&[task("a", TaskState::Remove)]));
    let stored = [(id("a"), status(TaskState::Complete))];
    assert_eq!(table.stored_statuses(), stored, "the change is not saved");
    table.next_batch().expect("the change is unsaved");
    assert_eq!(table.stored_statuses(), stored, "the change is being saved");
}

#[test]
fn only_statuses_of_assigned_tasks_are_repeated() {
    let mut table = with_a(TaskState::Running);
    table.apply(complete(&[task("b", TaskState::Running)]));
    write(&mut table);
    assert!(table.assignment(&id("a")).is_some(), "its removal has not finished");
    assert_eq!(table.stored_statuses(), [(id("b"), status(TaskState::New))]);
}

#[test]
fn task_that_is_assigned_again_stays_in_the_database() {
    let mut table = with_a(TaskState::Running);
    table.apply(complete(&[]));
    write(&mut table);
    table.remove(&id("a"));
    table.apply(complete(&[task("a", TaskState::Running)]));
    let changes = write(&mut table).changes;
    assert_eq!(changes.first(), Some(&DatabaseChange::Remove(id("a"))));
    assert!(matches!(changes.get(1), Some(DatabaseChange::PutTask(_))), "{changes:?}");
}

#[test]
fn changes_during_a_write_are_part_of_the_next_one() {
    let mut table = with_a(TaskState::Starting);
    table.record_status(&id("a"), status(TaskState::Running));
    table.next_batch();
    table.record_status(&id("a"), status(TaskState::Complete));
    assert_eq!(table.next_batch(), None);
    table.batch_written();
    let batch = write(&mut table);
    assert_eq!(batch.then, [Command::Report(id("a"), status(TaskState::Complete))]);
}

#[test]
fn equal_or_lower_status_is_ignored() {
    let mut table = with_a(TaskState::Running);
    table.record_status(&id("a"), status(TaskState::Running));
    table.record_status(&id("a"), status(TaskState::Starting));
    assert_eq!(table.next_batch(), None);
}

#[test]
fn task_without_an_actor_fails_and_another_actor_ends_it() {
    let mut table = with_a(TaskState::Running);
    let now = Timestamp { seconds: 7, nanos: 0 };
    assert!(!table.runner_failed(&id("a"), "boom", now), "it is started with the report");
    let failed = wire::TaskStatus {
        err: "the task's actor failed too often: boom".to_owned(),
        timestamp: Some(now),
        ..status(TaskState::Failed)
    };
    let expected = [Command::Start(id("a")), Command::Report(id("a"), failed)];
    assert_eq!(write(&mut table).then, expected);
    assert!(table.runner_failed(&id("a"), "boom", now), "the actor failed while ending the task");
    assert_eq!(table.next_batch(), None, "the task has already failed");
    table.apply(complete(&[task("a", TaskState::Shutdown)]));
    assert_eq!(write(&mut table).then, []);
    assert!(table.restart_runner(&id("a")));
    assert!(!table.restart_runner(&id("a")), "it has one");
    assert!(!table.restart_runner(&id("b")), "the task is unknown");
}

#[test]
fn unassigned_task_without_an_actor_is_kept_until_it_is_removed() {
    let mut table = with_a(TaskState::Complete);
    assert!(table.runner_failed(&id("a"), "boom", Timestamp::default()));
    table.apply(complete(&[]));
    assert_eq!(write(&mut table).then, [Command::Start(id("a"))]);
    assert!(!table.restart_runner(&id("a")), "its removal has begun");
    assert!(table.runner_failed(&id("a"), "boom", Timestamp::default()));
    assert_eq!(table.next_batch(), None);
    assert!(table.restart_runner(&id("a")));
}
