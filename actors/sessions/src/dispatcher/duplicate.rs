//! Refuses a machine that uses the identity of a node which is connected from elsewhere.

use std::net::IpAddr;

use protocol::id::{NodeId, SessionId};

use super::{
    Dispatcher, Error, logic::duplicates::DuplicateCheck, node_connection::NodeConnection, now,
};

impl Dispatcher {
    /// Refuses a registration while another process may use the identity of its node. The end of a process
    /// closes its streams. After a failure of its machine, only the heartbeats are missing.
    pub(super) fn check_unique(
        &mut self,
        node: &NodeId,
        presented: &SessionId,
        addr: Option<IpAddr>,
    ) -> Result<(), Error> {
        let now = now();
        if !self.connections.get(node).is_some_and(NodeConnection::is_open) {
            // The node may be restarting, or registering again after a change of leader, which ends all
            // sessions. A copy at another address must not register before it.
            let is_returning = presented.is_empty() && self.registry.is_returning(node, now)
                || self.registry.other_process(node, presented, now).is_some();
            return match is_returning && self.has_moved(node, addr) {
                true => Err(Error::SessionInUse(node.clone())),
                false => Ok(()),
            };
        }
        let Some(heard) = self.registry.other_process(node, presented, now) else { return Ok(()) };
        let DuplicateCheck::Duplicate { is_known } =
            self.duplicates.record_attempt(node, heard, now)
        else {
            return Err(Error::SessionInUse(node.clone()));
        };
        let connected = self.address(node);
        let refused = addr.map_or_else(|| "the leader".to_owned(), |addr| addr.to_string());
        if !is_known {
            tracing::warn!(node_id = %node, connected, refused, "duplicate node identity refused");
        }
        Err(Error::Duplicate { node: node.clone(), connected, refused })
    }

    /// Whether a node calls from another address than before. Loopback addresses are not compared: the
    /// leader's own node has one.
    fn has_moved(&self, node: &NodeId, addr: Option<IpAddr>) -> bool {
        let view = self.store.view();
        let known = view.node(node).and_then(|node| node.status.addr.parse::<IpAddr>().ok());
        known.zip(addr).is_some_and(|(known, addr)| {
            known != addr && !known.is_loopback() && !addr.is_loopback()
        })
    }

    /// Returns the address of the machine that has the session of a node. For the leader's own node, this is
    /// the advertised address.
    fn address(&self, node: &NodeId) -> String {
        let view = self.store.view();
        let known = view.node(node).map(|node| node.status.addr.clone()).unwrap_or_default();
        let is_loopback = known.parse::<IpAddr>().is_ok_and(|addr| addr.is_loopback());
        let peers = self.managers.iter().filter_map(|manager| manager.peer.as_ref());
        let mut own = peers.filter(|peer| is_loopback && peer.node_id == node.as_str());
        own.next().map_or(known, |peer| peer.addr.clone())
    }
}
