//! A *pin* is the constraint `node.id==ID`. With it, `swarmctl up` keeps a service on the node that it has chosen.
//!
//! Users can write the same constraint. The generated pin follows all of theirs, and the places of its spec name its node.

use crate::{constraint::node_required_by, wire::ServiceSpec};

fn pin_to(node_id: &str) -> String {
    format!("node.id=={node_id}")
}

impl ServiceSpec {
    /// Returns the IDs of the nodes in all constraints that have the form of a pin, in their order.
    pub fn pins(&self) -> impl Iterator<Item = &str> {
        self.constraints().iter().filter_map(|constraint| node_required_by(constraint))
    }

    /// Adds the generated pin after all other constraints.
    pub fn add_pin(&mut self, node_id: &str) {
        self.constraints_mut().push(pin_to(node_id));
        self.record_pin(node_id);
    }

    /// Adds a constraint to one node that counts as the user's own.
    pub fn require_node(&mut self, node_id: &str) {
        self.constraints_mut().push(pin_to(node_id));
    }

    /// Gives the generated pin another node, if there is such a pin.
    pub fn move_pin(&mut self, node_id: &str) {
        if let Some(position) = self.position_of_pin() {
            self.constraints_mut()[position] = pin_to(node_id);
            self.record_pin(node_id);
        }
    }

    /// Removes the generated pin, if there is one.
    pub fn remove_pin(&mut self) {
        if let Some(position) = self.position_of_pin() {
            self.constraints_mut().remove(position);
            self.record_pin("");
        }
    }

    /// Replaces a node in the generated pin and in the constraints of the user, because its machine has another ID now.
    pub fn replace_node(&mut self, old_id: &str, new_id: &str) {
        if self.pinned_node() == Some(old_id) {
            self.record_pin(new_id);
        }

        let placement = self.task.iter_mut().flat_map(|task| &mut task.placement);
        for constraint in placement.flat_map(|placement| &mut placement.constraints) {
            if node_required_by(constraint) == Some(old_id) {
                *constraint = pin_to(new_id);
            }
        }
    }

    fn position_of_pin(&self) -> Option<usize> {
        let node_id = self.pinned_node()?;
        let is_pin = |constraint: &String| node_required_by(constraint) == Some(node_id);

        self.constraints().iter().rposition(is_pin)
    }

    fn record_pin(&mut self, node_id: &str) {
        let places = self.compose.get_or_insert_default().places.get_or_insert_default();
        node_id.clone_into(&mut places.pinned_node_id);
    }

    fn constraints_mut(&mut self) -> &mut Vec<String> {
        &mut self.task.get_or_insert_default().placement.get_or_insert_default().constraints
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

        spec.move_pin("b");

        assert_eq!(spec.constraints(), ["node.id == a", "node.id==b"]);
    }
}
