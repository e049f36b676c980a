//! Tests of when the wait for a service polls the manager, and of which errors it takes for temporary.
//!
//! `unreachable` returns `Ok` for a temporary error, with `is_cut` if the client must reconnect.
//!
//! The expected times are milliseconds. After a poll, the wait pauses for 250 (`REQUEST_INTERVAL`), and then waits
//! up to 3000 (`CHANGE_TIMEOUT`) for a change, so polls without changes are 3250 apart. Once a task has run for
//! 5000 it counts as stable, and a last poll confirms that.

use std::time::Duration;

use protocol::wire::{Task, TaskState::Running, TaskStatus};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::*;

/// Longer than any of these waits.
const NEVER: Duration = Duration::from_secs(3600);

/// What the manager answers to one poll.
struct PollAnswer {
    running_task: &'static str,
    /// How long after the poll the manager reports a change.
    change_after: Duration,
}

/// Task `a` runs, and the manager reports no change.
const UNCHANGED: PollAnswer = PollAnswer { running_task: "a", change_after: NEVER };

/// Returns a service whose only replica runs and is up to date.
fn running_service(task_id: &str) -> ServiceSnapshot {
    let task = Task {
        id: task_id.into(),
        desired_state: Running.into(),
        status: Some(TaskStatus { state: Running.into(), ..Default::default() }),
        ..Default::default()
    };
    ServiceSnapshot {
        desired: 1,
        tasks: vec![task],
        up_to_date: [task_id.into()].into(),
        ..Default::default()
    }
}

/// Waits for a service with one replica, and returns the times of the polls in milliseconds.
/// `answer` gets the number of each poll, from zero.
async fn poll_times(answer: impl Fn(usize) -> PollAnswer) -> Vec<u128> {
    let start = Instant::now();
    let mut times = Vec::new();
    let poll = async || {
        let PollAnswer { running_task, change_after } = answer(times.len());
        times.push(start.elapsed().as_millis());

        let changed: ChangeSignal = Box::pin(sleep(change_after));
        Ok(Ok((running_service(running_task), changed)))
    };

    follow(poll, None, |_, _, _| {}, &mut String::new()).await.unwrap();
    times
}

#[tokio::test(start_paused = true)]
async fn manager_is_polled_every_few_seconds_without_changes() {
    assert_eq!(poll_times(|_| UNCHANGED).await, [0, 3250, 5000]);
}

#[tokio::test(start_paused = true)]
async fn change_after_the_pause_causes_a_poll_at_once() {
    let one_change = |poll| match poll {
        0 => PollAnswer { change_after: Duration::from_millis(900), ..UNCHANGED },
        _ => UNCHANGED,
    };

    // 900: the change. 4150 = 900 + 3250: the regular poll. Between polls, the client checks stability locally
    // every 250 ms; 5150 is its first check after 5000, and causes the confirming poll.
    assert_eq!(poll_times(one_change).await, [0, 900, 4150, 5150]);
}

#[tokio::test(start_paused = true)]
async fn manager_is_polled_four_times_a_second_without_a_watch() {
    // A poller without a watch cannot learn of changes, so it signals a change right after every poll.
    let always_changed = |_| PollAnswer { change_after: Duration::ZERO, ..UNCHANGED };

    let four_per_second: Vec<u128> = (0..=20).map(|poll| poll * 250).collect();
    assert_eq!(poll_times(always_changed).await, four_per_second);
}

#[tokio::test(start_paused = true)]
async fn wait_ends_only_after_a_new_poll() {
    // The third poll would end the wait, but finds a new task, which must prove stable in turn.
    let replaced = |poll| match poll {
        0 | 1 => UNCHANGED,
        _ => PollAnswer { running_task: "b", ..UNCHANGED },
    };

    assert_eq!(poll_times(replaced).await, [0, 3250, 5000, 8250, 10_000], "no change is reported");
}

#[test]
fn missing_leader_or_answer_is_temporary_and_keeps_the_connection() {
    for status in [Status::unavailable("no leader"), Status::deadline_exceeded("no answer")] {
        let expected = Unreachable { why: status.message().to_owned(), is_cut: false };
        assert_eq!(unreachable(status.into()).unwrap(), expected);
    }
}

#[test]
fn refused_connection_is_temporary_and_needs_a_new_one() {
    let refused = Error::Connection("refused".to_owned());

    let expected = Unreachable { why: "refused".to_owned(), is_cut: true };
    assert_eq!(unreachable(refused).unwrap(), expected);
}

#[test]
fn status_with_an_io_error_means_a_lost_connection() {
    for code in [Code::Unavailable, Code::Unknown, Code::Cancelled, Code::Internal] {
        let mut broken = Status::new(code, "h2");
        broken.set_source(std::sync::Arc::new(std::io::Error::other("broken pipe")));

        let expected = Unreachable { why: "the connection was lost".to_owned(), is_cut: true };
        assert_eq!(unreachable(broken.into()).unwrap(), expected);
    }
}

#[test]
fn refusal_by_a_reachable_manager_is_final() {
    for code in [Code::NotFound, Code::Unknown, Code::Internal, Code::ResourceExhausted] {
        assert!(unreachable(Status::new(code, "final").into()).is_err(), "{code:?}");
    }
    assert!(unreachable(Error::Failed("final".to_owned())).is_err());
}

#[tokio::test(start_paused = true)]
async fn manager_that_never_answers_is_unreachable() {
    let never = std::future::pending::<Result<(), Error>>();
    let error = within(POLL_TIMEOUT, never).await.unwrap_err();
    let why = format!("no answer within {} s", POLL_TIMEOUT.as_secs());
    assert_eq!(unreachable(error).unwrap(), Unreachable { why, is_cut: false });
}

#[tokio::test(start_paused = true)]
async fn answer_within_the_timeout_is_returned() {
    assert_eq!(within(POLL_TIMEOUT, async { Ok(7) }).await.unwrap(), 7);
}
