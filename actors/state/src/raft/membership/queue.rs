//! The queue of membership requests, which are processed one at a time.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

use crate::raft::{AddMember, MemberAdded, MemberRemoval, MembershipError};

/// The maximum number of queued requests.
const REQUESTS_MAX: usize = 64;

/// Sends the reply to a request.
pub(in crate::raft) type ChangeReply<T> = Box<dyn FnOnce(Result<T, MembershipError>)>;

/// A request to change the members or the leader.
pub(in crate::raft) enum MembershipRequest {
    Join { join: AddMember, reply: ChangeReply<MemberAdded> },
    Remove { raft_id: u64, reply: ChangeReply<MemberRemoval> },
    Transfer { to: Option<u64>, reply: ChangeReply<u64> },
}

impl MembershipRequest {
    /// Replies with an error: nothing has changed.
    pub(in crate::raft) fn reject(self, error: MembershipError) {
        match self {
            Self::Join { reply, .. } => reply(Err(error)),
            Self::Remove { reply, .. } => reply(Err(error)),
            Self::Transfer { reply, .. } => reply(Err(error)),
        }
    }
}

/// A leadership transfer that is in progress.
struct PendingTransfer {
    to: u64,
    reply: ChangeReply<u64>,
    /// The tick after which the transfer has failed.
    until: u64,
}

/// The number of ticks after which a contact or a failed transfer is forgotten.
const CONTACT_TICKS_MAX: u64 = 1_000;

/// The requests, and the last contact with each member.
#[derive(Default)]
pub(in crate::raft) struct MembershipQueue {
    requests: VecDeque<MembershipRequest>,
    /// Whether a change was passed to the store and its caller is not answered yet.
    pub(in crate::raft) proposing: bool,
    /// The last entry that changed the members.
    last_applied: u64,
    transfer: Option<PendingTransfer>,
    /// The tick of the last failed leadership transfer to each member.
    declined: BTreeMap<u64, u64>,
    /// The number of ticks in this incarnation.
    ticks: u64,
    /// Whether the learners were not checked since the last tick.
    ticked: bool,
    /// The tick of the last message from each member.
    heard: BTreeMap<u64, u64>,
    /// The tick of the last message from a leader, or of the last timeout without one.
    heard_of_leader: u64,
}

impl MembershipQueue {
    /// Queues a request, or rejects it if the queue is full.
    pub(in crate::raft) fn push(&mut self, request: MembershipRequest) {
        if self.requests.len() >= REQUESTS_MAX {
            return request.reject(MembershipError::Busy);
        }
        self.requests.push_back(request);
    }

    /// Returns the next request, unless another one is in progress.
    pub(in crate::raft) fn pop(&mut self) -> Option<MembershipRequest> {
        let idle = !self.proposing && self.transfer.is_none();
        if idle { self.requests.pop_front() } else { None }
    }

    /// Whether the learners must be checked for promotion: once per tick, if no request is waiting
    /// or in progress.
    pub(in crate::raft) fn should_check_learners(&mut self) -> bool {
        let idle = !self.proposing && self.transfer.is_none() && self.requests.is_empty();
        idle && mem::take(&mut self.ticked)
    }

    /// Rejects all queued requests, because this member does not lead.
    pub(in crate::raft) fn fail_all(&mut self) {
        self.requests.drain(..).for_each(|request| request.reject(MembershipError::NotLeader));
    }

    /// Records an entry that has changed the members.
    pub(in crate::raft) fn record_applied(&mut self, index: u64) {
        self.last_applied = index;
    }

    /// Whether the entry at `index` has changed the members. raft-rs commits an empty entry in
    /// place of a change that comes too early.
    pub(in crate::raft) fn has_applied(&self, index: u64) -> bool {
        self.last_applied == index
    }

    /// Records a leadership transfer, which must end within this number of ticks.
    pub(in crate::raft) fn begin_transfer(
        &mut self,
        to: u64,
        within: u64,
        reply: ChangeReply<u64>,
    ) {
        self.transfer = Some(PendingTransfer { to, reply, until: self.ticks + within });
    }

    /// Answers the caller of a leadership transfer once its result is known. `transferee` is the
    /// member to which raft-rs is still transferring leadership.
    pub(in crate::raft) fn resolve_transfer(
        &mut self,
        leads: bool,
        leader: u64,
        transferee: Option<u64>,
    ) {
        let Some(PendingTransfer { to, until, .. }) = &self.transfer else { return };
        let given_up = leads && transferee != Some(*to);
        let taken_over = !leads && leader != 0;
        if (given_up || taken_over || self.ticks > *until)
            && let Some(PendingTransfer { to, reply, .. }) = self.transfer.take()
        {
            if !taken_over {
                self.declined.insert(to, self.ticks);
            }
            reply(if taken_over { Ok(leader) } else { Err(MembershipError::TransferFailed) });
        }
    }

    /// Returns the members that failed to take over, with the tick of the failure.
    pub(in crate::raft) fn failed_transfers(&self) -> &BTreeMap<u64, u64> {
        &self.declined
    }

    /// Advances the clock and drops old records.
    pub(in crate::raft) fn tick(&mut self) {
        self.ticks += 1;
        self.ticked = true;
        let since = self.ticks.saturating_sub(CONTACT_TICKS_MAX);
        self.heard.retain(|_, tick| *tick >= since);
        self.declined.retain(|_, tick| *tick >= since);
    }

    /// Records a message from another member.
    pub(in crate::raft) fn record_contact(&mut self, from: u64, leads: bool) {
        self.heard.insert(from, self.ticks);
        if leads {
            self.heard_of_leader = self.ticks;
        }
    }

    /// Returns the members that have sent a message within this number of ticks.
    pub(in crate::raft) fn reachable(&self, within: u64) -> impl Iterator<Item = u64> {
        let since = self.ticks.saturating_sub(within);
        self.heard.iter().filter(move |(_, tick)| **tick >= since).map(|(member, _)| *member)
    }

    /// Whether no leader has sent a message for this number of ticks. If so, the timeout restarts.
    pub(in crate::raft) fn leader_timed_out(&mut self, for_ticks: u64) -> bool {
        let missed = self.ticks >= self.heard_of_leader + for_ticks;
        if missed {
            self.heard_of_leader = self.ticks;
        }
        missed
    }
}
