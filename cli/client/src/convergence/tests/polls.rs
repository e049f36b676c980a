//! Tests of when a wait polls the manager.

use std::time::Duration;

use protocol::wire::TaskState::Running;
use tokio::time::{Instant, sleep};

use super::{
    super::{evaluate::ServiceSnapshot, follow, poll::ChangeSignal},
    seen, task,
};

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
        let tasks = vec![task(id, 1, Running, Running, "")];
        let changed: ChangeSignal = Box::pin(sleep(change));
        Ok(Ok((ServiceSnapshot { desired: 1, ..seen(tasks) }, changed)))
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
