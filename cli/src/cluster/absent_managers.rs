//! Warns a new manager of the members that count for the quorum, but do not answer, and of being the second manager.
//!
//! A manager that leaves by force stays a member. If its machine joins again, the cluster has one
//! more voter than machines.

use std::time::Duration;

use protocol::{
    finding::FindingCode,
    remedy,
    wire::{Node, raft_member_status::Reachability},
};
use swarm_client::{Client, object::node::name};
use tokio::time::timeout;

use crate::{node::quorum::SECOND_MANAGER, text};

/// How long a join, which has already succeeded, waits for the list of nodes.
const LISTING_TIMEOUT: Duration = Duration::from_secs(20);

/// Prints a warning for each absent manager. `own_id` is the node that has just joined.
pub(super) async fn warn(client: &mut Client, own_id: &str) {
    let list = async |client: &mut Client| {
        // The connection dates from before the node had a cluster.
        client.reopen().await?;
        client.all_nodes().await
    };

    match timeout(LISTING_TIMEOUT, client.until_answered(list)).await {
        Ok(Ok(nodes)) => text::findings::print_all(
            &FindingCode::QuorumAtRisk.for_each_of(&warnings(&nodes, own_id)),
        ),
        Ok(Err(_)) | Err(_) => {
            let message = "cannot tell whether all managers answer: check `swarmctl node ls`";
            text::findings::print(&[FindingCode::CheckIncomplete.general(message)]);
        }
    }
}

fn warnings(nodes: &[Node], own_id: &str) -> Vec<String> {
    let managers = nodes.iter().filter_map(|node| Some((node, node.manager_status.as_ref()?)));
    let own = managers.clone().find(|(node, _)| node.id == own_id);
    let others: Vec<_> = managers.filter(|(node, _)| node.id != own_id).collect();
    let voters = others.len() + 1;
    let quorum = voters / 2 + 1;

    let mut warnings = Vec::new();
    if voters == 2 {
        warnings.push(SECOND_MANAGER.to_owned());
    }
    for (node, status) in others {
        let absence = if own.is_some_and(|(_, own_status)| own_status.addr == status.addr) {
            "had the address of this node"
        } else if status.reachability() == Reachability::Unreachable {
            "is unreachable"
        } else {
            continue;
        };

        let id = &node.id;
        warnings.push(format!(
            "manager {} ({id}) {absence}, but still counts: the quorum is {quorum} of {voters} \
             voters. If it has left for good, run {demote} and {remove}",
            name(node),
            demote = remedy::demote_node(id),
            remove = remedy::remove_node_by_force(id)
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use protocol::wire::ManagerStatus;

    use super::*;

    fn manager(id: &str, address: &str, reachability: Reachability) -> Node {
        let status = ManagerStatus {
            addr: address.to_owned(),
            reachability: reachability.into(),
            ..ManagerStatus::default()
        };
        Node { id: id.to_owned(), manager_status: Some(status), ..Node::default() }
    }

    #[test]
    fn join_names_the_managers_that_are_replaced_or_unreachable() {
        let nodes = [
            manager("healthy", "a:1", Reachability::Reachable),
            manager("silent", "b:1", Reachability::Unreachable),
            manager("former", "c:1", Reachability::Reachable),
            manager("own", "c:1", Reachability::Unreachable),
        ];

        let found = warnings(&nodes, "own");

        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].contains("(silent) is unreachable"), "{found:?}");
        assert!(found[1].contains("3 of 4") && found[1].contains("demote former"), "{found:?}");
    }

    #[test]
    fn second_manager_is_warned_and_the_third_is_not() {
        let nodes = ["own", "a", "b"].map(|id| manager(id, id, Reachability::Reachable));

        assert_eq!(warnings(&nodes[..2], "own"), [SECOND_MANAGER]);
        assert!(warnings(&nodes, "own").is_empty());
    }
}
