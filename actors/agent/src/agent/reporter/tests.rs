//! Which statuses are sent together and in which order, what follows a response, and that no status
//! is lost.

use prost::Message;
use protocol::{
    id::TaskId,
    wire::{TaskState, TaskStatus},
};

use super::logic::{BATCH_BYTES, BATCH_STATUSES_MAX, ReportDecision, StatusQueue, decide};
use crate::agent::traits::ManagerError;

fn at(state: TaskState) -> TaskStatus {
    TaskStatus { state: state.into(), ..TaskStatus::default() }
}

fn outbox(entries: &[(&str, TaskState)]) -> StatusQueue {
    let mut outbox = StatusQueue::new();
    for (task, state) in entries {
        outbox.push(TaskId::from(*task), at(*state));
    }
    outbox
}

/// A queue with one status for each task.
fn running(tasks: &[&str]) -> StatusQueue {
    outbox(&tasks.iter().map(|task| (*task, TaskState::Running)).collect::<Vec<_>>())
}

/// The tasks of the next call.
fn next_tasks(outbox: &mut StatusQueue) -> Vec<String> {
    outbox.next_batch().iter().map(|(task, _)| task.to_string()).collect()
}

/// Takes all statuses, like a manager that accepts every call.
fn drain(outbox: &mut StatusQueue) -> Vec<(String, TaskState)> {
    let mut taken = Vec::new();
    loop {
        let batch = outbox.next_batch();
        if batch.is_empty() {
            return taken;
        }
        taken.extend(batch.iter().map(|(task, status)| (task.to_string(), status.state())));
        outbox.acknowledge();
    }
}

fn list(entries: &[(&str, TaskState)]) -> Vec<(String, TaskState)> {
    entries.iter().map(|(task, state)| ((*task).to_owned(), *state)).collect()
}

#[test]
fn only_the_newest_status_of_a_task_is_sent() {
    let mut outbox = outbox(&[("a", TaskState::Starting), ("a", TaskState::Running)]);
    assert_eq!(drain(&mut outbox), list(&[("a", TaskState::Running)]));
}

#[test]
fn a_lower_state_than_the_waiting_one_is_dropped() {
    let mut outbox = outbox(&[("a", TaskState::Running), ("a", TaskState::Starting)]);
    assert_eq!(drain(&mut outbox), list(&[("a", TaskState::Running)]));
}

#[test]
fn all_waiting_statuses_are_sent_in_one_call_and_later_ones_in_the_next() {
    let mut outbox = running(&["a", "b"]);
    assert_eq!(next_tasks(&mut outbox), ["a", "b"]);
    outbox.push(TaskId::from("a"), at(TaskState::Failed));
    outbox.push(TaskId::from("c"), at(TaskState::Running));
    assert!(outbox.next_batch().is_empty(), "a call is in transit");
    outbox.acknowledge();
    let later = [("c", TaskState::Running), ("a", TaskState::Failed)];
    assert_eq!(drain(&mut outbox), list(&later));
}

#[test]
fn number_of_statuses_in_a_call_is_limited_and_tasks_take_turns() {
    let tasks: Vec<_> = (0..=BATCH_STATUSES_MAX).map(|number| format!("t{number:04}")).collect();
    let mut outbox = running(&tasks.iter().map(String::as_str).collect::<Vec<_>>());
    let (last, first) = tasks.split_last().expect("there are tasks");
    assert_eq!(next_tasks(&mut outbox), first);
    outbox.push(TaskId::from(first[0].as_str()), at(TaskState::Failed));
    outbox.acknowledge();
    assert_eq!(next_tasks(&mut outbox), [last.clone(), first[0].clone()]);
}

#[test]
fn encoded_size_of_a_call_is_limited() {
    let status = TaskStatus { err: "x".repeat(BATCH_BYTES / 4), ..at(TaskState::Failed) };
    let mut outbox = StatusQueue::new();
    for task in ["a", "b", "c", "d", "e"] {
        outbox.push(TaskId::from(task), status.clone());
    }
    assert_eq!(next_tasks(&mut outbox), ["a", "b", "c", "d"]);
    outbox.acknowledge();
    assert_eq!(next_tasks(&mut outbox), ["e"]);
    assert!(4 * status.encoded_len() < 1 << 20, "managers accept 4 MiB");
}

#[test]
fn lost_statuses_are_sent_again_unless_a_newer_one_is_queued() {
    let mut outbox = outbox(&[("a", TaskState::Starting), ("b", TaskState::Starting)]);
    assert_eq!(next_tasks(&mut outbox), ["a", "b"]);
    outbox.push(TaskId::from("b"), at(TaskState::Running));
    outbox.requeue();
    let all = [("a", TaskState::Starting), ("b", TaskState::Running)];
    assert_eq!(drain(&mut outbox), list(&all));
}

#[test]
fn only_an_error_for_a_single_status_drops_it_or_ends_the_session() {
    let refused = || ManagerError::Refused("not assigned".to_owned());
    let failed = || ManagerError::Failed("connection reset".to_owned());
    for (statuses, answer, expected) in [
        (1, Ok(()), ReportDecision::Continue),
        (2, Ok(()), ReportDecision::Continue),
        (2, Err(refused()), ReportDecision::Repeat),
        (2, Err(failed()), ReportDecision::Repeat),
        (1, Err(refused()), ReportDecision::Drop("not assigned".to_owned())),
        (1, Err(failed()), ReportDecision::EndSession(failed())),
    ] {
        let case = format!("{statuses} statuses, {answer:?}");
        assert_eq!(decide(statuses, answer), expected, "{case}");
    }
}

#[test]
fn refused_call_is_repeated_beginning_with_one_status() {
    let mut outbox = running(&["a", "b", "c", "d"]);
    assert_eq!(next_tasks(&mut outbox), ["a", "b", "c", "d"]);
    outbox.requeue();
    for calls in [&["a"][..], &["b", "c"], &["d"]] {
        assert_eq!(next_tasks(&mut outbox), calls);
        outbox.acknowledge();
    }
}

#[test]
fn status_that_was_lost_alone_waits_for_the_others() {
    let mut outbox = running(&["a", "b", "c"]);
    outbox.next_batch();
    outbox.requeue();
    assert_eq!(next_tasks(&mut outbox), ["a"]);
    outbox.requeue();
    assert_eq!(next_tasks(&mut outbox), ["b"]);
    outbox.acknowledge();
    assert_eq!(next_tasks(&mut outbox), ["c", "a"]);
}
