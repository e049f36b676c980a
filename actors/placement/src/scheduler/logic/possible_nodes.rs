//! The nodes on which a service can ever run, whatever their present state and load.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    objects::{Node, Task},
    wire::ServiceSpec,
};

use super::{
    equivalence_class::EquivalenceClass,
    filter::{first_failure, fits_description},
    node_set::NodeSet,
};
use crate::bindings::{Claim, claim};

/// Returns the nodes that could run the first replica of a service if they were available and empty. The service need
/// not exist yet.
pub fn possible_nodes<'v>(view: &'v View, spec: &ServiceSpec) -> Vec<&'v Arc<Node>> {
    let stored = view.service_named(spec.name());
    let task = Task {
        service_id: stored.map(|service| service.id.clone()).unwrap_or_default(),
        slot: 1,
        spec: Arc::new(spec.task.clone().unwrap_or_default()),
        ..spec.blank_task()
    };

    let kind = EquivalenceClass::of(&task);
    let mut nodes = Vec::from_iter(view.nodes().filter(|node| could_run(&kind, node)));
    if let Claim::Require(home) = claim(view, &task) {
        nodes.retain(|node| node.id.as_str() == home.node_id);
    }
    nodes
}

fn could_run(kind: &EquivalenceClass, node: &Arc<Node>) -> bool {
    // A node that has only just joined has not said what it offers.
    if node.description.is_none() {
        return true;
    }

    let mut alone = NodeSet::default();
    alone.put(node.clone());
    fits_description(kind, node)
        && alone.all().all(|empty| first_failure(kind, empty, None).is_none())
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use protocol::wire::{self, Resources, node_status::State};

    use super::*;

    /// Whether a task with a reservation and a constraint can ever run on the node `n`, which is down and has 4 bytes.
    fn is_possible(memory_bytes: i64, constraint: &str) -> bool {
        let resources = Some(Resources { memory_bytes: 4, ..Default::default() });
        let node = wire::Node {
            id: "n".into(),
            description: Some(wire::NodeDescription { resources, ..Default::default() }),
            status: Some(wire::NodeStatus { state: State::Down.into(), ..Default::default() }),
            ..Default::default()
        };
        let mut tx = Transaction::begin(&View::default());
        tx.create(Node::from(node)).unwrap();

        let mut spec = ServiceSpec::default();
        let task = spec.task.get_or_insert_default();
        task.placement.get_or_insert_default().constraints.push(constraint.into());
        task.resources.get_or_insert_default().reservations =
            Some(Resources { memory_bytes, ..Default::default() });
        !possible_nodes(&tx, &spec).is_empty()
    }

    #[test]
    fn node_that_is_down_is_possible_if_it_meets_the_requirements() {
        assert!(is_possible(4, "node.id == n"));
        assert!(!is_possible(5, "node.id == n"));
        assert!(!is_possible(4, "node.id == other"));
    }
}
