//! Tests of waits for rolling updates and rollbacks.

use std::time::Duration;

use protocol::wire::{
    Service, Task,
    TaskState::{Failed, Pending, Running, Shutdown, Starting},
    UpdateStatus, Version,
    update_status::UpdateState,
};

use super::{
    super::{
        ServiceSnapshot,
        progress::{ProgressTracker, STABLE_PERIOD, Step},
    },
    seen, task,
};

/// A service whose spec has a version, with this update status.
fn updating(version: u64, state: UpdateState) -> Service {
    let status = UpdateStatus { state: state.into(), message: "why".into(), ..Default::default() };
    Service {
        spec_version: Some(Version { index: version }),
        update_status: Some(status),
        update_iteration: 1,
        ..Service::default()
    }
}

fn wait(text: &str) -> Step {
    Step::Wait(text.to_owned())
}

fn failed(why: &str) -> Step {
    Step::Failed(why.to_owned())
}

#[test]
fn paused_or_rolled_back_update_ends_the_wait() {
    let check = |awaited: u64, state, expected| {
        let seen = ServiceSnapshot { service: updating(7, state), ..ServiceSnapshot::default() };
        let step = ProgressTracker::since(Some(awaited)).update(&seen, Duration::ZERO);
        assert_eq!(step, expected, "{state:?}");
    };
    check(7, UpdateState::Updating, wait("why"));
    check(7, UpdateState::Completed, Step::Done);
    check(7, UpdateState::Paused, failed("the update is paused: why"));
    check(7, UpdateState::RollbackPaused, failed("the rollback is paused: why"));
    for state in [UpdateState::RollbackStarted, UpdateState::RollbackCompleted] {
        check(8, state, failed("the update was rolled back: why"));
    }
}

#[test]
fn requested_rollback_is_waited_for() {
    let mut tracker = ProgressTracker::since(Some(7));
    let mut step = |service| {
        tracker.update(&ServiceSnapshot { service, ..ServiceSnapshot::default() }, Duration::ZERO)
    };
    assert_eq!(step(updating(7, UpdateState::RollbackStarted)), wait("why"));
    assert_eq!(step(updating(7, UpdateState::RollbackCompleted)), Step::Done);
    let of_an_old_manager = updating(7, UpdateState::RollbackStarted);
    let of_an_old_manager = Service { update_iteration: 0, ..of_an_old_manager };
    assert_eq!(step(of_an_old_manager), Step::Done, "it may not report the end");
}

#[test]
fn earlier_failures_of_the_restored_spec_do_not_count() {
    let version = Some(Version { index: 7 });
    let of_spec = |task| Task { spec_version: version, ..task };
    let mut tasks: Vec<_> =
        ["a", "aa", "aaa"].map(|id| of_spec(task(id, 1, Shutdown, Failed, "exit"))).into();
    tasks.push(of_spec(task("aaaa", 1, Running, Starting, "")));
    let step = |state| {
        let service = updating(7, state);
        let seen = ServiceSnapshot { desired: 1, service, ..seen(tasks.clone()) };
        ProgressTracker::since(Some(7)).update(&seen, Duration::ZERO)
    };
    assert!(matches!(step(UpdateState::RollbackStarted), Step::Wait(_)));
    assert!(matches!(step(UpdateState::Updating), Step::Failed(_)), "a new spec has no old tasks");
}

#[test]
fn rollback_before_the_wait_is_no_error() {
    let service = updating(7, UpdateState::RollbackCompleted);
    let seen = ServiceSnapshot { service, ..ServiceSnapshot::default() };
    assert_eq!(ProgressTracker::default().update(&seen, Duration::ZERO), Step::Done);
}

#[test]
fn update_that_completes_late_needs_no_other_stable_period() {
    let mut tracker = ProgressTracker::since(Some(7));
    let mut step = |state, now| {
        let tasks = vec![task("a", 1, Running, Running, "")];
        let seen = ServiceSnapshot { desired: 1, service: updating(7, state), ..seen(tasks) };
        tracker.update(&seen, now)
    };
    assert_eq!(step(UpdateState::Updating, Duration::ZERO), wait("why"));
    assert_eq!(step(UpdateState::Updating, STABLE_PERIOD * 2), wait("why"), "the delay passes");
    assert_eq!(step(UpdateState::Completed, STABLE_PERIOD * 2), Step::Done);
}

/// Polls a rolling update that replaces a task every second. Each new task waits for the port until
/// the old one has stopped, so that there is always one that waits.
#[test]
fn replacements_of_a_long_update_are_no_blockers() {
    const SLOTS: u64 = 30;
    let mut tracker = ProgressTracker::since(Some(7));
    let of_slot = |slot: u64, phase: Option<u64>| -> Vec<Task> {
        let old = |desired, state| task(&format!("o{slot}"), slot, desired, state, "");
        let new = |state, err| task(&format!("new-{slot}"), slot, Running, state, err);
        match phase {
            None => vec![old(Running, Running)],
            Some(0 | 1) => vec![old(Shutdown, Running), new(Pending, "port in use")],
            Some(2) => vec![old(Shutdown, Shutdown), new(Starting, "")],
            Some(_) => vec![old(Shutdown, Shutdown), new(Running, "")],
        }
    };
    for second in 0..SLOTS + 4 {
        let tasks = (1..=SLOTS).flat_map(|slot| of_slot(slot, second.checked_sub(slot)));
        let service = updating(7, UpdateState::Updating);
        let seen = ServiceSnapshot { desired: SLOTS, service, ..seen(tasks.collect()) };
        let step = tracker.update(&seen, Duration::from_secs(second));
        assert!(matches!(step, Step::Wait(_)), "after {second} s: {step:?}");
    }
}

#[test]
fn tasks_that_were_asked_to_stop_do_not_count_as_failures() {
    let mut tracker = ProgressTracker::default();
    for round in 1..10 {
        for state in [Running, Failed] {
            let leaving = task(&"n".repeat(round), 1, Shutdown, state, "exit");
            let next = task(&"n".repeat(round + 1), 1, Running, Starting, "");
            let seen = ServiceSnapshot { desired: 1, ..seen(vec![leaving, next]) };
            let step = tracker.update(&seen, Duration::ZERO);
            assert!(matches!(step, Step::Wait(_)), "round {round}: {step:?}");
        }
    }
}
