//! Tests of the decisions about bindings. The simulation covers the calls to nodes and the
//! transfers.
//!
//! A *user* of a volume is a slot (such as `db.1`) or a job that mounts the volume. A volume can have a *copy* on
//! several nodes; new users go to the *main* copy, which the binding `MAIN` names.

mod backup;
mod binder;
mod consequences;
mod drain;
mod dropped;
mod group;
mod group_members;
mod handover;
mod image_volumes;
mod last_uses;
mod listing;
mod moves;
mod originals;
mod pause;
mod places;
mod plain_services;
mod project_paths;
mod requests;

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::bindings::{MAIN, binding, key, record};
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Node, Service, Task, TaskState},
    swarm::{LocalVolume, VolumeBinding, VolumeRecord},
    wire::{self, mount, node_status::State, service_spec::Mode, task_spec::Runtime},
};

const NOW: Timestamp = Timestamp { seconds: 0, nanos: 0 };

/// The volume that the service `db` mounts.
const DATA: &str = "data";

/// Returns a store with the ready nodes `a` and `b`, the node `down`, and the service `db`.
fn cluster() -> Transaction {
    let mut tx = Transaction::begin(&View::default());
    for (id, state) in [("a", State::Ready), ("b", State::Ready), ("down", State::Down)] {
        let status = Some(wire::NodeStatus { state: state.into(), ..Default::default() });
        tx.create(Node::from(wire::Node { id: id.into(), status, ..Default::default() })).unwrap();
    }

    add_service(&mut tx, "db", &[DATA]);
    tx
}

/// Returns a store in which the volume [`DATA`] has been used on `node`: it has a record, and both its main copy
/// and the slot `db.1` are bound there.
fn cluster_bound_to(node: &str) -> Transaction {
    let mut tx = cluster();
    tx.put_state(DATA, &VolumeRecord::default()).unwrap();
    bind(&mut tx, DATA, MAIN, node);
    bind(&mut tx, DATA, "db.1", node);
    tx
}

/// Returns a [`cluster`] in which `db.1` has moved to the node `b`, and left its data on `a`.
fn cluster_with_data_left_behind() -> Transaction {
    let mut tx = cluster_bound_to("b");
    let left_node_ids = vec!["a".to_owned()];
    let moved = VolumeBinding { node_id: "b".into(), left_node_ids, ..Default::default() };
    tx.put_state(&key(DATA, "db.1"), &moved).unwrap();
    tx
}

/// Returns a restored store in which [`DATA`] is bound to `a`, and these nodes have not reported their copies.
fn restored_cluster(silent: &[&str]) -> Transaction {
    let mut tx = cluster_bound_to("a");
    let silent_node_ids = silent.iter().map(|&node| node.to_owned()).collect();
    let restored = VolumeRecord { is_restored: true, silent_node_ids, ..Default::default() };
    tx.put_state(DATA, &restored).unwrap();
    tx
}

/// Adds a service with one container that mounts these volumes. Its name is also its ID.
fn add_service(tx: &mut Transaction, name: &str, volumes: &[&str]) {
    let mounts = volumes.iter().map(|&volume| wire::Mount {
        r#type: mount::Type::Volume.into(),
        source: volume.into(),
        ..Default::default()
    });
    let container = wire::ContainerSpec {
        image: "postgres".into(),
        mounts: mounts.collect(),
        ..Default::default()
    };
    let runtime = Some(Runtime::Container(container));

    let spec = Some(wire::ServiceSpec {
        annotations: Some(wire::Annotations { name: name.into(), ..Default::default() }),
        task: Some(wire::TaskSpec { runtime, ..Default::default() }),
        mode: Some(Mode::Replicated(wire::ReplicatedService { replicas: 1 })),
        ..Default::default()
    });
    tx.create(Service::from(wire::Service { id: name.into(), spec, ..Default::default() }))
        .unwrap();
}

/// Updates the spec of `db`, and keeps the old one as its previous spec.
fn update_db(tx: &mut Transaction, change: impl FnOnce(&mut wire::ServiceSpec)) {
    let mut db = Service::clone(tx.service_named("db").unwrap());
    db.previous_spec = Some(db.spec.clone());
    change(std::sync::Arc::make_mut(&mut db.spec));
    tx.update(db).unwrap();
}

/// Returns a task of `db.1` that runs on a node. Its ID is `task-on-NODE`.
fn running_task(view: &View, node: &str) -> Task {
    let db = view.service_named("db").unwrap();
    let mut task = Task {
        id: format!("task-on-{node}").as_str().into(),
        service_id: db.id.clone(),
        slot: 1,
        node_id: node.into(),
        spec: db.spec.task.clone().unwrap().into(),
        desired_state: TaskState::RUNNING,
        // Any time but 0 shows that the task has run.
        running_since: 1,
        ..Default::default()
    };
    task.status.state = TaskState::RUNNING;
    task
}

/// Returns a task of `db.1` that has run on a node, and was shut down.
fn ended_task(view: &View, node: &str) -> Task {
    let mut task = running_task(view, node);
    task.desired_state = TaskState::SHUTDOWN;
    task.status.state = TaskState::SHUTDOWN;
    task
}

fn has_wanted_task(view: &View, node: &str) -> bool {
    view.tasks_on_node(&node.into()).any(|task| is_wanted(task))
}

fn bind(tx: &mut Transaction, volume: &str, user: &str, node: &str) {
    let binding = VolumeBinding { node_id: node.into(), ..Default::default() };
    tx.put_state(&key(volume, user), &binding).unwrap();
}

/// Returns the node to which a user of [`DATA`] is bound.
fn bound_node(view: &View, user: &str) -> Option<String> {
    binding(view, DATA, user).map(|binding| binding.node_id)
}

/// Lets the transfer with this ID hold [`DATA`].
fn hold(tx: &mut Transaction, id: &str) {
    tx.put_state(DATA, &VolumeRecord { hold_id: id.into(), ..record(tx, DATA) }).unwrap();
}

/// Returns a copy of [`DATA`] as a node lists it.
fn copy_on(node: &str) -> LocalVolume {
    LocalVolume { name: DATA.into(), node_id: node.into(), ..Default::default() }
}
