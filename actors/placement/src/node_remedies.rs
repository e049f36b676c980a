//! How a remedy names a node, and how it removes one.

use actors_state::store::View;
use protocol::{
    remedy::{self, RemedyCommand},
    wire::NodeRole,
};

/// Returns how a command names a node: by its ID if another node has the same hostname, as after a second join, or if the name
/// would be taken for a flag.
pub fn node_argument<'a>(view: &'a View, id: &'a str) -> &'a str {
    let name = view.node_name(id);
    let is_ambiguous = view.nodes().any(|node| node.hostname() == name && node.id.as_str() != id);

    if is_ambiguous || name.starts_with('-') { id } else { name }
}

/// Returns the commands that remove a node, unless a singleton may still run on it.
pub fn removal(view: &View, id: &str) -> String {
    after_demotion(view, id, &remedy::remove_node(node_argument(view, id)))
}

/// Returns the commands that remove a node in any case.
pub fn forced_removal(view: &View, id: &str) -> String {
    after_demotion(view, id, &remedy::remove_node_by_force(node_argument(view, id)))
}

/// A manager cannot be removed before it is demoted, even by force.
fn after_demotion(view: &View, id: &str, removal: &RemedyCommand) -> String {
    let node = view.node(&id.into());
    if node.is_none_or(|node| node.spec.desired_role() != NodeRole::Manager) {
        return removal.to_string();
    }

    format!("{} and {removal}", remedy::demote_node(node_argument(view, id)))
}
