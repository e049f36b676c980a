//! One member of the raft group: replicates the log with the other members and passes committed
//! entries to the store.
//!
//! raft-rs implements the algorithm. This module persists, sends and applies what it returns, in
//! the required order. No other module uses the types of raft-rs.

use std::{ops::Range, sync::Arc, time::Duration};

use actix::Message;
use actors_runtime::supervision::{Address, Recipient};
use protocol::raftpb;

mod error;
mod log_id;
mod logger;
mod logic;
mod membership;
mod node;
mod snapshot;
mod storage;
#[cfg(test)]
mod tests;

pub use crate::managers::group::{
    GroupMember, GroupStatus, LeaderLocation, MessageAction, RaftGroup,
};
pub use error::Error;
pub use membership::requests::{
    AddMember, MemberAdded, MemberRemoval, MemberRemoved, MembershipError, RemoveMember,
    TransferLeadership,
};
pub use node::{
    actor::RaftNode,
    offline::{as_restored, read_log, read_members, write_log},
};

use crate::{
    log,
    store::{CommittedEntry, CommittedState, MemoryStore},
};

/// The identity of this member, and its raft settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The identity that a new log gets. An existing log keeps its own; its node ID must be the same.
    pub member: log::LogIdentity,
    /// The first members of a new cluster, including this one; the same list on each of them. Empty
    /// for a member that joins, which gets everything from the leader.
    pub initial_members: Vec<GroupMember>,
    /// The address that other managers connect to, if the log does not contain one.
    pub address: String,
    /// Makes this member the only one, because too many others are permanently lost. They are
    /// removed before raft starts. If the option is used again, members that have joined since are
    /// removed too.
    pub force_new_cluster: bool,
    /// The duration of a tick.
    pub tick: Duration,
    /// The number of ticks between two heartbeats of the leader.
    pub heartbeat_ticks: usize,
    /// The number of ticks without a leader before an election; each term draws it from this range.
    pub election_ticks: Range<usize>,
    /// A snapshot is written after this many applied entries. The cluster's settings take precedence.
    pub snapshot_interval: u64,
    /// A snapshot leaves this many entries in the log, for members that are slightly behind. The
    /// cluster's settings take precedence.
    pub entries_kept: u64,
    /// A snapshot is written at the latest after this many applied bytes. At most a
    /// quarter of `snapshot_bytes` then stays in the log, or twice `snapshot_bytes` while a member is
    /// sent an earlier snapshot.
    pub snapshot_bytes: u64,
    /// The seed for election timeouts and new raft IDs.
    pub seed: u64,
}

/// The default tick. Elections start after one to two seconds without a leader.
pub const TICK: Duration = Duration::from_millis(100);

impl Config {
    /// Returns the production settings for a member that creates a cluster.
    pub fn single_member(member: log::LogIdentity, address: String, seed: u64) -> Self {
        let (raft_id, node_id) = (member.raft_id, member.node_id.clone());
        let founder = GroupMember { raft_id, node_id, address: address.clone() };
        Self {
            member,
            initial_members: vec![founder],
            address,
            force_new_cluster: false,
            tick: TICK,
            heartbeat_ticks: 1,
            election_ticks: 10..20,
            snapshot_interval: 10_000,
            entries_kept: 500,
            snapshot_bytes: 256 << 20,
            seed,
        }
    }
}

/// The actors and adapters that the raft actor uses.
#[derive(Clone)]
pub struct RaftDependencies {
    /// Makes entries, hard state and snapshots durable.
    pub log: Address<log::Writer>,
    /// Applies committed entries.
    pub store: Address<MemoryStore>,
    /// The committed view, from which snapshots are encoded.
    pub published: CommittedState,
    /// Publishes the leader and the members.
    pub group: RaftGroup,
    /// Sends messages to the other members.
    pub transport: Arc<dyn Transport>,
    /// Receives changes of leadership.
    pub leadership: Recipient<LeadershipChanged>,
    /// Is notified when raft stops permanently.
    pub ended: Recipient<RaftStopped>,
}

/// Sends messages to other members. May lose, delay and repeat them, and queues a bounded number.
pub trait Transport: Send + Sync + 'static {
    /// Queues a message for the member in its field `to`.
    fn send(&self, message: raftpb::Message);
}

/// A message from another member. A removed sender gets [`MemberRemoved`].
#[derive(Clone, Debug, Message)]
#[rtype(result = "Result<(), MemberRemoved>")]
pub struct ProcessMessage(pub raftpb::Message);

/// Reports the result of sending to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct DeliveryReport {
    /// The raft ID of the receiver.
    pub to: u64,
    /// The result.
    pub delivery: DeliveryStatus,
}

/// The result of sending a message or a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeliveryStatus {
    /// The member cannot be reached.
    Unreachable,
    /// The member has the whole snapshot.
    SnapshotDelivered,
    /// The snapshot did not arrive.
    SnapshotFailed,
    /// The receiver answered with [`MemberRemoved`]: this member was removed.
    MemberRemoved,
    /// The connection to the member was closed and its machine refuses new ones: no process listens
    /// there. Reported at once, and every 60 to 90 ms while it lasts. For a member that does not
    /// answer, the status is [`DeliveryStatus::Unreachable`].
    ConnectionRefused,
}

/// This member has become the leader or has lost leadership. The store was informed before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct LeadershipChanged {
    /// The term in which this member leads; `None` if it does not.
    pub term: Option<u64>,
}

/// Raft has stopped, and a restart cannot help. The process must exit or, after [`Error::Removed`],
/// continue without being a manager.
#[derive(Clone, Debug, Message)]
#[rtype(result = "()")]
pub struct RaftStopped {
    /// The cause.
    pub error: Error,
}

/// Requests the index that a linearizable read must wait for. Answered once the store of this
/// member has applied it.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Result<u64, NotLeader>")]
pub struct ReadIndex;

/// This member is not the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this manager is not the leader")]
pub struct NotLeader;

/// Reads the committed entries from `from` on, as far as the log still contains them.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "LogPage")]
pub struct ReadCommitted {
    /// The first index to read.
    pub from: u64,
}

/// Consecutive committed entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPage {
    /// The first index that the log still contains.
    pub first_index: u64,
    /// Entries without a gap, oldest first; about 1 MiB at most.
    pub entries: Vec<CommittedEntry>,
}

/// Requests the status of this member.
#[derive(Clone, Copy, Debug, Message)]
#[rtype(result = "Option<Status>")]
pub struct GetStatus;

/// The status of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Its raft ID.
    pub raft_id: u64,
    /// The latest term that it knows.
    pub term: u64,
    /// The leader of that term, if it knows one.
    pub leader: Option<u64>,
    /// The last committed entry.
    pub committed: u64,
    /// The last entry that its store has applied.
    pub applied: u64,
    /// The last entry in its log.
    pub last: u64,
    /// The raft IDs of the voters.
    pub voters: Vec<u64>,
    /// The raft IDs of the learners.
    pub learners: Vec<u64>,
    /// The entry that last changed the voters or learners.
    pub membership_index: u64,
    /// All removed raft IDs, which are never used again.
    pub removed: Vec<u64>,
    /// All members, with their nodes.
    pub members: Vec<GroupMember>,
    /// Other members that have sent a message recently.
    pub reachable: Vec<u64>,
}
