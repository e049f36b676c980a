//! Finds demotions that leave two managers. Both are needed for a majority, so such a cluster fails more often than
//! one with a single manager.

use std::collections::BTreeSet;

use protocol::wire::{ListNodesRequest, Node, NodeRole};
use swarm_client::Client;

pub(super) const TWO_MANAGERS_WARNING: &str = "two managers remain, and the cluster has no leader \
    if either fails: add a third with `swarmctl node promote NODE`";

/// Whether demoting the named nodes lowers the number of managers to two. Errors are left to the demotion, which
/// makes similar calls.
pub(super) async fn leaves_two_managers(client: &mut Client, names: &[String]) -> bool {
    let Ok(listed) = client.control.list_nodes(ListNodesRequest::default()).await else {
        return false;
    };
    let managers = listed.into_inner().nodes.into_iter().filter(is_meant_to_manage);
    let mut remaining: BTreeSet<_> = managers.map(|node| node.id).collect();
    if remaining.len() <= 2 {
        return false;
    }

    for name in names {
        if let Ok(node) = client.node(name).await {
            remaining.remove(&node.id);
        }
    }
    remaining.len() == 2
}

fn is_meant_to_manage(node: &Node) -> bool {
    node.spec.as_ref().is_some_and(|spec| spec.desired_role() == NodeRole::Manager)
}
