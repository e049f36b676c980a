//! Divides the capacity of the proxy, so that no source or service can take all of it.
//!
//! A source is the IPv4 address or the IPv6 /64 subnet of a client.

use std::net::{IpAddr, Ipv6Addr};

/// The most open requests of one source. It limits the buffers that the source can fill.
const SOURCE_REQUESTS_MAX: usize = 4096;

/// The mask of a /64 subnet.
const SUBNET_MASK: Ipv6Addr = Ipv6Addr::from_bits(u128::MAX << 64);

/// Returns the address under which a client is counted. One IPv6 host can use a whole subnet.
pub(crate) fn source_of(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V4(_) => client,
        IpAddr::V6(address) => IpAddr::V6(address & SUBNET_MASK),
    }
}

/// The numbers of open requests, each including the one that asks for room.
#[derive(Debug)]
pub(crate) struct RequestCounts {
    pub(crate) of_source: usize,
    pub(crate) of_service: usize,
    pub(crate) total: usize,
}

impl RequestCounts {
    /// Returns whether the request may go on. A request counts in all three numbers on purpose. In
    /// their sum, a service's requests count twice, so the service gets at most half of what other
    /// services leave of `limit`. Requests from one source to one service count three times, and
    /// get a third.
    pub(crate) fn is_within(&self, limit: usize) -> bool {
        let weighted = self.of_source + self.of_service + self.total;
        weighted <= limit && self.of_source <= SOURCE_REQUESTS_MAX
    }
}
