//! Explains why a node cannot give a task its overlay networks.

use actors_placement::scheduler::{NetworkSide, encrypts_networks, is_engine};
use actors_sessions::overlay::logic::{encryption_obstacle, obstacle};
use actors_state::store::View;
use protocol::{id::NodeId, overlay::SIDE_LABEL};

/// Returns why a node is not on the side of a task, and the remedy.
pub(super) fn lack(view: &View, node: &NodeId, side: &NetworkSide) -> (String, String) {
    let change = format!(
        "a network without the label {SIDE_LABEL} can pass between Docker engines and swarmd nodes \
         once all its tasks have stopped"
    );
    match (side, view.node(node)) {
        (NetworkSide::Encrypted(name), node) => {
            let reason = node.and_then(|node| encryption_obstacle(node).or_else(|| obstacle(node)));
            let text = format!("network {name} is encrypted, and {}", reason.unwrap_or_default());

            let mut remedy = "run swarmd as root, on a kernel with WireGuard".to_owned();
            if encrypts_networks(view) {
                remedy += ", or accept plain traffic with \
                           `swarmctl cluster update --encrypt-networks=false`";
            }
            (text, remedy)
        }
        (NetworkSide::Split(engines, swarmd), _) => (
            format!("network {engines} belongs to Docker engines, and {swarmd} to swarmd nodes"),
            format!("create both with the same value of the label {SIDE_LABEL}"),
        ),
        (NetworkSide::Engines(Some(name)), _) => {
            (format!("network {name} belongs to the Docker engines that are nodes"), change)
        }
        (NetworkSide::Engines(None), _) => (
            "the Docker engines that are nodes get the networks and ports of the service"
                .to_owned(),
            format!("give the service a network with the label {SIDE_LABEL}=swarmd"),
        ),
        (NetworkSide::Swarmd(_) | NetworkSide::Any, Some(node)) if !is_engine(node) => (
            format!("it cannot route containers: {}", obstacle(node).unwrap_or_default()),
            "correct that on the node".to_owned(),
        ),
        (NetworkSide::Swarmd(Some(name)), _) => {
            (format!("network {name} belongs to swarmd nodes"), change)
        }
        (NetworkSide::Swarmd(None) | NetworkSide::Any, _) => (
            "swarmd nodes get the networks and ports of the service".to_owned(),
            format!("give the service a network with the label {SIDE_LABEL}=engines"),
        ),
    }
}
