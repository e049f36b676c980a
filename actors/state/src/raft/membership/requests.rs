//! The membership requests that the leader handles: add, remove, transfer leadership.

use actix::Message;

use crate::raft::GroupMember;

/// Adds a node to the group. It usually starts as a learner and votes once it has caught up. For an
/// existing member, only the address is updated. Answered when the change is applied.
#[derive(Clone, Debug, Message)]
#[rtype(result = "Result<MemberAdded, MembershipError>")]
pub struct AddMember {
    /// The node ID.
    pub node_id: String,
    /// The advertised address, as host and port. Its reachability is not checked here.
    pub address: String,
    /// Whether the node joins as a learner. SwarmKit's managers do not support learners: if one of
    /// them is in the group, a node joins as a voter.
    pub as_learner: bool,
}

/// What a node needs to start as a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAdded {
    /// Its raft ID, which is never used again.
    pub raft_id: u64,
    /// All members, including the new one.
    pub members: Vec<GroupMember>,
}

/// Removes a member permanently. Answered when the change is applied.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Result<MemberRemoval, MembershipError>")]
pub struct RemoveMember {
    /// The raft ID of the member.
    pub raft_id: u64,
}

/// The result of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRemoval {
    /// The member was removed.
    Removed,
    /// The member was the leader and has transferred leadership. The removal must be requested from
    /// the new leader.
    LeadershipTransferred {
        /// The raft ID of the new leader.
        to: u64,
    },
}

/// Transfers leadership to another member. Answered with the raft ID of the new leader.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Result<u64, MembershipError>")]
pub struct TransferLeadership {
    /// The new leader; if `None`, the reachable voter with the most complete log.
    pub to: Option<u64>,
}

/// Why a membership request has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Another member leads, or none does. Nothing was written.
    #[error("raft: failed to process the request: node lost leader status")]
    NotLeader,
    /// Another change was in progress, or the node must not be a manager. Nothing has changed.
    #[error("raft: propose configuration change refused")]
    Refused,
    /// Too many requests are waiting. Nothing was written.
    #[error("too many changes are in flight")]
    Busy,
    /// No member has this raft ID.
    #[error("raft: member unknown")]
    UnknownMember,
    /// The reachable members that remain would not be a quorum.
    #[error("raft: member cannot be removed, because removing it may result in loss of quorum")]
    QuorumLoss,
    /// No member took over in time.
    #[error("leadership transfer failed")]
    TransferFailed,
    /// The change was proposed and may still be committed.
    #[error("membership change outcome unknown")]
    OutcomeUnknown,
}

/// The sender of a message was removed from the group and must stop. SwarmKit's managers compare the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("raft: member was removed from the cluster")]
pub struct MemberRemoved;
