//! Whether a task could take the place of another one. Updates ask this when no node has room for both. Also checks
//! whether one given node can run some tasks, which matters for tasks that must be where their local volumes are.

use std::sync::Arc;

use actors_state::store::View;
use protocol::objects::{Node, Task};

use super::{
    equivalence_class::EquivalenceClass,
    filter::{Filter, first_failure, first_static_failure, is_engine},
    node_set::{NodeSet, TaskUsage, counts},
    side::{NetworkSide, can_route},
};
use crate::bindings::claim;

/// Whether the node of `old` could run `task` if `old` were gone. Reads the tasks of that node.
pub fn fits_in_place_of(view: &View, task: &Task, old: &Task) -> bool {
    let Some(node) = view.node(&old.node_id) else { return false };
    if first_failure_on(view, node, &[task], |other| other.id == old.id).is_some() {
        return false;
    }

    // The cluster volumes of `old` are free once `old` is gone. Any other cluster volume counts
    // as taken, because this check does not look up which tasks use it.
    let kind = EquivalenceClass::of(task);
    let is_freed = |source: &str| old.volumes.iter().any(|volume| volume.source == source);
    let gets_cluster_volumes = kind.requirements.mounts.iter().all(|mount| is_freed(&mount.source));

    gets_cluster_volumes && claim(view, task).admits(&node.id)
}

/// Returns the first filter that keeps a node from running all of `tasks` together. The node's
/// present tasks count, except those for which `is_gone` is true. Cluster volumes are not
/// checked.
pub(crate) fn first_failure_on(
    view: &View,
    node: &Arc<Node>,
    tasks: &[&Task],
    is_gone: impl Fn(&Task) -> bool,
) -> Option<Filter> {
    let mut nodes = NodeSet::default();
    nodes.put(node.clone());
    for other in view.tasks_on_node(&node.id).filter(|other| counts(other) && !is_gone(other)) {
        nodes.add(&node.id, &TaskUsage::of(other));
    }

    for task in tasks {
        let kind = EquivalenceClass::of(task);
        let side = side_on(view, node, &nodes, &kind);
        let static_failure = first_static_failure(&kind, node, &side);
        let failure = nodes.all().find_map(|place| first_failure(&kind, place, static_failure));
        if failure.is_some() {
            return failure;
        }

        // The next task has to fit beside this one.
        nodes.add(&node.id, &TaskUsage::for_class(&kind, &[]));
    }
    None
}

/// Returns the side (engines or `swarmd` nodes) that may run a class, for the check of one node.
/// The set `alone` contains only that node, so the engines of the cluster are looked up in `view`.
fn side_on(view: &View, node: &Node, alone: &NodeSet, kind: &EquivalenceClass) -> NetworkSide {
    // In a cluster with engines, tasks with overlay networks go to the engines. A `swarmd` node
    // that can route is the exception: its task may be older than the first engine, and has then
    // kept the networks on the side of `swarmd`.
    let has_engines = !kind.side_keys.is_empty() && view.nodes().any(|other| is_engine(other));
    if has_engines && !can_route(node) {
        NetworkSide::Engines(None)
    } else {
        alone.side(kind, view)
    }
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;
    use protocol::{
        objects::{TaskState, TaskStatus},
        wire::{
            self, Endpoint, Placement, PortConfig, ResourceRequirements, Resources, TaskSpec,
            node_spec::Availability, node_status::State, port_config::PublishMode,
        },
    };

    use super::*;
    use actors_state::store::Transaction;

    fn node(nano_cpus: i64) -> Node {
        let resources = Some(Resources { nano_cpus, ..Default::default() });
        let description = wire::NodeDescription { resources, ..Default::default() };
        let status = wire::NodeStatus { state: State::Ready.into(), ..Default::default() };
        let availability = Availability::Active.into();
        let spec = wire::NodeSpec { availability, ..Default::default() };
        wire::Node {
            id: "n".to_owned(),
            description: Some(description),
            status: Some(status),
            spec: Some(spec),
            ..Default::default()
        }
        .into()
    }

    /// A running task on the node.
    fn task(id: &str, nano_cpus: i64, port: u32, max_replicas: u64) -> Task {
        let reservations = Some(Resources { nano_cpus, ..Default::default() });
        let spec = TaskSpec {
            resources: Some(ResourceRequirements { reservations, ..Default::default() }),
            placement: Some(Placement { max_replicas, ..Default::default() }),
            ..Default::default()
        };
        let publish_mode = PublishMode::Host.into();
        let port = PortConfig { published_port: port, publish_mode, ..Default::default() };
        Task {
            id: id.into(),
            service_id: "s".into(),
            node_id: "n".into(),
            desired_state: TaskState::RUNNING,
            spec: Arc::new(spec),
            endpoint: Some(Arc::new(Endpoint { ports: vec![port], ..Default::default() })),
            status: TaskStatus { state: TaskState::RUNNING, ..Default::default() },
            ..Default::default()
        }
    }

    /// Whether a task fits if `old` is gone and another task stays on the node, which has 4 CPUs.
    fn fits(new: Task, other: Task) -> bool {
        let old = task("old", 2, 80, 1);
        let mut tx = Transaction::begin(&View::default());
        tx.create(node(4)).unwrap();
        tx.create(old.clone()).unwrap();
        tx.create(other).unwrap();
        let view = tx.seal(1, Timestamp::default()).view;
        fits_in_place_of(&view, &new, &old)
    }

    #[test]
    fn what_the_old_task_uses_is_free_and_the_rest_is_not() {
        let elsewhere = |task: Task| Task { service_id: "other".into(), ..task };
        assert!(fits(task("new", 2, 80, 1), elsewhere(task("x", 2, 81, 0))));
        assert!(!fits(task("new", 3, 80, 1), elsewhere(task("x", 2, 81, 0))), "CPUs");
        assert!(!fits(task("new", 2, 80, 1), elsewhere(task("x", 2, 80, 0))), "host port");
        assert!(!fits(task("new", 2, 80, 1), task("x", 2, 81, 0)), "replicas per node");
    }

    #[test]
    fn container_that_gets_a_port_in_ingress_mode_may_have_to_move() {
        let (old, mut new) = (task("old", 0, 81, 0), task("new", 0, 80, 0));
        let container = wire::ContainerSpec { image: "redis".to_owned(), ..Default::default() };
        Arc::make_mut(&mut new.spec).runtime = Some(wire::task_spec::Runtime::Container(container));
        let port = PortConfig { published_port: 80, ..Default::default() };
        new.endpoint = Some(Arc::new(Endpoint { ports: vec![port], ..Default::default() }));
        let mut tx = Transaction::begin(&View::default());
        tx.create(node(4)).unwrap();
        tx.create(old.clone()).unwrap();
        let view = tx.seal(1, Timestamp::default()).view;
        assert!(fits_in_place_of(&view, &new, &old), "no node is an engine");
        let engine = Some(wire::EngineDescription::default());
        let description = Some(wire::NodeDescription { engine, ..Default::default() });
        let engine = wire::Node { id: "e".to_owned(), description, ..Default::default() };
        let mut tx = Transaction::begin(&view);
        tx.create(Node::from(engine)).unwrap();
        let view = tx.seal(2, Timestamp::default()).view;
        assert!(!fits_in_place_of(&view, &new, &old), "only the engine may run it");
        let old = Task { spec: new.spec.clone(), endpoint: new.endpoint.clone(), ..old };
        assert!(!fits_in_place_of(&view, &new, &old), "it is older than the engine");
    }
}
