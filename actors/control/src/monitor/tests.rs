//! Tests of the counts, over a series of changes.

use std::sync::Arc;

use actors_state::store::{StoreEvent, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Node, Object, Service, Task, TaskState, TaskStatus},
    swarm::{ExplainRequest, ExplainResponse, ListTaskSummariesRequest},
    wire::{self, node_status::State, service_spec::Mode},
};

use super::logic::{outages::OutageDetector, restarts::RestartCounts, summary::summarize, tasks};
use crate::control::logic::{explain, service_status};

#[derive(Default)]
struct Observed {
    view: View,
    detector: OutageDetector,
    restarts: RestartCounts,
    outages: usize,
}

impl Observed {
    fn new() -> Self {
        let mut observed = Self::default();
        observed.node(State::Ready);
        observed.scale(2);
        observed.task("a", 1, TaskState::RUNNING);
        observed.task("b", 2, TaskState::RUNNING);
        observed
    }

    fn with_node(state: State) -> Self {
        let mut observed = Self::new();
        observed.node(state);
        observed
    }

    fn explanation(&self) -> ExplainResponse {
        let request = ExplainRequest { service_id: "s".into(), ..Default::default() };
        explain::answer(&self.view, &request).unwrap()
    }

    fn write(&mut self, object: Object) {
        let mut tx = Transaction::begin(&self.view);
        tx.create(object.clone()).or_else(|_| tx.update(object)).unwrap();
        let sealed = tx.seal(self.view.index() + 1, Timestamp::default());
        self.view = sealed.view.clone();
        let event = StoreEvent::Committed { view: sealed.view, changes: Arc::new(sealed.changes) };
        self.restarts.record(&event, Timestamp::default());
        self.outages += self.detector.record(&event).len();
    }

    fn node(&mut self, state: State) {
        let mut node = self
            .view
            .nodes()
            .next()
            .map_or(Node { id: "n".into(), ..wire::Node::default().into() }, |it| Node::clone(it));
        node.status.set_state(state);
        self.write(node.into());
    }

    fn scale(&mut self, replicas: u64) {
        let mode = Some(Mode::Replicated(wire::ReplicatedService { replicas }));
        let spec = wire::ServiceSpec { mode, ..Default::default() }.into();
        let old = self
            .view
            .services()
            .next()
            .map_or(wire::Service::default().into(), |it| Service::clone(it));
        self.write(Service { id: "s".into(), spec, ..old }.into());
    }

    fn task(&mut self, id: &str, slot: u64, state: TaskState) {
        let old = self.view.task(&id.into()).map(|it| Task::clone(it)).unwrap_or_default();
        let err = if state == TaskState::FAILED { "exit" } else { "" }.into();
        let old = Task { running_since: (state == TaskState::RUNNING).into(), ..old };
        let status = TaskStatus { state, err, ..TaskStatus::default() };
        self.write(
            Task {
                id: id.into(),
                service_id: "s".into(),
                node_id: "n".into(),
                slot,
                status,
                ..old
            }
            .into(),
        );
    }
}

#[test]
fn outage_is_reported_once_and_only_for_a_service_that_needs_tasks() {
    let mut cluster = Observed::new();
    cluster.task("a", 1, TaskState::FAILED);
    assert_eq!(cluster.outages, 0);
    cluster.task("b", 2, TaskState::FAILED);
    cluster.task("c", 2, TaskState::REJECTED);
    cluster.scale(3);
    assert_eq!(cluster.outages, 1);
    cluster.task("d", 1, TaskState::RUNNING);
    cluster.scale(0);
    cluster.task("d", 1, TaskState::SHUTDOWN);
    assert_eq!(cluster.outages, 1);
}

#[test]
fn tasks_of_a_lost_node_do_not_count_as_running() {
    let mut cluster = Observed::new();
    assert_eq!(summarize(&cluster.view).services[0].running, 2);
    cluster.node(State::Down);
    cluster.task("a", 1, TaskState::RUNNING);
    cluster.task("c", 1, TaskState::NEW);
    assert_eq!(
        (
            summarize(&cluster.view).services[0].running,
            cluster.outages,
            cluster.restarts.of_service("s")
        ),
        (0, 1, 1)
    );
}

#[test]
fn lost_node_is_forgotten_once_a_successor_has_run_even_if_that_crashes() {
    let mut cluster = Observed::with_node(State::Down);
    cluster.task("b", 2, TaskState::SHUTDOWN);
    assert_eq!(summarize(&cluster.view).services[0].lost_node, "n");

    cluster.task("c", 1, TaskState::FAILED);
    let successor = Task::clone(cluster.view.task(&"c".into()).unwrap());
    cluster.write(Task { running_since: 1, ..successor }.into());

    assert_eq!(summarize(&cluster.view).services[0].lost_node, "");
}

#[test]
fn only_crashes_make_a_service_keep_restarting() {
    let keeps_restarting = |node_state, end| {
        let mut cluster = Observed::with_node(node_state);
        for (ended, next) in [("a", "c"), ("c", "d")] {
            cluster.task(ended, 1, end);
            cluster.task(next, 1, TaskState::NEW);
        }

        assert_eq!(cluster.restarts.of_service("s"), 2);
        cluster.restarts.keeps_restarting("s", Timestamp::default())
    };

    assert!(keeps_restarting(State::Ready, TaskState::FAILED));
    assert!(!keeps_restarting(State::Down, TaskState::RUNNING));
}

#[test]
fn lost_node_is_an_outage_although_no_task_changes() {
    assert_eq!(Observed::with_node(State::Down).outages, 1);
}

#[test]
fn lost_tasks_are_left_out_of_the_status_of_their_service() {
    let status = service_status::count(&Observed::with_node(State::Down).view, "s");

    assert_eq!(status.running_tasks, 2, "as in SwarmKit, lost tasks count");
    assert_eq!(status.without_lost().running_tasks, 0);
}

#[test]
fn dead_task_that_waits_for_its_exit_code_is_explained_and_not_counted() {
    let mut cluster = Observed::new();
    let mut task = Task::clone(cluster.view.task(&"a".into()).unwrap());
    task.status.err = "the container has ended, waiting for its exit code".into();
    cluster.write(task.into());

    assert_eq!(service_status::count(&cluster.view, "s").without_lost().running_tasks, 1);
    assert_eq!(summarize(&cluster.view).services[0].running, 1);
    assert!(cluster.explanation().tasks[0].reason.contains("exit code"));
}

#[test]
fn lost_tasks_are_marked_in_listings() {
    let cluster = Observed::with_node(State::Down);
    let request = ListTaskSummariesRequest { limit: 1, ..Default::default() };

    assert!(tasks::list(&cluster.view, &cluster.restarts, &request).tasks[0].is_lost);
}

#[test]
fn lost_tasks_are_explained() {
    let explanation = Observed::with_node(State::Down).explanation();

    assert!(explanation.tasks[0].reason.starts_with("lost: node n is down"), "{explanation:?}");
}

#[test]
fn silent_node_with_tasks_is_explained() {
    let explanation = Observed::with_node(State::Unknown).explanation();

    assert!(explanation.absent_nodes[0].starts_with("node n does not respond"), "{explanation:?}");
}

#[test]
fn only_successors_of_failed_tasks_are_restarts_and_waiting_tasks_are_listed_first() {
    let mut cluster = Observed::new();
    cluster.task("b", 2, TaskState::FAILED);
    cluster.task("c", 2, TaskState::NEW);
    cluster.task("d", 1, TaskState::RUNNING);
    cluster.task("a", 1, TaskState::SHUTDOWN);
    let request = ListTaskSummariesRequest {
        service_id: "s".into(),
        limit: 3,
        with_history: true,
        ..Default::default()
    };
    let listed = tasks::list(&cluster.view, &cluster.restarts, &request);
    let rows = Vec::from_iter(listed.tasks.iter().map(|task| (&*task.id, task.restarts)));
    assert_eq!((rows, listed.total), (vec![("c", 1), ("d", 0), ("b", 1)], 4));
}

#[test]
fn error_is_shown_until_its_slot_runs_again() {
    let mut cluster = Observed::new();
    cluster.task("a", 1, TaskState::FAILED);
    for (state, expected) in [(TaskState::NEW, "exit"), (TaskState::RUNNING, "")] {
        cluster.task("c", 1, state);
        assert_eq!(summarize(&cluster.view).services[0].error, expected);
    }
}
