//! The log entries that change the members.

use bytes::Bytes;
use prost::Message as _;
use protocol::{
    id::NodeId,
    raftpb::{self, ConfChangeType},
    wire::{NodeRole, RaftMember},
};
use raft::eraftpb;

use crate::store::View;

/// The `id` of a change that adds a learner. It distinguishes that change from a new address, since
/// both have the type 2. raft-rs drops proposals of an unknown type: it has no `UpdateNode`, uses 2
/// for learners, and does not know the 3 that etcd uses for them.
const ADD_LEARNER_ID: u64 = 1;

/// A change of one member.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::raft) enum MembershipChange {
    /// Adds a node that does not vote.
    AddLearner(RaftMember),
    /// Adds a voter, or promotes a learner.
    AddVoter(RaftMember),
    /// Changes the address of a member.
    UpdateAddress(RaftMember),
    /// Removes a member permanently.
    Remove(u64),
}

impl MembershipChange {
    /// Returns the raft ID of the changed member.
    pub(in crate::raft) fn member(&self) -> u64 {
        match self {
            Self::AddLearner(member) | Self::AddVoter(member) | Self::UpdateAddress(member) => {
                member.raft_id
            }
            Self::Remove(member) => *member,
        }
    }

    /// Whether the cluster permits the change: a node that was removed, or whose desired role is
    /// worker, can neither join nor become a voter. Other members may ignore its messages, and
    /// without its vote there may be no quorum.
    pub(in crate::raft) fn is_allowed(&self, view: &View) -> bool {
        let member = match self {
            Self::AddLearner(member) | Self::AddVoter(member) => member,
            Self::UpdateAddress(_) | Self::Remove(_) => return true,
        };
        let node = view.node(&NodeId::from(&*member.node_id));
        let is_worker = node.is_some_and(|node| node.spec.desired_role() == NodeRole::Worker);
        let is_removed = view.default_cluster().is_some_and(|cluster| {
            cluster.rest.blacklisted_certificates.contains_key(&member.node_id)
        });
        !is_worker && !is_removed
    }

    /// Decodes an entry; `None` if it is damaged or contains an unknown change.
    pub(in crate::raft) fn decode(entry: &Bytes) -> Option<Self> {
        let change = raftpb::ConfChange::decode(entry.clone()).ok()?;
        let kind = ConfChangeType::try_from(change.r#type.unwrap_or_default()).ok()?;
        let id = change.node_id();
        if kind == ConfChangeType::ConfChangeRemoveNode {
            return Some(Self::Remove(id));
        }
        let learns = change.id() == ADD_LEARNER_ID;
        let member = RaftMember::decode(change.context?).ok()?;
        if id == 0 || member.raft_id != id {
            return None;
        }
        Some(match kind {
            ConfChangeType::ConfChangeRemoveNode => Self::Remove(id),
            ConfChangeType::ConfChangeAddNode => Self::AddVoter(member),
            ConfChangeType::ConfChangeAddLearnerNode => Self::AddLearner(member),
            ConfChangeType::ConfChangeUpdateNode if learns => Self::AddLearner(member),
            ConfChangeType::ConfChangeUpdateNode => Self::UpdateAddress(member),
        })
    }

    /// Encodes the data of the entry.
    pub(in crate::raft) fn encode(&self) -> Bytes {
        let (kind, context) = match self {
            Self::AddVoter(member) => (ConfChangeType::ConfChangeAddNode, member.encode_to_vec()),
            Self::AddLearner(member) | Self::UpdateAddress(member) => {
                (ConfChangeType::ConfChangeUpdateNode, member.encode_to_vec())
            }
            Self::Remove(_) => (ConfChangeType::ConfChangeRemoveNode, Vec::new()),
        };
        let change = raftpb::ConfChange {
            id: matches!(self, Self::AddLearner(_)).then_some(ADD_LEARNER_ID),
            r#type: Some(kind.into()),
            node_id: Some(self.member()),
            context: Some(context.into()),
        };
        change.encode_to_vec().into()
    }

    /// Returns the change of voters and learners for raft-rs, which does not store addresses.
    pub(in crate::raft) fn to_conf_change(&self) -> Option<eraftpb::ConfChange> {
        let mut change = eraftpb::ConfChange::default();
        change.set_node_id(self.member());
        change.set_change_type(match self {
            Self::AddVoter(_) => eraftpb::ConfChangeType::AddNode,
            Self::AddLearner(_) => eraftpb::ConfChangeType::AddLearnerNode,
            Self::Remove(_) => eraftpb::ConfChangeType::RemoveNode,
            Self::UpdateAddress(_) => return None,
        });
        Some(change)
    }
}
