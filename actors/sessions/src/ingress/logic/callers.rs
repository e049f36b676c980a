//! The addresses from which the nodes of a cluster call relays.

use std::net::IpAddr;

use actors_agent::published_ports::callers::RelayCallers;
use actors_placement::scheduler::is_engine;
use actors_state::store::View;
use protocol::{objects::Node, wire::node_status::State};

/// How many addresses of one node count. Agents report fewer.
const ADDRESSES_MAX: usize = 128;

/// What the callers depend on: the address that the leader sees, those that the node reports, and whether it is
/// a running daemon that reports none. Docker engines call no relay.
pub(super) fn sources(node: &Node) -> Option<(&str, &[String], bool)> {
    let reported = &node.description.as_ref().filter(|_| !is_engine(node))?.addresses;
    Some((&node.status.addr, reported, reported.is_empty() && node.status.state() != State::Down))
}

/// Returns the callers. A node that is down counts: it may only have lost its manager.
pub(super) fn callers_of(view: &View) -> RelayCallers {
    let mut callers = RelayCallers::default();
    for (seen, reported, is_unknown) in view.nodes().filter_map(|node| sources(node)) {
        let texts = reported.iter().take(ADDRESSES_MAX).map(String::as_str).chain([seen]);
        let addresses = texts.filter_map(|text| text.parse::<IpAddr>().ok());
        callers.addresses.extend(addresses.map(|ip| ip.to_canonical()));
        callers.is_open |= is_unknown;
    }
    callers
}
