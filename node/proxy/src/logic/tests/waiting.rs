//! How long a request waits for a task.
//!
//! `check_wait` takes the time waited, the timeout, and the age of the newest task, which is `None`
//! without tasks. `Ok` means that the request goes on waiting, and an error is the answer for the
//! client.

use std::time::Duration;

use crate::logic::{
    answers::{BROKEN, NO_TASK},
    waiting::*,
};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn young_tasks_are_tried_more_often() {
    // The delay is a twentieth of the newest task's age, from 4 to 100 ms. `None` means no task.
    for (age_ms, expected_ms) in [(Some(0), 4), (Some(1000), 50), (Some(60_000), 100), (None, 100)]
    {
        assert_eq!(retry_delay(age_ms.map(Duration::from_millis)).as_millis(), expected_ms);
    }
}

#[test]
fn request_without_tasks_waits_for_the_whole_timeout() {
    for timeout in [SEARCH_TIMEOUT, WAKE_TIMEOUT] {
        assert_eq!(check_wait(timeout - SECOND, timeout, None), Ok(()));
        assert_eq!(check_wait(timeout, timeout, None), Err(NO_TASK));
    }
}

#[test]
fn starting_task_gets_the_whole_timeout_to_listen() {
    let task_age = Some(SECOND);

    assert_eq!(check_wait(SEARCH_TIMEOUT - SECOND, SEARCH_TIMEOUT, task_age), Ok(()));
    assert_eq!(check_wait(SEARCH_TIMEOUT, SEARCH_TIMEOUT, task_age), Err(BROKEN));
}

/// A task as old as the timeout is no longer starting. The short wait only lets the leader withdraw
/// an ended task.
#[test]
fn request_that_old_tasks_refuse_fails_after_two_seconds() {
    let task_age = Some(SEARCH_TIMEOUT);

    assert_eq!(check_wait(SECOND, SEARCH_TIMEOUT, task_age), Ok(()));
    assert_eq!(check_wait(2 * SECOND, SEARCH_TIMEOUT, task_age), Err(BROKEN));
}
