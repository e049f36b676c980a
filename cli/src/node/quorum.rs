//! Warns of demotions that leave two managers. Both are needed for a majority, so such a cluster fails more often than
//! one with a single manager.

use std::collections::BTreeSet;

use protocol::wire::{ListNodesRequest, Node, NodeRole};
use swarm_client::Client;

use crate::text;

/// The IDs of the managers before a command. They are read first, because a demoted manager closes the connection.
pub(super) struct Managers(BTreeSet<String>);

impl Managers {
    /// Returns `None` after an error: a missing warning is no reason to refuse a demotion.
    pub(super) async fn read(client: &mut Client) -> Option<Self> {
        let listed = client.control.list_nodes(ListNodesRequest::default()).await.ok()?;
        let managers = listed.into_inner().nodes.into_iter().filter(is_meant_to_manage);

        Some(Self(managers.map(|node| node.id).collect()))
    }

    pub(super) fn warn_if_two_remain(&self, demoted_ids: &BTreeSet<String>) {
        let remaining = self.0.difference(demoted_ids).count();

        if remaining == 2 && self.0.len() > 2 {
            text::warn_line(
                "two managers remain, and the cluster has no leader if either fails: add a third \
                 with `swarmctl node promote NODE`",
            );
        }
    }
}

fn is_meant_to_manage(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.desired_role() == NodeRole::Manager)
}
