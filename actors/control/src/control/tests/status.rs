//! Task counts of services.

use std::sync::Arc;

use actors_state::store;
use protocol::{
    objects::{Node, Service, Task, TaskState},
    wire::{
        self, GlobalJob, GlobalService, JobStatus, ReplicatedJob, ReplicatedService, Version,
        node_status::State, service_spec::Mode,
    },
};

use super::{View, spec, write};
use crate::control::logic::service_status::count;

/// The desired state, the observed state and the job iteration of a task.
type Row = (TaskState, TaskState, Option<u64>);

#[track_caller]
fn check(mode: Mode, iteration: Option<u64>, tasks: &[Row], expected: (u64, u64, u64)) {
    let job_iteration = iteration.map(|index| Version { index });
    let service = wire::Service {
        id: "s1".to_owned(),
        spec: Some(spec(|spec| spec.mode = Some(mode))),
        job_status: Some(JobStatus { job_iteration, last_execution: None }),
        ..wire::Service::default()
    };
    let view = write(&View::default(), |transaction| {
        transaction.create(Service::from(service))?;
        for (number, (desired_state, state, job_iteration)) in tasks.iter().enumerate() {
            let node_id = format!("n{number}");
            let status = wire::NodeStatus { state: State::Ready.into(), ..Default::default() };
            let node =
                wire::Node { id: node_id.clone(), status: Some(status), ..Default::default() };
            transaction.create(Node::from(node))?;
            let mut task = Task {
                node_id: node_id.into(),
                id: format!("t{number}").into(),
                service_id: "s1".into(),
                desired_state: *desired_state,
                job_iteration: job_iteration.map(Arc::new),
                ..Task::default()
            };
            task.status.state = *state;
            transaction.create(task)?;
        }
        Ok::<_, store::Error>(())
    })
    .unwrap();
    let status = count(&view, "s1");
    assert_eq!(status.service_id, "s1");
    assert_eq!((status.desired_tasks, status.running_tasks, status.completed_tasks), expected);
}

const RUNNING: TaskState = TaskState::RUNNING;
const COMPLETE: TaskState = TaskState::COMPLETE;
const SHUTDOWN: TaskState = TaskState::SHUTDOWN;

#[test]
fn tasks_of_replicated_and_global_services_are_counted() {
    let replicated = Mode::Replicated(ReplicatedService { replicas: 3 });
    let tasks = [
        (RUNNING, RUNNING, None),
        (RUNNING, TaskState::STARTING, None),
        (SHUTDOWN, RUNNING, None),
        (SHUTDOWN, COMPLETE, None),
    ];
    check(replicated, None, &[], (3, 0, 0));
    check(replicated, None, &tasks, (3, 2, 1));
    check(Mode::Global(GlobalService {}), None, &tasks[..2], (2, 1, 0));
}

#[test]
fn nodes_whose_tasks_fail_count_as_desired() {
    let tasks = [
        // It waits for the restart delay.
        (TaskState::READY, TaskState::READY, Some(1)),
        // It is not restarted.
        (SHUTDOWN, TaskState::FAILED, Some(1)),
        (TaskState::REMOVE, TaskState::FAILED, Some(1)),
    ];
    check(Mode::Global(GlobalService {}), None, &tasks, (2, 0, 0));
    check(Mode::GlobalJob(GlobalJob {}), Some(1), &tasks, (2, 0, 0));
}

#[test]
fn jobs_count_only_their_current_iteration() {
    let replicated = ReplicatedJob { max_concurrent: 2, total_completions: 5 };
    let tasks = [
        (COMPLETE, COMPLETE, Some(0)),
        (COMPLETE, RUNNING, Some(1)),
        (COMPLETE, COMPLETE, Some(1)),
        (RUNNING, TaskState::NEW, Some(1)),
    ];
    check(Mode::ReplicatedJob(replicated), Some(1), &tasks, (2, 1, 1));
    check(Mode::ReplicatedJob(replicated), None, &tasks, (2, 0, 1));
    check(Mode::GlobalJob(GlobalJob {}), Some(1), &tasks, (2, 1, 1));
}

#[test]
fn unknown_service_has_no_tasks() {
    let status = count(&View::default(), "s9");
    assert_eq!((&*status.service_id, status.desired_tasks), ("s9", 0));
}
