//! The addresses from which a relay accepts connections, and their changes on the wire.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use bytes::Bytes;
use protocol::swarm::{CallerChange, RouteUpdate};

/// The addresses of the nodes of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RelayCallers {
    /// Whether all addresses are allowed: a node reports none of its own.
    pub is_open: bool,
    /// The allowed ones otherwise.
    pub addresses: BTreeSet<IpAddr>,
}

impl RelayCallers {
    /// Whether the relay serves a connection from `peer` to its address `local`. Its own machine may always call.
    pub fn is_allowed(&self, peer: IpAddr, local: IpAddr) -> bool {
        let peer = peer.to_canonical();
        let own = [local.to_canonical(), Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        self.is_open || own.contains(&peer) || self.addresses.contains(&peer)
    }

    /// Returns the change that turns `before` into these.
    pub fn change_from(&self, before: &Self) -> CallerChange {
        let octets = |ip: &IpAddr| match ip {
            IpAddr::V4(ip) => Bytes::copy_from_slice(&ip.octets()),
            IpAddr::V6(ip) => Bytes::copy_from_slice(&ip.octets()),
        };
        CallerChange {
            is_open: self.is_open,
            added: self.addresses.difference(&before.addresses).map(octets).collect(),
            removed: before.addresses.difference(&self.addresses).map(octets).collect(),
        }
    }

    /// Applies an update of the leader, without invalid addresses. Returns whether it may have changed anything.
    pub fn apply(&mut self, update: &RouteUpdate) -> bool {
        if update.complete {
            *self = Self::default();
        }
        let Some(CallerChange { is_open, added, removed }) = &update.callers else {
            return update.complete;
        };
        let ip = |octets: &Bytes| {
            let ipv4 = <[u8; 4]>::try_from(&octets[..]).map(IpAddr::from);
            ipv4.or_else(|_| <[u8; 16]>::try_from(&octets[..]).map(IpAddr::from)).ok()
        };
        self.is_open = *is_open;
        for gone in removed.iter().filter_map(ip) {
            self.addresses.remove(&gone);
        }
        self.addresses.extend(added.iter().filter_map(ip));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn callers(addresses: &[&str]) -> RelayCallers {
        RelayCallers {
            is_open: false,
            addresses: addresses.iter().map(|it| it.parse().unwrap()).collect(),
        }
    }

    #[test]
    fn relay_admits_nodes_and_its_own_machine() {
        let (known, local) = (callers(&["10.0.0.1"]), "10.0.0.2".parse().unwrap());
        for (peer, expected) in [
            ("10.0.0.1", true),
            ("::ffff:10.0.0.1", true),
            ("10.0.0.2", true),
            ("127.0.0.1", true),
            ("10.0.0.3", false),
        ] {
            assert_eq!(known.is_allowed(peer.parse().unwrap(), local), expected, "{peer}");
        }
    }

    #[test]
    fn changes_add_up() {
        let (first, second) =
            (callers(&["10.0.0.1", "fd00::1"]), callers(&["fd00::1", "10.0.0.2"]));
        let mut known = callers(&["10.0.0.9"]);
        for (complete, before, after) in [(true, &callers(&[]), &first), (false, &first, &second)] {
            let mut change = after.change_from(before);
            change.added.push("odd".into());
            assert!(known.apply(&RouteUpdate {
                complete,
                callers: Some(change),
                ..Default::default()
            }));
            assert_eq!(known, *after);
        }
        assert!(!known.apply(&RouteUpdate::default()));
    }
}
