//! Tests of the wait of `up --detach`.

use protocol::{
    reason::{PORT_IN_USE, TURN_AWAITED},
    wire::{
        ContainerStatus, UpdateStatus, Version, task_status::RuntimeStatus,
        update_status::UpdateState,
    },
};

use super::*;
use crate::convergence::{FirstStart, StartProgress};

/// Polls each second, and returns the last answer.
fn follow(polls: &[Vec<Task>]) -> StartProgress {
    let mut wait = FirstStart::new(None);
    let mut progress = wait.update(&seen(Vec::new()), Duration::ZERO);

    for (tasks, seconds) in polls.iter().zip(1..) {
        progress = wait.update(&seen(tasks.clone()), Duration::from_secs(seconds));
    }
    progress
}

/// Returns the answer after the task of slot 2 has stayed as it is for some seconds.
fn after_seconds(seconds: usize, held: &Task) -> StartProgress {
    follow(&vec![vec![running("a", 1), held.clone()]; seconds + 1])
}

fn running(id: &str, slot: u64) -> Task {
    task(id, slot, Running, Running, "")
}

fn with_container(mut task: Task, container: ContainerStatus) -> Task {
    task.status.as_mut().unwrap().runtime_status = Some(RuntimeStatus::Container(container));
    task
}

fn is_pending(progress: &StartProgress) -> bool {
    matches!(progress, StartProgress::Pending(_))
}

#[test]
fn new_service_has_started_when_all_its_replicas_have() {
    let starting = task("b", 2, Running, Starting, "");

    assert!(is_pending(&follow(&[vec![running("a", 1)]])));
    assert!(is_pending(&follow(&[vec![running("a", 1), starting]])));
    assert_eq!(follow(&[vec![running("a", 1), running("b", 2)]]), StartProgress::Started);
}

#[test]
fn health_check_is_not_awaited() {
    let container = ContainerStatus { pid: 7, ..Default::default() };
    let checked = with_container(task("b", 2, Running, Starting, ""), container);

    assert_eq!(follow(&[vec![running("a", 1), checked]]), StartProgress::Started);
}

#[test]
fn rolling_update_is_awaited_only_up_to_its_first_task() {
    let old = vec![running("o1", 1), running("o2", 2)];
    let first = vec![task("a", 1, Running, Starting, ""), running("o2", 2)];
    let second = vec![running("a", 1), task("b", 2, Running, Preparing, "")];

    assert!(is_pending(&follow(&[old.clone(), first.clone()])));
    assert_eq!(follow(&[old, first, second]), StartProgress::Started);
}

#[test]
fn program_that_exits_with_an_error_has_started() {
    let exited = task("b", 2, Shutdown, Failed, "task: non-zero exit (3)");

    assert_eq!(follow(&[vec![running("a", 1), exited]]), StartProgress::Started);
}

#[test]
fn missing_program_is_a_failure() {
    let mut tasks = vec![running("a", 1)];
    for id in ["b", "bb", "bbb"] {
        let container = ContainerStatus { exit_code: 127, ..Default::default() };
        tasks.push(with_container(task(id, 2, Shutdown, Failed, "no such file"), container));
    }

    let StartProgress::Failed(why) = follow(&[tasks]) else { panic!("it does not fail") };
    assert!(why.contains("no such file"), "{why}");
}

#[test]
fn failed_start_of_an_earlier_deployment_does_not_count() {
    let mut earlier = seen(vec![task("a", 1, Shutdown, Failed, "no such file")]);
    earlier.desired = 1;
    earlier.service.spec_version = Some(Version { index: 1 });

    assert!(is_pending(&FirstStart::new(None).update(&earlier, Duration::ZERO)));
}

#[test]
fn lasting_error_of_a_pull_is_a_failure() {
    let pulling = task("b", 2, Running, Preparing, "connection refused");

    assert!(is_pending(&after_seconds(9, &pulling)));
    assert!(matches!(after_seconds(10, &pulling), StartProgress::Failed(_)));
}

#[test]
fn taken_port_is_a_failure() {
    let unplaced = task("b", 2, Running, Pending, PORT_IN_USE);

    assert!(matches!(after_seconds(10, &unplaced), StartProgress::Failed(_)));
}

#[test]
fn absent_node_is_not_awaited() {
    let unplaced = task("b", 2, Running, Pending, "no suitable node");

    assert_eq!(after_seconds(3, &unplaced), StartProgress::Deferred("no suitable node".into()));
}

#[test]
fn prepared_task_that_waits_for_its_turn_is_no_failure() {
    let message = format!("{TURN_AWAITED} the end of a run");
    let mut waiting = task("b", 2, Running, Starting, "");
    waiting.status.as_mut().unwrap().message.clone_from(&message);

    assert_eq!(after_seconds(10, &waiting), StartProgress::Deferred(message));
}

#[test]
fn exit_of_one_replica_does_not_fail_the_start_of_another() {
    let exited = task("a", 1, Shutdown, Failed, "task: non-zero exit (1)");
    let service = restarting(RestartCondition::None, 0);
    let snapshot = |tasks| ServiceSnapshot { service: service.clone(), ..seen(tasks) };

    let mut wait = FirstStart::new(None);
    wait.update(&snapshot(Vec::new()), Duration::ZERO);
    let pulling = task("b", 2, Running, Preparing, "");

    assert!(is_pending(&wait.update(&snapshot(vec![exited, pulling]), Duration::ZERO)));
}

#[test]
fn old_tasks_after_a_rollback_are_no_start() {
    let mut rolled_back = seen(vec![running("a", 1), running("b", 2)]);
    let state = UpdateState::RollbackCompleted.into();
    rolled_back.service.update_status = Some(UpdateStatus { state, ..Default::default() });
    rolled_back.service.spec_version = Some(Version { index: 1 });

    let progress = FirstStart::new(Some(2)).update(&rolled_back, Duration::ZERO);

    assert!(matches!(progress, StartProgress::Failed(_)), "{progress:?}");
}
