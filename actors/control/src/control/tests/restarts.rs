//! Explanations of failed tasks.

use std::sync::Arc;

use actors_state::store::Error;
use prost_types::Timestamp;
use protocol::{
    objects::{Meta, Node, Task, TaskState, TaskStatus},
    swarm::{ExplainRequest, TaskExplanation, task_explanation::Restart},
    wire::{self, RestartPolicy, restart_policy::RestartCondition},
};

use super::{NOW, View, task, write};
use crate::control::{
    logic::{explain, service},
    validate::ValidService,
};

/// A service with one slot, and the tasks of that slot, created one second apart. Each task is given by its
/// desired state, its observed state and its exit code.
fn slot(policy: RestartPolicy, tasks: &[(TaskState, TaskState, i32)]) -> View {
    let spec = task(|task| task.restart = Some(policy));
    let valid = ValidService::try_from(Some(spec.clone())).unwrap();
    let view = write(&View::default(), |transaction| {
        service::create(transaction, "s1".into(), &valid, NOW)
    });
    let spec = Arc::new(spec.task.unwrap());
    let mut view = view.unwrap();
    for (number, (desired_state, state, exit_code)) in tasks.iter().enumerate() {
        let container = wire::ContainerStatus { exit_code: *exit_code, ..Default::default() };
        let err = match exit_code {
            0 => String::new(),
            code => format!("task: non-zero exit ({code})"),
        };
        let made = Task {
            id: format!("t{number}").as_str().into(),
            meta: Meta::default(),
            service_id: "s1".into(),
            slot: 1,
            node_id: "n1".into(),
            spec: spec.clone(),
            spec_version: Some(0),
            desired_state: *desired_state,
            status: TaskStatus {
                state: *state,
                err: err.as_str().into(),
                container: Some(Arc::new(container)),
                ..TaskStatus::default()
            },
            ..Task::default()
        };
        let mut transaction = actors_state::store::Transaction::begin(&view);
        transaction.create(made).unwrap();
        let seconds = NOW.seconds + number as i64;
        view = transaction.seal(view.index() + 1, Timestamp { seconds, nanos: 0 }).view;
    }
    view
}

fn explained(view: &View) -> Vec<TaskExplanation> {
    let request = ExplainRequest { service_id: "s1".to_owned(), ..ExplainRequest::default() };
    explain::answer(view, &request).unwrap().tasks
}

fn policy(condition: RestartCondition, max_attempts: u64) -> RestartPolicy {
    RestartPolicy { condition: condition.into(), max_attempts, ..RestartPolicy::default() }
}

const ENDED: TaskState = TaskState::SHUTDOWN;

#[test]
fn given_up_slot_names_its_last_failure() {
    let failed = |code| (ENDED, TaskState::FAILED, code);
    let view = slot(policy(RestartCondition::Any, 2), &[failed(1), failed(2), failed(3)]);
    let explanation = explained(&view);
    let [explanation] = &explanation[..] else { panic!("one slot: {explanation:?}") };
    assert_eq!((&*explanation.task_id, &*explanation.reason), ("t2", "task: non-zero exit (3)"));
    assert_eq!(
        (explanation.restart(), explanation.restarts, explanation.restarts_max),
        (Restart::GaveUp, 2, 2)
    );
    let end = explanation.last_end.as_ref().unwrap();
    assert_eq!((&*end.task_id, end.exit_code), ("t2", Some(3)));
    let request = ExplainRequest { task_id: "t0".to_owned(), ..ExplainRequest::default() };
    let replaced = explain::answer(&view, &request).unwrap().tasks.remove(0);
    assert_eq!(replaced.restart(), Restart::Allowed, "another task replaced it");
}

#[test]
fn restarts_of_deleted_tasks_are_counted() {
    let failed = |code| (ENDED, TaskState::FAILED, code);
    let view = slot(policy(RestartCondition::Any, 20), &[failed(1), failed(1)]);
    let mut transaction = actors_state::store::Transaction::begin(&view);
    let oldest = transaction.task(&"t0".into()).unwrap().as_ref().clone();
    let deleted = Some(Arc::new([(0, 19)].into()));
    transaction.update(Task { deleted_attempts: deleted, ..oldest }).unwrap();
    let view = transaction.seal(view.index() + 1, NOW).view;
    assert_eq!(explained(&view)[0].restarts, 20);
}

#[test]
fn delayed_replacement_names_the_previous_failure() {
    let tasks = [(ENDED, TaskState::FAILED, 137), (TaskState::READY, TaskState::READY, 0)];
    let explanation = explained(&slot(policy(RestartCondition::Any, 3), &tasks));
    let [explanation] = &explanation[..] else { panic!("one task waits: {explanation:?}") };
    assert_eq!(
        (&*explanation.task_id, explanation.restarts, explanation.restart()),
        ("t1", 1, Restart::Allowed)
    );
    let end = explanation.last_end.as_ref().unwrap();
    assert_eq!((&*end.task_id, end.exit_code), ("t0", Some(137)));
    assert_eq!(end.error, "task: non-zero exit (137)");
}

#[test]
fn replacement_names_the_task_that_still_stops() {
    let tasks = [(ENDED, TaskState::RUNNING, 1), (TaskState::READY, TaskState::READY, 0)];
    let view = slot(policy(RestartCondition::Any, 0), &tasks);
    assert_eq!(explained(&view)[0].reason, "", "the node does not exist");
    let node = Node::from(wire::Node { id: "n1".into(), ..Default::default() });
    let view = write(&view, |transaction| transaction.create(node)).unwrap();
    assert_eq!(
        explained(&view)[0].reason,
        "waiting for task t0 to stop on n1: task: non-zero exit (1)"
    );
}

#[test]
fn excluded_restarts_are_explained_and_running_tasks_are_not() {
    let complete = [(ENDED, TaskState::COMPLETE, 0)];
    for condition in [RestartCondition::None, RestartCondition::OnFailure] {
        let explanation = explained(&slot(policy(condition, 3), &complete));
        assert_eq!(explanation[0].restart(), Restart::Excluded, "{condition:?}");
        assert_eq!(explanation[0].last_end.as_ref().unwrap().exit_code, Some(0));
    }
    let tasks = [complete[0], (TaskState::RUNNING, TaskState::RUNNING, 0)];
    assert_eq!(explained(&slot(policy(RestartCondition::Any, 0), &tasks)), []);
    let removed = [(TaskState::REMOVE, TaskState::SHUTDOWN, 0)];
    assert_eq!(explained(&slot(policy(RestartCondition::Any, 0), &removed)), []);
}

#[test]
fn removed_task_has_not_given_up() {
    let failed = (TaskState::REMOVE, TaskState::FAILED, 1);
    let running = (TaskState::REMOVE, TaskState::RUNNING, 0);
    let cases = [("t0", vec![running], 0, 3), ("t1", vec![failed, running], 1, 1)];
    for (id, tasks, used, max) in cases {
        for condition in [RestartCondition::Any, RestartCondition::None] {
            let request = ExplainRequest { task_id: id.to_owned(), ..ExplainRequest::default() };
            let view = slot(policy(condition, max), &tasks);
            let explanation = explain::answer(&view, &request).unwrap().tasks.remove(0);
            assert_eq!((explanation.restart(), explanation.restarts), (Restart::Allowed, used));
        }
    }
}

#[test]
fn unsatisfiable_constraint_suggests_a_key() {
    let spec = task(|task| {
        let constraints = vec!["rack==large".to_owned()];
        task.placement = Some(wire::Placement { constraints, ..Default::default() });
    });
    ValidService::try_from(Some(spec.clone())).expect("the API accepts what SwarmKit accepts");
    let view = write(&super::advisor::nodes(), |transaction| {
        transaction.create(Task {
            id: "t1".into(),
            spec: Arc::new(spec.task.unwrap()),
            desired_state: TaskState::RUNNING,
            ..Task::default()
        })?;
        Ok::<_, Error>(())
    });
    let request = ExplainRequest { task_id: "t1".to_owned(), ..ExplainRequest::default() };
    let explanation = explain::answer(&view.unwrap(), &request).unwrap().tasks.remove(0);
    let lacks = &explanation.nearest.as_ref().unwrap().lacks;
    let remedy = "nodes have no attribute rack, use node.labels.rack";
    assert!(lacks.iter().any(|lack| lack.remedy == remedy), "{lacks:?}");
}
