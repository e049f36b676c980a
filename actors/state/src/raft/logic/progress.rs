//! Which members can be promoted, be removed or lead next.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use super::election::mix;
use crate::raft::MembershipError;

/// The maximum number of entries that a learner is behind when it becomes a voter. A voter that is
/// further behind would delay every commit that needs it.
const PROMOTION_LAG_MAX: u64 = 100;

/// The state of the group as the leader knows it.
#[derive(Clone, Debug, Default)]
pub(in crate::raft) struct GroupProgress {
    /// The raft ID of the leader.
    pub(in crate::raft) own: u64,
    pub(in crate::raft) voters: BTreeSet<u64>,
    pub(in crate::raft) learners: BTreeSet<u64>,
    /// The other members that have sent a message recently.
    pub(in crate::raft) reachable: BTreeSet<u64>,
    /// The last entry of each member that matches the leader's log.
    pub(in crate::raft) matched: BTreeMap<u64, u64>,
    /// The tick of the last failed leadership transfer to each member.
    pub(in crate::raft) declined: BTreeMap<u64, u64>,
    /// The leader's last entry.
    pub(in crate::raft) last: u64,
}

/// The next step of a removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::raft) enum RemovalStep {
    /// Propose the removal.
    Propose,
    /// The leader itself is to be removed: transfer leadership to this member first.
    TransferFirst(u64),
}

impl GroupProgress {
    fn is_reachable(&self, member: u64) -> bool {
        member == self.own || self.reachable.contains(&member)
    }

    fn match_index(&self, member: u64) -> u64 {
        self.matched.get(&member).copied().unwrap_or_default()
    }

    /// Whether the reachable voters would be a quorum without a member.
    fn has_quorum_without(&self, member: u64) -> bool {
        let remaining = self.voters.iter().filter(|voter| **voter != member);
        let reachable = remaining.clone().filter(|voter| self.is_reachable(**voter)).count();
        reachable > remaining.count() / 2
    }

    /// Returns the next step for removing a member.
    pub(in crate::raft) fn remove(&self, member: u64) -> Result<RemovalStep, MembershipError> {
        if self.learners.contains(&member) {
            return Ok(RemovalStep::Propose);
        }
        if !self.voters.contains(&member) {
            return Err(MembershipError::UnknownMember);
        }
        if !self.has_quorum_without(member) {
            return Err(MembershipError::QuorumLoss);
        }
        match self.successor() {
            _ if member != self.own => Ok(RemovalStep::Propose),
            Some(successor) => Ok(RemovalStep::TransferFirst(successor)),
            None => Err(MembershipError::TransferFailed),
        }
    }

    /// Returns the best next leader: the reachable voter with the most complete log. Members that
    /// failed to take over come last, the most recent failure at the end, because the cause may persist.
    pub(in crate::raft) fn successor(&self) -> Option<u64> {
        let others = self.voters.intersection(&self.reachable).filter(|voter| **voter != self.own);
        others.copied().max_by_key(|voter| {
            (Reverse(self.declined.get(voter).copied()), self.match_index(*voter))
        })
    }

    /// Returns a reachable learner that has caught up.
    pub(in crate::raft) fn promotable(&self) -> Option<u64> {
        self.learners.iter().copied().find(|learner| {
            let matched = self.match_index(*learner);
            self.is_reachable(*learner) && matched > 0 && matched + PROMOTION_LAG_MAX >= self.last
        })
    }
}

/// Generates an unused raft ID for a new member.
pub(in crate::raft) fn new_member_id(seed: u64, last: u64, taken: impl Fn(u64) -> bool) -> u64 {
    let mut id = mix(seed, last);
    while id == 0 || taken(id) {
        id = mix(id, last + 1);
    }
    id
}
