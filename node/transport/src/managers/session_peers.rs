//! Completes the addresses of the managers in session messages.

use std::{
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use protocol::{
    address::Address,
    id::NodeId,
    wire::{Peer, SessionMessage, WeightedPeer},
};

use super::addresses::MemberAddresses;

/// Resolves the addresses of managers that listen on all their addresses and advertise no specific one.
#[derive(Clone)]
pub struct SessionPeers {
    own: NodeId,
    directory: MemberAddresses,
}

impl SessionPeers {
    /// Creates the resolver. `directory` contains the source IPs of the other managers.
    pub fn new(own: NodeId, directory: MemberAddresses) -> Self {
        Self { own, directory }
    }

    /// Completes the address of each manager, for a node that reaches this one at the address `here`. Omits
    /// managers whose IP is unknown: the node would look for them on its own machine.
    pub fn fill_addresses(
        &self,
        mut message: SessionMessage,
        here: Option<IpAddr>,
    ) -> SessionMessage {
        let resolved = |WeightedPeer { peer, weight }| {
            let Peer { node_id, addr } = peer?;
            let addr = self.resolve(&node_id, &addr, here)?;
            Some(WeightedPeer { peer: Some(Peer { node_id, addr }), weight })
        };
        message.managers = message.managers.into_iter().filter_map(resolved).collect();
        message
    }

    fn resolve(&self, node_id: &str, addr: &str, here: Option<IpAddr>) -> Option<String> {
        let address = Address::from_str(addr).ok()?;
        if !address.is_unspecified() {
            return Some(addr.to_owned());
        }
        if node_id == self.own.as_str() {
            return here.map(|here| address.with_ip(here).to_string());
        }
        let found = self.directory.address_of(node_id)?;
        // A loopback address is useful only to nodes on this machine.
        let is_on_this_machine = here.is_some_and(|here| here.is_loopback());
        (is_on_this_machine || !is_loopback(&found)).then_some(found)
    }
}

fn is_loopback(address: &str) -> bool {
    SocketAddr::from_str(address).is_ok_and(|address| address.ip().to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use actors_state::raft::{GroupMember, RaftGroup};

    use super::*;

    #[test]
    fn unspecified_address_becomes_the_reached_one_or_the_source_ip() {
        let standing = RaftGroup::default();
        let member = |raft_id, address: &str| GroupMember {
            raft_id,
            node_id: format!("m{raft_id}"),
            address: address.to_owned(),
        };
        let members = [
            member(1, "0.0.0.0:4242"),
            member(2, "host:1"),
            member(3, "[::]:7"),
            member(4, "0.0.0.0:4242"),
            member(5, ""),
            member(6, "0.0.0.0:6"),
        ];
        standing.name(members.to_vec());
        let directory = MemberAddresses::new(standing);
        directory.record_source_ip(3, IpAddr::from([10, 0, 0, 3]));
        directory.record_source_ip(6, IpAddr::from([127, 0, 0, 1]));
        let peers = SessionPeers::new("m1".into(), directory);
        let (reached, third) = (IpAddr::from([10, 0, 0, 1]), ("m3", "10.0.0.3:7"));
        for (here, expected) in [
            (Some(reached), vec![("m1", "10.0.0.1:4242"), ("m2", "host:1"), third]),
            (None, vec![("m2", "host:1"), third]),
            (
                Some(IpAddr::from([127, 0, 0, 1])),
                vec![("m1", "127.0.0.1:4242"), ("m2", "host:1"), third, ("m6", "127.0.0.1:6")],
            ),
        ] {
            let peer = |member: &GroupMember| {
                let GroupMember { raft_id: _, node_id, address } = member.clone();
                WeightedPeer { peer: Some(Peer { node_id, addr: address }), weight: 10 }
            };
            let managers = members.iter().map(peer).collect();
            let message =
                peers.fill_addresses(SessionMessage { managers, ..Default::default() }, here);
            let found: Vec<_> = message.managers.into_iter().filter_map(|it| it.peer).collect();
            let found: Vec<_> = found.iter().map(|peer| (&*peer.node_id, &*peer.addr)).collect();
            assert_eq!(found, expected, "{here:?}");
        }
    }
}
