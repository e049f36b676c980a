//! When a task counts as stalled, and what its release changes.

use std::{sync::Arc, time::Duration};

use prost_types::Timestamp;
use protocol::{
    objects::Task,
    wire::{self, TaskState},
};
use tokio::time::Instant;

use super::logic::{
    Command, TaskEvent, TaskLifecycle,
    operations::{Operation, RuntimeStatus, apply_result},
    stall::StallClock,
};
use crate::agent::{Assignment, traits::ExecutorError};

const MINUTE: Duration = Duration::from_secs(60);
const LATER: Timestamp = Timestamp { seconds: 7, nanos: 0 };

fn replica() -> wire::Task {
    (&Task::default()).into()
}

fn run_of_job() -> wire::Task {
    wire::Task { job_iteration: Some(wire::Version::default()), ..replica() }
}

fn no_answer() -> ExecutorError {
    ExecutorError::Temporary("no answer".to_owned())
}

fn preparing() -> wire::TaskStatus {
    wire::TaskStatus { state: TaskState::Preparing.into(), ..Default::default() }
}

/// Whether a task is stalled if a retry fails a minute after the first attempt began.
fn stalls(mut clock: StallClock, task: &wire::Task, operation: Operation) -> bool {
    let began = Instant::now().into_std();
    clock.begin(task, operation, began);
    clock.begin(task, operation, began + MINUTE);

    clock.is_stalled(&Err(no_answer()), &RuntimeStatus::default(), began + MINUTE)
}

#[test]
fn run_stalls_only_before_its_start() {
    assert!(stalls(StallClock::default(), &run_of_job(), Operation::Prepare));
    assert!(!stalls(StallClock::default(), &run_of_job(), Operation::Start));
}

#[test]
fn run_that_an_earlier_daemon_may_have_started_does_not_stall() {
    let mut clock = StallClock::default();
    clock.is_adopted = true;

    assert!(!stalls(clock, &run_of_job(), Operation::Prepare));
}

#[test]
fn wait_for_data_is_no_stall() {
    let task = wire::Task { copy_checks: vec![Default::default()], ..replica() };

    assert!(!stalls(StallClock::default(), &task, Operation::Prepare));
}

#[test]
fn pull_stalls_a_minute_after_its_last_progress() {
    let began = Instant::now().into_std();
    let mut clock = StallClock::default();
    clock.begin(&replica(), Operation::Pull, began);
    clock.advance(began + 10 * MINUTE);

    let pulling = Err(ExecutorError::InProgress("pulling".to_owned()));
    assert!(!clock.is_stalled(&pulling, &RuntimeStatus::default(), began + 10 * MINUTE));
    assert!(clock.is_stalled(&pulling, &RuntimeStatus::default(), began + 11 * MINUTE));
}

#[test]
fn retry_keeps_the_age_of_the_state() {
    let mut status = preparing();

    apply_result(
        &mut status,
        Operation::Prepare,
        Err(no_answer()),
        RuntimeStatus::default(),
        LATER,
    );

    assert_eq!(status.err, "no answer");
    assert_eq!(status.timestamp, None);
}

#[test]
fn released_task_that_is_not_stalled_goes_on() {
    let mut released = Task::default();
    released.release(&["n".into()]);
    let mut task = wire::Task::from(&released);
    task.set_desired_state(TaskState::Running);
    let assignment = Assignment { task: Arc::new(task), status: preparing(), is_assigned: true };

    let (mut lifecycle, _) = TaskLifecycle::begin(assignment);
    let commands = lifecycle.step(TaskEvent::Ended(Ok(()), RuntimeStatus::default()), LATER);

    assert_eq!(commands, [Command::Run(Operation::Prepare)]);
}
