//! Tests of what a wait shows.

use std::time::Duration;

use protocol::wire::TaskState;
use swarm_client::convergence::Slot;

use super::progress_bars::{BarRow, Progress, StatusLog, footer};

#[test]
fn footer_counts_the_slots_without_a_bar_and_escapes_the_status() {
    let slots = [TaskState::Running, TaskState::Pending].map(|state| Slot {
        number: 1,
        state,
        error: Default::default(),
    });
    let rows = slots.each_ref().map(|slot| BarRow { label: String::new(), slot });

    assert_eq!(footer(&rows, "a\x1b[2J"), "... and 2 more, of which 1 run\na\\x1b[2J");
}

#[test]
fn status_is_printed_periodically_without_a_terminal() {
    let mut log = StatusLog::default();

    let due =
        [14, 15, 29, 30].map(|seconds| log.due_line("x", Duration::from_secs(seconds)).is_some());

    assert_eq!(due, [false, true, false, true]);
}

#[test]
fn success_is_reported_only_after_a_status_line() {
    let mut log = StatusLog::default();
    log.due_line("x", Duration::ZERO);
    assert!(!log.has_printed());

    log.due_line("x", Duration::from_secs(15));
    assert!(log.has_printed());
}

#[test]
fn quiet_wait_shows_no_progress() {
    assert!(matches!(Progress::new(true), Progress::Quiet));
}
