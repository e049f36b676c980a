//! The node and address of each member, and the removed raft IDs. raft-rs does not store them.

pub(super) mod force_new_cluster;
pub(super) mod queue;
pub(super) mod requests;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use protocol::{
    raftpb,
    wire::{ClusterSnapshot, RaftMember},
};
use raft::eraftpb::ConfState;

use super::{
    GroupMember,
    logic::{MembershipChange, members_from_wire, members_to_wire},
};

/// The members with their nodes, according to the log.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Membership {
    members: BTreeMap<u64, RaftMember>,
    /// The raft IDs of removed members. They are never used again.
    removed: BTreeSet<u64>,
}

/// The membership in a snapshot on disk.
#[derive(Clone, PartialEq, Message)]
struct SavedMembership {
    #[prost(message, optional, tag = "1")]
    state: Option<raftpb::ConfState>,
    #[prost(message, repeated, tag = "2")]
    members: Vec<RaftMember>,
    #[prost(uint64, repeated, tag = "3")]
    removed: Vec<u64>,
}

/// Returns a member as the log contains it.
pub(super) fn logged_member(raft_id: u64, node_id: String, addr: String) -> RaftMember {
    RaftMember { raft_id, node_id, addr, status: Some(Default::default()) }
}

impl Membership {
    /// Reads the membership of a received snapshot.
    pub(super) fn from_snapshot(snapshot: ClusterSnapshot) -> Self {
        let members = snapshot.members.into_iter().map(|member| (member.raft_id, member));
        Self { members: members.collect(), removed: snapshot.removed.into_iter().collect() }
    }

    /// Applies a change. Returns whether it is valid: only a known member can be removed or get a
    /// new address, and a removed ID cannot be added again.
    pub(super) fn apply(&mut self, change: &MembershipChange) -> bool {
        let id = change.member();
        let known = self.members.contains_key(&id);
        match change {
            MembershipChange::AddLearner(member) | MembershipChange::AddVoter(member)
                if !self.removed.contains(&id) =>
            {
                self.members.insert(id, member.clone());
                true
            }
            MembershipChange::UpdateAddress(member) if known => {
                self.members.insert(id, member.clone());
                true
            }
            MembershipChange::Remove(_) if known => {
                self.members.remove(&id);
                self.removed.insert(id);
                true
            }
            MembershipChange::AddLearner(_)
            | MembershipChange::AddVoter(_)
            | MembershipChange::UpdateAddress(_)
            | MembershipChange::Remove(_) => false,
        }
    }

    /// Returns a member by its raft ID.
    pub(super) fn get(&self, id: u64) -> Option<&RaftMember> {
        self.members.get(&id)
    }

    /// Returns the member of a node.
    pub(super) fn by_node(&self, node_id: &str) -> Option<&RaftMember> {
        self.members.values().find(|member| member.node_id == node_id)
    }

    /// Whether a raft ID belonged to a removed member.
    pub(super) fn is_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Returns the raft IDs of all removed members.
    pub(super) fn removed(&self) -> impl Iterator<Item = u64> {
        self.removed.iter().copied()
    }

    /// Returns the raft IDs of the members.
    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.members.keys().copied()
    }

    /// Returns the membership for a snapshot that is sent.
    pub(super) fn to_snapshot(&self) -> ClusterSnapshot {
        ClusterSnapshot {
            members: self.members.values().cloned().collect(),
            removed: self.removed().collect(),
        }
    }

    /// Returns the members in the form that other modules use.
    pub(super) fn members(&self) -> Vec<GroupMember> {
        let shown = |member: &RaftMember| GroupMember {
            raft_id: member.raft_id,
            node_id: member.node_id.clone(),
            address: member.addr.clone(),
        };
        self.members.values().map(shown).collect()
    }

    /// Encodes the membership for a snapshot on disk.
    pub(super) fn encode(&self, state: &ConfState) -> Bytes {
        let state = Some(members_to_wire(state.clone()));
        let ClusterSnapshot { members, removed } = self.to_snapshot();
        SavedMembership { state, members, removed }.encode_to_vec().into()
    }

    /// Decodes the membership in a snapshot on disk.
    pub(super) fn decode(saved: Bytes) -> Option<(ConfState, Self)> {
        let SavedMembership { state, members, removed } = SavedMembership::decode(saved).ok()?;
        Some((members_from_wire(state?), Self::from_snapshot(ClusterSnapshot { members, removed })))
    }
}
