//! Whether Docker is among the managers. As the leader, it would drop or ignore all that SwarmKit does not have.

use actors_state::store::View;
use protocol::objects::Node;

/// Returns a manager, or a node that is being promoted, that runs Docker or SwarmKit.
///
/// A manager without a description does not count, because the first commands for a new cluster
/// can arrive before its manager has reported.
pub fn docker_manager(view: &View) -> Option<&Node> {
    view.nodes().map(|node| &**node).find(|node| node.is_docker_manager())
}
