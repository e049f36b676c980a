//! Which nodes can run a task, which one does, and the reason that the task shows if none can.

mod actor;
mod barrier;
mod closest_node;
mod conditions;
mod filters;
mod following;
mod generic;
mod large_stores;
mod local_data;
mod placement;
mod preassigned;
mod rebalance;
mod released;
mod retired;
mod rows;
mod sides;
mod spread;
mod strategy;
mod volumes;

use std::{sync::Arc, time::Instant};

use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Node, Object, Task, TaskState, TaskStatus},
    release::Release,
    wire::{self, node_spec::Availability, node_status::State},
};

use super::{SchedulerState, SchedulingDecision, SchedulingOutcome, explain, logic::decision};

const NOW: Timestamp = Timestamp { seconds: 5, nanos: 0 };
const GIB: i64 = 1 << 30;

/// A ready node with two CPUs and four gibibytes of memory, changed by the test.
fn node(id: &str, change: impl FnOnce(&mut wire::Node)) -> Node {
    let plugin =
        wire::PluginDescription { r#type: "Runtime".to_owned(), name: "process".to_owned() };
    let mut node = wire::Node {
        id: id.to_owned(),
        spec: Some(wire::NodeSpec::default()),
        description: Some(wire::NodeDescription {
            hostname: format!("host-{id}"),
            platform: Some(wire::Platform {
                architecture: "x86_64".to_owned(),
                os: "linux".to_owned(),
            }),
            resources: Some(wire::Resources {
                nano_cpus: 2_000_000_000,
                memory_bytes: 4 * GIB,
                ..Default::default()
            }),
            engine: Some(wire::EngineDescription { plugins: vec![plugin], ..Default::default() }),
            csi_info: vec![wire::NodeCsiInfo { plugin_name: "disks".into(), ..Default::default() }],
            ..Default::default()
        }),
        status: Some(wire::NodeStatus { state: State::Ready.into(), ..Default::default() }),
        ..Default::default()
    };
    change(&mut node);

    // The test may have replaced the engine, and with it the labels.
    if let Some(description) = &mut node.description
        && description.engine.is_some()
        && description.release() == Release::default()
    {
        description.set_own_version();
    }
    node.into()
}

fn plain(id: &str) -> Node {
    node(id, |_| {})
}

fn drained(node: &mut wire::Node) {
    let spec = node.spec.as_mut().expect("a spec");
    spec.availability = Availability::Drain.into();
}

/// A pending task of service `s`.
fn task(id: &str) -> Task {
    let container = wire::ContainerSpec { image: "host".to_owned(), ..Default::default() };
    let runtime = Some(wire::task_spec::Runtime::Container(container));
    Task {
        id: id.into(),
        service_id: "s".into(),
        spec_version: Some(1),
        slot: 1,
        desired_state: TaskState::RUNNING,
        spec: Arc::new(wire::TaskSpec { runtime, ..Default::default() }),
        status: TaskStatus { state: TaskState::PENDING, ..TaskStatus::default() },
        ..Task::default()
    }
}

/// A pending task of service `s` whose spec is changed by the test.
fn asking(id: &str, change: impl FnOnce(&mut wire::TaskSpec)) -> Task {
    let mut task = task(id);
    change(Arc::make_mut(&mut task.spec));
    task
}

fn reserving(id: &str, nano_cpus: i64, memory_bytes: i64) -> Task {
    asking(id, |spec| {
        let reservations = wire::Resources { nano_cpus, memory_bytes, ..Default::default() };
        spec.resources = Some(wire::ResourceRequirements {
            reservations: Some(reservations),
            ..Default::default()
        });
    })
}

fn publishing(id: &str, port: u32) -> Task {
    let port = wire::PortConfig {
        published_port: port,
        publish_mode: wire::port_config::PublishMode::Host.into(),
        ..Default::default()
    };
    let endpoint = wire::Endpoint { ports: vec![port], ..Default::default() };
    Task { endpoint: Some(Arc::new(endpoint)), ..task(id) }
}

fn running(task: Task, node: &str) -> Task {
    let status = TaskStatus { state: TaskState::RUNNING, ..TaskStatus::default() };
    Task { node_id: node.into(), status, ..task }
}

/// A store with these objects and with service `s`, to which the tasks belong.
fn with(objects: impl IntoIterator<Item = Object>) -> View {
    let mut transaction = Transaction::begin(&View::default());
    let service = wire::Service {
        id: "s".to_owned(),
        spec_version: Some(wire::Version { index: 1 }),
        ..Default::default()
    };
    transaction.create(protocol::objects::Service::from(service)).unwrap();
    objects.into_iter().for_each(|object| transaction.create(object).unwrap());
    transaction.seal(1, NOW).view
}

fn begun() -> Instant {
    tokio::time::Instant::now().into_std()
}

fn board(view: View) -> SchedulerState {
    let mut board = SchedulerState::default();
    board.resync(view);
    board
}

/// Runs passes until the scheduler is idle.
fn decide_all(board: &mut SchedulerState) -> Vec<SchedulingDecision> {
    let mut decisions = Vec::new();
    while !board.is_idle() {
        decisions.extend(board.decide(begun(), 1000, 1000));
        board.take_unused(100);
    }
    decisions
}

/// The decision as text: `task@node`, `task stopped`, or the reason that the task shows.
fn text(decision: &SchedulingDecision) -> String {
    match &decision.outcome {
        SchedulingOutcome::Assigned { node, .. } => format!("{}@{node}", decision.task.id),
        SchedulingOutcome::Pending { reason } => reason.to_string(),
        SchedulingOutcome::Shutdown => format!("{} stopped", decision.task.id),
    }
}

/// The decisions about the pending tasks of a store with these objects.
fn outcome(objects: impl IntoIterator<Item = Object>) -> Vec<String> {
    decide_all(&mut board(with(objects))).iter().map(text).collect()
}

fn fits(node: Node, task: &Task) -> bool {
    outcome([node.into(), task.clone().into()])[0].contains('@')
}

/// The store after a transaction. Its changes are applied to the scheduler's state.
fn commit(board: &mut SchedulerState, view: &View, write: impl FnOnce(&mut Transaction)) -> View {
    let mut transaction = Transaction::begin(view);
    write(&mut transaction);
    let sealed = transaction.seal(view.index() + 1, NOW);
    board.apply_changes(sealed.view.clone(), &sealed.changes, begun());
    board.verify();
    sealed.view
}

/// Writes decisions as the actor does, and applies the committed changes to the state.
fn carry_out(board: &mut SchedulerState, view: &View, decisions: Vec<SchedulingDecision>) -> View {
    commit(board, view, |tx| assert!(write(tx, decisions).is_empty()))
}

/// Writes decisions as the actor does, and returns those that are no longer valid.
fn write(tx: &mut Transaction, decisions: Vec<SchedulingDecision>) -> Vec<SchedulingDecision> {
    let results = decision::results(&decisions, NOW);
    let failed = decision::write(tx, &View::clone(tx), &decisions, results).unwrap();
    failed.into_iter().map(|position| decisions[position].clone()).collect()
}
