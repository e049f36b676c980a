//! The list of managers that agents get from the dispatcher.

use protocol::wire;

use super::group::GroupMember;

/// The weight of every manager in the list.
const WEIGHT: i64 = 10;

/// Returns the members of the raft group. A member may advertise an unspecified IP; only the
/// connection of the receiving agent shows which address it can use instead.
pub fn weighted_peers(members: &[GroupMember]) -> Vec<wire::WeightedPeer> {
    let named = members.iter().map(|GroupMember { raft_id: _, node_id, address }| {
        let peer = wire::Peer { node_id: node_id.clone(), addr: address.clone() };
        wire::WeightedPeer { peer: Some(peer), weight: WEIGHT }
    });
    named.collect()
}
