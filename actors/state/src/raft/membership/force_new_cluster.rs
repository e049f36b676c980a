//! Makes a member the only one of its group when the others are permanently lost.

use std::collections::BTreeSet;

use protocol::wire::RaftMember;
use raft::eraftpb::ConfState;

use super::Membership;
use crate::{
    log::{Append, Entry, EntryKind, HardState, Recovered},
    raft::logic::MembershipChange,
};

/// The voters, learners and members after an entry, as raft-rs will count them.
struct MemberSets {
    voters: BTreeSet<u64>,
    learners: BTreeSet<u64>,
    membership: Membership,
}

/// Returns the entries that make `own` the only member and a voter, and remove all others. `None`
/// if that is already so, or if `own` was removed.
///
/// All entries in the log count as committed, whether this member knew that or not: any of them may
/// have been acknowledged. Only the removal of `own` is discarded, unless it is known to be committed.
pub(in crate::raft) fn force_new_cluster_entries(
    own: &RaftMember,
    (state, membership): (ConfState, Membership),
    log: &Recovered,
) -> Option<Append> {
    let (voters, learners) = (state.get_voters().iter(), state.get_learners().iter());
    let (voters, learners) = (voters.copied().collect(), learners.copied().collect());
    let mut group = MemberSets { voters, learners, membership };
    let HardState { term, vote, commit } = log.hard_state;
    let covered = log.snapshot.as_ref().map_or((0, 0), |covered| (covered.index, covered.term));
    let (mut last, mut last_term) = covered;
    for entry in &log.entries {
        if let Some(change) = membership_change(entry) {
            let removes_own =
                change == MembershipChange::Remove(own.raft_id) && !group.is_only(own.raft_id);
            if removes_own && entry.index > commit {
                break;
            }
            group.apply(&change);
        }
        (last, last_term) = (entry.index, entry.term);
    }
    if group.membership.is_removed(own.raft_id) {
        return None;
    }
    let changes = group.remove_others(own);
    // Only a snapshot can have a newer term than the hard state, which is written after it.
    let (term, vote) = if last_term > term { (last_term, 0) } else { (term, vote) };
    let entry = |(index, change): (u64, MembershipChange)| Entry {
        index,
        term,
        kind: EntryKind::ConfChange,
        data: change.encode(),
    };
    let entries: Vec<_> = (last + 1..).zip(changes).map(entry).collect();
    let commit = entries.last()?.index;
    Some(Append { entries, hard_state: Some(HardState { term, vote, commit }) })
}

pub(in crate::raft) fn membership_change(entry: &Entry) -> Option<MembershipChange> {
    match entry.kind {
        EntryKind::Normal => None,
        EntryKind::ConfChange => MembershipChange::decode(&entry.data),
    }
}

impl MemberSets {
    fn is_only(&self, own: u64) -> bool {
        self.voters.iter().eq([&own])
    }

    /// Applies a change, unless it would leave no voter.
    fn apply(&mut self, change: &MembershipChange) {
        let id = change.member();
        let mut voters = self.voters.clone();
        match change {
            MembershipChange::AddVoter(_) => drop(voters.insert(id)),
            MembershipChange::AddLearner(_) | MembershipChange::Remove(_) => {
                voters.remove(&id);
            }
            MembershipChange::UpdateAddress(_) => {}
        }
        let leaves_no_voter =
            voters.is_empty() && !matches!(change, MembershipChange::UpdateAddress(_));
        if leaves_no_voter || !self.membership.apply(change) {
            return;
        }
        self.voters = voters;
        match change {
            MembershipChange::AddLearner(_) => drop(self.learners.insert(id)),
            MembershipChange::AddVoter(_) | MembershipChange::Remove(_) => {
                self.learners.remove(&id);
            }
            MembershipChange::UpdateAddress(_) => {}
        }
    }

    /// Returns the changes that leave `own` as the only member. Its promotion comes first, because
    /// the last voter cannot be removed.
    fn remove_others(&self, own: &RaftMember) -> Vec<MembershipChange> {
        let known = self.membership.get(own.raft_id).unwrap_or(own);
        let votes = self.voters.contains(&own.raft_id);
        let joins = (!votes).then(|| MembershipChange::AddVoter(known.clone()));
        let counted = self.voters.iter().chain(&self.learners).copied();
        let all: BTreeSet<_> = counted.chain(self.membership.ids()).collect();
        let others = all.into_iter().filter(|member| *member != own.raft_id);
        joins.into_iter().chain(others.map(MembershipChange::Remove)).collect()
    }
}
