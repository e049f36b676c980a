//! Tests of the wait for a service of a stack whose tasks end.

use std::time::Duration;

use protocol::wire::{
    TaskState::{self, Complete, Failed, Preparing, Running, Shutdown},
    restart_policy::RestartCondition,
};

use super::{
    super::{
        ServiceSnapshot,
        progress::Step,
        wait::{ServiceWait, Stage, has_started},
    },
    restarting, seen, task,
};

/// A service with two tasks in these states.
fn snapshot(condition: RestartCondition, states: [TaskState; 2]) -> ServiceSnapshot {
    let tasks = ["a", "b"].into_iter().zip(1..).zip(states).map(|((id, slot), state)| {
        task(id, slot, if state > Running { Shutdown } else { Running }, state, "")
    });
    ServiceSnapshot { service: restarting(condition, 0), ..seen(tasks.collect()) }
}

/// The step of a service without restarts whose tasks reach these states after the first poll.
fn step(states: [TaskState; 2]) -> Step {
    let mut wait = ServiceWait::new(None, Stage::Converged);
    wait.update(snapshot(RestartCondition::None, [Preparing; 2]), Duration::ZERO);
    let mut seen = snapshot(RestartCondition::None, states);
    seen.up_to_date.retain(|id| states[usize::from(id == "b")] <= Running);
    wait.update(seen, Duration::ZERO)
}

#[test]
fn one_shot_service_converges_when_its_tasks_exit_with_zero() {
    assert_eq!(step([Complete, Complete]), Step::Done);
    assert!(matches!(step([Complete, Preparing]), Step::Wait(_)));
    assert!(matches!(step([Complete, Failed]), Step::Failed(_)));
}

#[test]
fn completed_task_has_started() {
    assert!(has_started(&snapshot(RestartCondition::Any, [Complete, Running])));
    assert!(!has_started(&snapshot(RestartCondition::Any, [Complete, Preparing])));
}

#[test]
fn failure_after_the_goal_is_ignored() {
    let mut wait = ServiceWait::new(None, Stage::Started);
    wait.update(snapshot(RestartCondition::None, [Running; 2]), Duration::ZERO);
    let step = wait.update(snapshot(RestartCondition::None, [Failed; 2]), Duration::ZERO);
    assert!(matches!(step, Step::Wait(_)), "{step:?}");
}
