//! Limits the relayed flows, so that no port and no subnet of clients can take all sockets.

use std::net::SocketAddrV6;

use crate::resolver::shares::{SharePermit, Shares};

/// The TCP connections and UDP flows of all ports. [`Shares`] gives one port a fifth of them.
const FLOWS_MAX: usize = 20_480;
const SUBNET_FLOWS_MAX: usize = FLOWS_MAX / 20;

/// The bits of an address that follow its /64 subnet.
const HOST_BITS: u32 = 64;

/// Returns the /64 subnet of a client. One host can use all addresses in it.
pub(super) fn subnet_of(client: &SocketAddrV6) -> u128 {
    client.ip().to_bits() >> HOST_BITS
}

/// The open flows by port and by subnet. Clones share the counts.
#[derive(Clone, Default)]
pub(super) struct FlowLimits {
    ports: Shares<u16>,
    subnets: Shares<u128>,
}

/// Counts one flow until it is dropped.
pub(super) struct FlowPermit {
    _of_subnet: SharePermit<u128>,
    _of_port: SharePermit<u16>,
}

impl FlowLimits {
    /// Admits a flow if both the subnet of its client and its port have room.
    pub(super) fn admit(&self, port: u16, client: &SocketAddrV6) -> Option<FlowPermit> {
        Some(FlowPermit {
            _of_subnet: self.subnets.take(subnet_of(client), SUBNET_FLOWS_MAX, FLOWS_MAX)?,
            // A port has no maximum of its own. Only its share of the free flows limits it.
            _of_port: self.ports.take(port, FLOWS_MAX, FLOWS_MAX)?,
        })
    }

    /// Returns whether any flow is open.
    pub(super) fn is_used(&self) -> bool {
        self.ports.is_used()
    }
}
