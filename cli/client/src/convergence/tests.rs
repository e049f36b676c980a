//! Tests of when a wait polls the manager.

use std::time::Duration;

use protocol::wire::{Task, TaskState::Running, TaskStatus};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use super::*;

/// Longer than any of these waits.
const NEVER: Duration = Duration::from_secs(3600);

/// Waits for a service with one replica, and returns the times of the polls in milliseconds. `answer` returns
/// the running task for each poll, and when the manager reports a change after it.
async fn poll_times(answer: impl Fn(usize) -> (&'static str, Duration)) -> Vec<u128> {
    let start = Instant::now();
    let mut times = Vec::new();
    let poll = async || {
        let (id, change) = answer(times.len());
        times.push(start.elapsed().as_millis());
        let status = Some(TaskStatus { state: Running.into(), ..Default::default() });
        let tasks = vec![Task {
            id: id.into(),
            desired_state: Running.into(),
            status,
            ..Default::default()
        }];
        let changed: ChangeSignal = Box::pin(sleep(change));
        Ok(Ok((
            ServiceSnapshot {
                desired: 1,
                tasks,
                up_to_date: [id.into()].into(),
                ..Default::default()
            },
            changed,
        )))
    };
    follow(poll, None, |_, _, _| {}, &mut String::new()).await.unwrap();
    times
}

#[tokio::test(start_paused = true)]
async fn manager_is_polled_after_changes_and_every_few_seconds() {
    assert_eq!(poll_times(|_| ("a", NEVER)).await, [0, 3250, 5000]);
    let once = |poll| ("a", if poll == 0 { Duration::from_millis(900) } else { NEVER });
    assert_eq!(poll_times(once).await, [0, 900, 4150, 5150]);
    let four_per_second: Vec<u128> = (0..=20).map(|poll| poll * 250).collect();
    assert_eq!(poll_times(|_| ("a", Duration::ZERO)).await, four_per_second, "without a watch");
}

#[tokio::test(start_paused = true)]
async fn wait_ends_only_after_a_new_poll() {
    let replaced = |poll| (if poll < 2 { "a" } else { "b" }, NEVER);
    assert_eq!(poll_times(replaced).await, [0, 3250, 5000, 8250, 10_000], "no change is reported");
}

#[test]
fn only_unreachable_managers_are_a_temporary_error() {
    let classify =
        |error: Error| unreachable(error).ok().map(|Unreachable { why, is_cut }| (why, is_cut));
    let passes = |error: Error, why: &str, is_cut| {
        assert_eq!(classify(error), Some((why.to_owned(), is_cut)));
    };
    passes(Status::unavailable("no leader").into(), "no leader", false);
    passes(Status::deadline_exceeded("no answer").into(), "no answer", false);
    passes(Error::Connection("refused".to_owned()), "refused", true);
    for code in [Code::Unavailable, Code::Unknown, Code::Cancelled, Code::Internal] {
        let mut broken = Status::new(code, "h2");
        broken.set_source(std::sync::Arc::new(std::io::Error::other("broken pipe")));
        passes(broken.into(), "the connection was lost", true);
    }
    for code in [Code::NotFound, Code::Unknown, Code::Internal, Code::ResourceExhausted] {
        assert_eq!(classify(Status::new(code, "final").into()), None, "{code:?}");
    }
    assert_eq!(classify(Error::Failed("final".to_owned())), None);
}

#[tokio::test(start_paused = true)]
async fn manager_that_never_answers_is_unreachable() {
    let never = std::future::pending::<Result<(), Error>>();
    let error = within(POLL_TIMEOUT, never).await.unwrap_err();
    let why = "no answer within 10 s".to_owned();
    assert_eq!(unreachable(error).unwrap(), Unreachable { why, is_cut: false });
    assert_eq!(within(POLL_TIMEOUT, async { Ok(7) }).await.unwrap(), 7);
}
