//! A *pin* is the constraint `node.id==ID`. With it, `swarmctl up` keeps a service on the node that it has chosen.
//!
//! Users can write the same constraint, so only the project's record of places proves that a pin is generated. The
//! generated pin follows all constraints of the user.

use std::collections::BTreeMap;

use crate::{
    swarm::StackPlaces,
    wire::{ServiceSpec, TaskSpec},
};

fn pin_to(node_id: &str) -> String {
    format!("node.id=={node_id}")
}

/// Returns the ID of the node that a constraint demands, if the constraint is a pin.
fn node_of(constraint: &str) -> Option<&str> {
    let (key, value) = constraint.split_once("==")?;
    (key.trim() == "node.id").then_some(value.trim())
}

impl TaskSpec {
    /// Returns the IDs of the nodes in the pins of the spec, in their order.
    pub fn pins(&self) -> impl Iterator<Item = &str> {
        let constraints = self.placement.iter().flat_map(|placement| &placement.constraints);
        constraints.filter_map(|constraint| node_of(constraint))
    }
}

impl ServiceSpec {
    /// See [`TaskSpec::pins`].
    pub fn pins(&self) -> impl Iterator<Item = &str> {
        self.task.iter().flat_map(TaskSpec::pins)
    }

    /// Adds a pin after all other constraints.
    pub fn add_pin(&mut self, node_id: &str) {
        let placement = self.task.get_or_insert_default().placement.get_or_insert_default();
        placement.constraints.push(pin_to(node_id));
    }

    /// Changes the last pin to the node `from`, and leaves any earlier one to its user. Returns whether there was one.
    pub fn change_last_pin(&mut self, from: &str, to: &str) -> bool {
        let Some(position) = self.position_of_last_pin(from) else { return false };

        self.constraints_mut()[position] = pin_to(to);
        true
    }

    /// Removes the last pin to a node, if there is one.
    pub fn remove_last_pin(&mut self, node_id: &str) {
        if let Some(position) = self.position_of_last_pin(node_id) {
            self.constraints_mut().remove(position);
        }
    }

    fn position_of_last_pin(&self, node_id: &str) -> Option<usize> {
        self.constraints().iter().rposition(|constraint| node_of(constraint) == Some(node_id))
    }

    fn constraints_mut(&mut self) -> &mut Vec<String> {
        &mut self.task.get_or_insert_default().placement.get_or_insert_default().constraints
    }
}

impl StackPlaces {
    /// Whether `swarmctl up` has pinned a service to a node, in the present revision or in an earlier one.
    pub fn has_generated_pin(&self, service: &str, node_id: &str) -> bool {
        let names_node = |nodes: &BTreeMap<String, String>| {
            nodes.get(service).is_some_and(|recorded| recorded == node_id)
        };
        names_node(&self.services) || names_node(&self.former_nodes)
    }

    /// Returns these places as the successor of the `stored` ones, with the nodes that services have left.
    #[must_use]
    pub fn succeeding(mut self, stored: &Self) -> Self {
        self.former_nodes.clear();

        for (service, node_id) in &self.services {
            let left_now =
                stored.services.get(service).filter(|old| !old.is_empty() && *old != node_id);
            if let Some(former) = left_now.or(stored.former_nodes.get(service)) {
                self.former_nodes.insert(service.clone(), former.clone());
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn change_leaves_the_constraint_of_the_user() {
        let mut spec = ServiceSpec::default();
        spec.constraints_mut().push("node.id == a".to_owned());
        spec.add_pin("a");

        assert!(spec.change_last_pin("a", "b"));

        assert_eq!(spec.constraints(), ["node.id == a", "node.id==b"]);
    }
}
