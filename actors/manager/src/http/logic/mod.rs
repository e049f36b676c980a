//! What the certificate of a host needs next, and when. Times are Unix seconds. All of them are stored, so a new
//! leader keeps them. This file has what these decisions share: times, and
//! which nodes run an HTTP proxy.
//!
//! The *local authority* is the cluster's own signer for hosts, which browsers do not trust.

pub(super) mod account;
pub(super) mod choice;
pub(super) mod plan;
pub(super) mod records;
pub(super) mod wildcards;

use actors_state::store::View;
use protocol::{
    id::NodeId,
    swarm::{HostCertificate, HttpSettings},
    wire::node_status::State,
};

pub(super) const MINUTE: i64 = 60;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

/// The stored time of a renewal or an attempt that does not have to wait.
pub(super) const AT_ONCE: i64 = 0;

/// The value of `ask_at` if the authority suggests no renewal windows.
const NEVER_ASK: i64 = 0;

/// The key under which the local authority is stored.
pub(super) const LOCAL_ISSUER_KEY: &str = "local";

/// Whether an ACME authority has signed the served certificate.
pub(super) fn is_from_acme(stored: &HostCertificate) -> bool {
    choice::is_acme(&stored.issuer)
}

/// Returns the nodes whose HTTP proxies should listen. Every state but DOWN counts, because after an election a healthy
/// node is UNKNOWN until it calls the new leader.
pub fn listening_nodes(view: &View, settings: &HttpSettings) -> Vec<NodeId> {
    view.nodes()
        .filter(|node| node.status.state() != State::Down)
        .filter(|node| node.program().has_extensions() && settings.selects(node))
        .map(|node| node.id.clone())
        .collect()
}
