//! Decides how long a request waits when no task takes it, and how often it tries again.

use std::time::Duration;

use super::answers::{BROKEN, NO_TASK, ProxyAnswer};

/// How long a request waits for a task, and how long a new task may take to listen.
pub(crate) const SEARCH_TIMEOUT: Duration = Duration::from_secs(15);

/// The search timeout of a service that can sleep, whose first task may have to pull its image.
pub(crate) const WAKE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a request waits if older tasks refuse it. Within that time, the leader withdraws a
/// task that has ended.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two attempts is the age of the newest task, divided and bounded by these.
const RETRY_AGE_DIVISOR: u32 = 20;
const RETRY_DELAY_MIN: Duration = Duration::from_millis(4);
const RETRY_DELAY_MAX: Duration = Duration::from_millis(100);

/// Returns the pause before the next attempt. A young task may listen at any moment, so it is
/// tried more often.
pub(crate) fn retry_delay(newest_task_age: Option<Duration>) -> Duration {
    match newest_task_age {
        Some(age) => (age / RETRY_AGE_DIVISOR).clamp(RETRY_DELAY_MIN, RETRY_DELAY_MAX),
        None => RETRY_DELAY_MAX,
    }
}

/// Fails with the answer for the client if further waiting is in vain. `newest_task_age` is `None`
/// if the route has no task.
pub(crate) fn check_wait(
    waited: Duration,
    search_timeout: Duration,
    newest_task_age: Option<Duration>,
) -> Result<(), ProxyAnswer> {
    let (limit, answer) = match newest_task_age {
        None => (search_timeout, NO_TASK),
        // The task may still be starting.
        Some(age) if age < search_timeout => (search_timeout, BROKEN),
        // All tasks have had time to start. The short wait lets the leader withdraw an ended task.
        Some(_) => (REFUSAL_TIMEOUT, BROKEN),
    };

    if waited >= limit { Err(answer) } else { Ok(()) }
}
