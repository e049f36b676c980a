//! Checks received messages. raft-rs panics on messages that no correct member sends.

use std::collections::BTreeSet;

use raft::eraftpb::{Message, MessageType};

/// Why a message is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::raft) enum InvalidMessage {
    #[error("addressed to another member")]
    NotForUs,
    #[error("sender missing")]
    NoSender,
    #[error("unknown message type {0}")]
    UnknownType(i32),
    #[error("message type is local only")]
    LocalType,
    #[error("entries not contiguous")]
    Gap,
    #[error("entry terms decrease or exceed the message term")]
    Terms,
    #[error("commit index beyond the last entry")]
    CommitBeyondLog,
    #[error("conflicts with committed entries")]
    ContradictsCommitted,
    #[error("snapshot missing")]
    NoSnapshot,
    #[error("inconsistent membership in snapshot")]
    SnapshotMembers,
    #[error("term missing")]
    NoTerm,
    #[error("acknowledged index beyond the last entry")]
    AcknowledgesBeyondLog,
}

/// The maximum index. No log reaches it, and larger values would overflow.
const INDEX_MAX: u64 = u64::MAX / 2;

/// The state of this member that messages are checked against.
pub(in crate::raft) struct LocalLog {
    pub(in crate::raft) id: u64,
    pub(in crate::raft) last_index: u64,
}

/// Checks a message of another member. `committed_term` returns the term of a committed entry, if
/// the log still contains it.
pub(in crate::raft) fn validate(
    message: &Message,
    ours: &LocalLog,
    committed_term: impl Fn(u64) -> Option<u64>,
) -> Result<(), InvalidMessage> {
    if message.get_to() != ours.id {
        return Err(InvalidMessage::NotForUs);
    }
    if message.get_from() == 0 || message.get_from() == ours.id {
        return Err(InvalidMessage::NoSender);
    }
    match message.get_msg_type() {
        // A member sends these only to itself.
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader
        | MessageType::MsgReadIndex
        | MessageType::MsgReadIndexResp => Err(InvalidMessage::LocalType),
        // A candidate would return to the first term and forget its vote.
        _ if message.get_term() == 0 => Err(InvalidMessage::NoTerm),
        MessageType::MsgAppend => check_entries(message, committed_term),
        MessageType::MsgHeartbeat if message.get_commit() > ours.last_index => {
            Err(InvalidMessage::CommitBeyondLog)
        }
        MessageType::MsgAppendResponse
            if !message.get_reject() && message.get_index() > ours.last_index =>
        {
            Err(InvalidMessage::AcknowledgesBeyondLog)
        }
        MessageType::MsgSnapshot => check_snapshot(message),
        MessageType::MsgHeartbeat
        | MessageType::MsgAppendResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgTimeoutNow
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse => Ok(()),
    }
}

/// Checks a snapshot. It never contains a joint configuration, neither from this implementation nor
/// from SwarmKit.
fn check_snapshot(message: &Message) -> Result<(), InvalidMessage> {
    let about = message.get_snapshot().get_metadata();
    if about.get_index() == 0 || about.get_index() > INDEX_MAX {
        return Err(InvalidMessage::NoSnapshot);
    }
    if about.get_term() == 0 || about.get_term() > message.get_term() {
        return Err(InvalidMessage::Terms);
    }
    let members = about.get_conf_state();
    let voters: BTreeSet<_> = members.get_voters().iter().collect();
    let learners: BTreeSet<_> = members.get_learners().iter().collect();
    let is_plain = members.get_voters_outgoing().is_empty()
        && members.get_learners_next().is_empty()
        && !members.get_auto_leave();
    let is_set = voters.len() == members.get_voters().len()
        && learners.len() == members.get_learners().len()
        && voters.is_disjoint(&learners)
        && !voters.contains(&0)
        && !learners.contains(&0);
    if voters.is_empty() || !is_plain || !is_set {
        return Err(InvalidMessage::SnapshotMembers);
    }
    Ok(())
}

fn check_entries(
    message: &Message,
    committed_term: impl Fn(u64) -> Option<u64>,
) -> Result<(), InvalidMessage> {
    let (mut index, mut term) = (message.get_index(), message.get_log_term());
    // raft-rs takes the term after the end of its log for 0, and would acknowledge entries that it lacks.
    if index > INDEX_MAX || (index == 0) != (term == 0) {
        return Err(InvalidMessage::Terms);
    }
    for entry in message.get_entries() {
        index += 1;
        if entry.get_index() != index {
            return Err(InvalidMessage::Gap);
        }
        if entry.get_term() < term || entry.get_term() > message.get_term() {
            return Err(InvalidMessage::Terms);
        }
        term = entry.get_term();
        if committed_term(index).is_some_and(|committed| committed != term) {
            return Err(InvalidMessage::ContradictsCommitted);
        }
    }
    Ok(())
}
