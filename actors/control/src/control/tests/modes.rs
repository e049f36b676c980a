//! Plans and explanations of global services, jobs and updates.

use std::sync::Arc;

use actors_state::store;
use protocol::{
    id::NodeId,
    objects::{Service, Task, TaskState, TaskStatus},
    swarm::{ExplainRequest, ExplainResponse, PlannedTask, planned_task::Action},
    wire::{
        GlobalJob, GlobalService, Placement, ReplicatedJob, ServiceSpec, UpdateConfig,
        UpdateStatus, node_spec::Availability, node_status::State, service_spec::Mode,
        update_config::UpdateOrder, update_status::UpdateState,
    },
};

use super::{
    NOW, View,
    advisor::{MIB, node, nodes, plan_new, plan_update, planned, wanted},
    write,
};
use crate::control::{
    logic::{explain, service},
    validate::ValidService,
};

const GLOBAL: Mode = Mode::Global(GlobalService {});
const GLOBAL_JOB: Mode = Mode::GlobalJob(GlobalJob {});

fn job(max_concurrent: u64, total_completions: u64) -> Mode {
    Mode::ReplicatedJob(ReplicatedJob { max_concurrent, total_completions })
}

fn with_mode(mode: Mode) -> ServiceSpec {
    ServiceSpec { mode: Some(mode), ..wanted(0, 0) }
}

/// The same spec with a constraint, and with other resources so that all tasks are outdated.
fn changed(mode: Mode, constraint: &str) -> ServiceSpec {
    let mut spec = ServiceSpec { mode: Some(mode), ..wanted(0, 4 * MIB) };
    let constraints = vec![constraint.to_owned()];
    let placement = Placement { constraints, ..Placement::default() };
    spec.task.as_mut().unwrap().placement = Some(placement);
    spec
}

/// The service `web` with running tasks, each given by its slot and node.
fn running(mode: Mode, tasks: &[(u64, &str)]) -> View {
    let spec = with_mode(mode);
    let valid = ValidService::try_from(Some(spec.clone())).unwrap();
    let view =
        write(&nodes(), |transaction| service::create(transaction, "s1".into(), &valid, NOW));
    let is_job = matches!(mode, Mode::ReplicatedJob(_) | Mode::GlobalJob(_));
    write(&view.unwrap(), |transaction| {
        tasks.iter().zip(1..).try_for_each(|((slot, node), number)| {
            let status = TaskStatus { state: TaskState::RUNNING, ..TaskStatus::default() };
            transaction.create(Task {
                id: format!("t{number}").as_str().into(),
                service_id: "s1".into(),
                slot: *slot,
                node_id: NodeId::from(*node),
                spec_version: Some(0),
                spec: spec.task.clone().unwrap().into(),
                desired_state: if is_job { TaskState::COMPLETE } else { TaskState::RUNNING },
                job_iteration: is_job.then(|| Arc::new(0)),
                status,
                ..Task::default()
            })
        })
    })
    .unwrap()
}

fn on_node(action: Action, node: &str) -> PlannedTask {
    PlannedTask { instance_node_id: node.to_owned(), ..planned(0, action, node, "") }
}

#[test]
fn global_service_is_planned_by_node() {
    let other = node("other", 32 * MIB, Availability::Active);
    let view = write(&nodes(), |transaction| transaction.create(other)).unwrap();
    let both = vec![on_node(Action::Create, "other"), on_node(Action::Create, "small")];
    for mode in [GLOBAL, GLOBAL_JOB] {
        let plan = plan_new(&view, with_mode(mode)).unwrap();
        assert_eq!(plan, (both.clone(), 0, 0));
    }
    let view = running(GLOBAL, &[(0, "small")]);
    assert_eq!(plan_update(&view, with_mode(GLOBAL)).unwrap(), (vec![], 1, 0));
    for (constraint, action) in
        [("node.id == small", Action::Replace), ("node.id != small", Action::Stop)]
    {
        let plan = plan_update(&view, changed(GLOBAL, constraint)).unwrap();
        assert_eq!(plan, (vec![on_node(action, "small")], 0, 0), "{constraint}");
    }
}

#[test]
fn every_spec_of_a_job_begins_another_iteration() {
    let placed = |slot, action| planned(slot, action, "small", "");
    let first = vec![placed(0, Action::Create), placed(1, Action::Create)];
    assert_eq!(plan_new(&nodes(), with_mode(job(2, 5))).unwrap(), (first, 0, 0));
    let view = running(job(2, 5), &[(1, "small"), (4, "small")]);
    let next = vec![placed(0, Action::Create), placed(1, Action::Replace), placed(4, Action::Stop)];
    assert_eq!(plan_update(&view, with_mode(job(2, 5))).unwrap(), (next, 0, 0));
    let view = running(GLOBAL_JOB, &[(0, "small")]);
    let next = vec![on_node(Action::Replace, "small")];
    assert_eq!(plan_update(&view, with_mode(GLOBAL_JOB)).unwrap(), (next, 0, 0));
}

fn explained(view: &View) -> ExplainResponse {
    let request = ExplainRequest { service_id: "s1".to_owned(), ..ExplainRequest::default() };
    explain::answer(view, &request).unwrap()
}

#[test]
fn nodes_that_a_global_service_skips_are_explained() {
    let mut down = node("down", 0, Availability::Active);
    down.status.state = State::Down.into();
    let view = write(&running(GLOBAL, &[(0, "small"), (0, "kept")]), |transaction| {
        transaction.create(down)?;
        transaction.create(node("kept", 0, Availability::Pause))?;
        transaction.create(node("paused", 0, Availability::Pause))?;
        transaction.create(node("free", 0, Availability::Active))
    });
    let reasons = |view: &View| {
        let nodes = explained(view).excluded_nodes.into_iter();
        let lacks = nodes.map(|node| (node.node_id, node.lacks.into_iter().map(|lack| lack.text)));
        lacks.map(|(node, lacks)| (node, lacks.collect::<Vec<_>>().join("; "))).collect::<Vec<_>>()
    };
    let texts = |rows: &[(&str, &str)]| {
        rows.iter().map(|(node, text)| ((*node).to_owned(), (*text).to_owned())).collect::<Vec<_>>()
    };
    let view = view.unwrap();
    let expected = texts(&[
        ("down", "its state is DOWN"),
        ("drained", "its availability is DRAIN"),
        ("paused", "its availability is PAUSE"),
    ]);
    assert_eq!(reasons(&view), expected);
    let spec = Arc::new(changed(GLOBAL, "node.id != free"));
    let service = Service { spec, ..service::get(&view, "s1").unwrap().as_ref().clone() };
    let view = write(&view, |transaction| transaction.update(service)).unwrap();
    let free = texts(&[("free", "the constraint node.id != free does not hold")]);
    assert!(reasons(&view).contains(&free[0]));
}

#[test]
fn tasks_of_a_job_are_explained_until_they_complete() {
    let view = running(job(3, 3), &[(0, "small"), (1, "small"), (2, "small")]);
    let view = write(&view, |transaction| {
        let states = [
            ("t1", TaskState::COMPLETE, TaskState::COMPLETE),
            ("t2", TaskState::COMPLETE, TaskState::PREPARING),
            ("t3", TaskState::SHUTDOWN, TaskState::FAILED),
        ];
        states.into_iter().try_for_each(|(id, desired_state, state)| {
            let task = Task::clone(transaction.task(&id.into()).expect("it exists"));
            let status = TaskStatus { state, ..task.status.clone() };
            transaction.update(Task { desired_state, status, ..task })
        })
    });
    let tasks = explained(&view.unwrap()).tasks;
    let ids: Vec<_> = tasks.iter().map(|task| (&*task.task_id, task.slot)).collect();
    assert_eq!(ids, [("t2", 1), ("t3", 2)], "the second prepares, the third has failed for good");
}

/// Explains an update in this state, whose new task in slot 1 has the given observed state.
fn update_clauses(state: UpdateState, message: &str, observed: TaskState) -> Vec<String> {
    let view = running(Mode::Replicated(Default::default()), &[(1, "small")]);
    let view = write(&view, |transaction| {
        let service = Service::clone(service::get(transaction, "s1").unwrap());
        let message = message.to_owned();
        let status = UpdateStatus { state: state.into(), message, ..UpdateStatus::default() };
        transaction.update(Service {
            update_status: Some(status),
            update_iteration: 1,
            ..service
        })?;
        let task = Task::clone(transaction.task(&"t1".into()).expect("it exists"));
        let running_since = i64::from(observed == TaskState::RUNNING);
        let status = TaskStatus { state: observed, message: "busy".into(), ..task.status.clone() };
        transaction.update(Task { status, running_since, update_iteration: 1, ..task })?;
        Ok::<_, store::Error>(())
    });
    explained(&view.unwrap()).update
}

#[test]
fn explanation_says_what_an_update_waits_for() {
    let (preparing, running) = (TaskState::PREPARING, TaskState::RUNNING);
    let watching = "all tasks are replaced; it waits to see whether they fail";
    let starting = "waits until task t1 (PREPARING, busy) runs";
    let stops_first = "update in progress; 1 task stops first: no room beside the old one";
    for (state, message, observed, expected) in [
        (UpdateState::Updating, "update in progress", preparing, vec![starting]),
        (UpdateState::RollbackStarted, "", running, vec![watching]),
        (
            UpdateState::Updating,
            stops_first,
            preparing,
            vec!["1 task stops first: no room beside the old one", starting],
        ),
        (
            UpdateState::Paused,
            "paused by a user",
            running,
            vec!["paused by a user: resume it, or update the service again"],
        ),
        (UpdateState::Completed, "update completed", running, vec![]),
    ] {
        assert_eq!(update_clauses(state, message, observed), expected, "{state:?} {message}");
    }
}

#[test]
fn paused_update_shows_only_the_task_that_has_paused_it() {
    let paused_by = |task: &str| {
        let message = format!("update paused due to failure or early termination of task {task}");
        update_clauses(UpdateState::Paused, &message, TaskState::FAILED)
    };

    assert_eq!(paused_by("t1")[1..], ["the cause is task t1 (FAILED, busy)"]);
    assert_eq!(paused_by("deleted").len(), 1);
}

#[test]
fn explanation_names_the_delay_only_if_the_update_has_one() {
    for (seconds, desired_state, expected) in [
        (0, TaskState::SHUTDOWN, "waits until task t1 has stopped"),
        (0, TaskState::RUNNING, "replaces the next task"),
        (9, TaskState::RUNNING, "waits for the update delay"),
    ] {
        let mode = Mode::Replicated(protocol::wire::ReplicatedService { replicas: 2 });
        let view = write(&running(mode, &[(1, "small"), (2, "small")]), |transaction| {
            let mut service = Service::clone(transaction.service(&"s1".into()).expect("it exists"));
            let delay = Some(prost_types::Duration { seconds, nanos: 0 });
            let order = UpdateOrder::StartFirst.into();
            let update = Some(UpdateConfig { parallelism: 1, delay, order, ..Default::default() });
            service.spec = ServiceSpec { update, ..wanted(2, MIB) }.into();
            service.spec_version = Some(9);
            let state = UpdateState::Updating.into();
            service.update_status = Some(UpdateStatus { state, ..UpdateStatus::default() });
            transaction.update(service)?;
            let task = Task::clone(transaction.task(&"t1".into()).expect("it exists"));
            transaction.update(Task { desired_state, ..task })
        });
        assert_eq!(explained(&view.unwrap()).update.last().unwrap(), expected);
    }
}
