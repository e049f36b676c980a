//! Finds the node that `node replace` is about.
//!
//! The demotion and the removal erase what a repeated command has to know. So a label of the cluster keeps that, from the first
//! change of the old node until the end of the command.

use std::collections::BTreeMap;

use protocol::wire::Node;
use serde::{Deserialize, Serialize};
use swarm_client::{Client, Error, object::node::name};

use crate::servers::formation::{self, is_meant_to_manage, is_ready};

/// The ID of the old node follows.
const RECORD_LABEL: &str = "swarm.cluster.replacing.";

/// What the label of the cluster says about the old node.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(super) struct OldNode {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) address: String,
    pub(super) was_manager: bool,
}

impl OldNode {
    fn of(node: &Node) -> Self {
        Self {
            id: node.id.clone(),
            name: name(node).to_owned(),
            address: node.status.clone().unwrap_or_default().addr,
            was_manager: is_meant_to_manage(node),
        }
    }

    pub(super) fn label_key(&self) -> String {
        format!("{RECORD_LABEL}{}", self.id)
    }
}

pub(super) async fn find_old_node(
    client: &mut Client,
    nodes: &[Node],
    named: &str,
) -> Result<OldNode, Error> {
    let labels = formation::read_labels(client).await?;
    let records = read_records(&labels);

    match select_old_node(nodes, &records, named) {
        Some(old) => Ok(old),
        None => Ok(OldNode::of(&client.node(named).await?)),
    }
}

fn read_records(labels: &BTreeMap<String, String>) -> Vec<OldNode> {
    let ours = labels.iter().filter(|(key, _)| key.starts_with(RECORD_LABEL));

    ours.filter_map(|(_, value)| serde_json::from_str(value).ok()).collect()
}

/// Returns the only silent node with a name, or else the one that an unfinished command has removed. Its successor may have
/// the same name.
fn select_old_node(nodes: &[Node], records: &[OldNode], named: &str) -> Option<OldNode> {
    let is_named = |old: &OldNode| old.id == named || old.name == named;
    let silent = nodes.iter().filter(|node| !is_ready(node)).map(OldNode::of);

    match &Vec::from_iter(silent.filter(is_named))[..] {
        [only] => Some(records.iter().find(|old| old.id == only.id).unwrap_or(only).clone()),
        [] => {
            let mut removed = records.iter().filter(|old| nodes.iter().all(|one| one.id != old.id));
            removed.find(|old| is_named(old)).cloned()
        }
        [..] => None,
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::{NodeDescription, NodeStatus, node_status::State};

    use super::*;

    fn node(id: &str, hostname: &str, state: State) -> Node {
        Node {
            id: id.into(),
            description: Some(NodeDescription { hostname: hostname.into(), ..Default::default() }),
            status: Some(NodeStatus { state: state.into(), ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn name_means_the_old_node_and_not_its_namesake_at_each_step() {
        let both = [node("new", "b", State::Ready), node("old", "b", State::Down)];
        let records = [OldNode { was_manager: true, ..OldNode::of(&both[1]) }];

        assert_eq!(select_old_node(&both, &[], "b"), Some(OldNode::of(&both[1])));
        assert_eq!(select_old_node(&both, &records, "b").as_ref(), records.first());
        assert_eq!(select_old_node(&both[..1], &records, "b").as_ref(), records.first());
        assert_eq!(select_old_node(&both[..1], &[], "b"), None);
    }

    #[test]
    fn two_silent_namesakes_are_not_told_apart() {
        let nodes = [node("one", "b", State::Down), node("other", "b", State::Down)];

        assert_eq!(select_old_node(&nodes, &[], "b"), None);
        assert!(select_old_node(&nodes, &[], "other").is_some());
    }

    #[test]
    fn damaged_record_is_ignored() {
        for value in ["", "{", "[1]", r#"{"id": 1}"#] {
            let labels = BTreeMap::from([(format!("{RECORD_LABEL}old"), value.to_owned())]);

            assert_eq!(read_records(&labels), []);
        }
    }
}
