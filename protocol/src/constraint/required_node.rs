//! Which node the constraints of a spec demand by its ID. The pin and the constraints of a user count alike.

use crate::wire::{ServiceSpec, TaskSpec};

/// Returns the ID of the node that a constraint demands, if it has the form `node.id == ID`.
pub fn node_required_by(constraint: &str) -> Option<&str> {
    let (key, value) = constraint.split_once("==")?;
    (key.trim() == "node.id").then_some(value.trim())
}

impl TaskSpec {
    /// Returns the ID of the only node on which the task can run, if a constraint names it.
    pub fn required_node(&self) -> Option<&str> {
        let constraints = &self.placement.as_ref()?.constraints;
        constraints.iter().rev().find_map(|constraint| node_required_by(constraint))
    }
}

impl ServiceSpec {
    /// See [`TaskSpec::required_node`].
    pub fn required_node(&self) -> Option<&str> {
        self.task.as_ref()?.required_node()
    }

    /// Whether a constraint demands the node with this ID.
    pub fn requires_node(&self, node_id: &str) -> bool {
        self.constraints().iter().any(|constraint| node_required_by(constraint) == Some(node_id))
    }
}
