//! Finds the client of a request that may have passed other proxies.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;

use super::headers::{FORWARDED_FOR, tokens};

/// Returns the address of the client, or `None` if a trusted proxy has named something else.
///
/// Each proxy appends its own peer to `X-Forwarded-For`. So the entries are true from the end up to the first address
/// that is no trusted proxy, and a client can forge only the earlier ones.
pub(crate) fn real_client(
    peer: IpAddr,
    headers: &HeaderMap,
    trusts: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    if !trusts(peer) {
        return Some(peer);
    }

    let mut earlier_hops = Vec::from_iter(tokens(headers, FORWARDED_FOR));
    let mut client = peer;
    while trusts(client)
        && let Some(hop) = earlier_hops.pop()
    {
        client = parse_hop(hop)?;
    }
    Some(client)
}

/// Whether a caller that has reached the address `local` is this machine.
pub(crate) fn is_this_machine(caller: IpAddr, local: IpAddr) -> bool {
    caller.is_loopback() || caller == local.to_canonical()
}

/// Whether a request comes from this machine. `peer` is the other end of the socket, and `client` the result of
/// [`real_client`]. Both count: a proxy on this machine also serves others, and one elsewhere has a loopback of its own.
pub(crate) fn is_from_this_machine(peer: IpAddr, client: Option<IpAddr>, local: IpAddr) -> bool {
    is_this_machine(peer, local) && client.is_some_and(|client| is_this_machine(client, local))
}

/// Parses an address, to which some balancers add the port.
fn parse_hop(hop: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(hop).ok()?;
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());

    text.parse().ok().or_else(with_port).map(|ip| ip.to_canonical())
}
