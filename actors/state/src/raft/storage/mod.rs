//! The log as raft-rs reads it: in memory, including entries that are not durable yet. The log
//! writer reports which of them are durable.

pub(super) mod pending_writes;
use std::collections::VecDeque;

use bytes::Bytes;
use raft::{
    GetEntriesContext, RaftState, Storage as Reader, StorageError,
    eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot, SnapshotMetadata},
};

use super::{log_id::LogId, logic::MembershipChange, membership::Membership};
use crate::{raft::snapshot::sender::SnapshotSender, store::View};

/// The entries after the last compaction, and the raft state that is kept with them.
pub(super) struct EntryStorage {
    hard_state: HardState,
    members: ConfState,
    membership: Membership,
    /// Incremented when the nodes of the members change; never 0.
    revision: u64,
    /// The entry that last changed the voters or learners.
    membership_index: u64,
    /// The newest entry that removes a member, committed or not.
    removal: Option<RemovalEntry>,
    /// The last compacted entry.
    compacted: LogId,
    entries: VecDeque<Entry>,
    /// The snapshot for members that need compacted entries.
    pub(super) snapshot_sender: SnapshotSender,
}

/// An entry that removes a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RemovalEntry {
    pub(super) index: u64,
    pub(super) member: u64,
}

impl RemovalEntry {
    /// Returns the removal that an entry contains, if any.
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        if entry.get_entry_type() == EntryType::EntryNormal {
            return None;
        }
        match MembershipChange::decode(&entry.data)? {
            MembershipChange::Remove(member) => Some(Self { index: entry.get_index(), member }),
            MembershipChange::AddLearner(_)
            | MembershipChange::AddVoter(_)
            | MembershipChange::UpdateAddress(_) => None,
        }
    }
}

impl EntryStorage {
    pub(super) fn new(
        hard_state: HardState,
        (members, membership): (ConfState, Membership),
        compacted: LogId,
        entries: Vec<Entry>,
    ) -> Self {
        Self {
            hard_state,
            members,
            membership,
            revision: 1,
            membership_index: compacted.index,
            removal: entries.iter().filter_map(RemovalEntry::of).last(),
            compacted,
            entries: entries.into(),
            snapshot_sender: SnapshotSender::default(),
        }
    }

    /// Returns the index of the last compacted entry.
    pub(super) fn compacted_index(&self) -> u64 {
        self.compacted.index
    }

    fn last(&self) -> u64 {
        self.compacted.index + self.entries.len() as u64
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        let offset = index.checked_sub(self.compacted.index + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// Appends entries. They replace all existing entries from the index of the first one on.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let keep = first.get_index().saturating_sub(self.compacted.index + 1);
        self.entries.truncate(usize::try_from(keep).unwrap_or(usize::MAX));
        self.entries.extend(entries.iter().cloned());
        let removal = entries.iter().filter_map(RemovalEntry::of).last();
        self.removal = removal.or(self.removal);
    }

    /// Whether the term or the vote in a hard state differs from the current one.
    pub(super) fn changes_term_or_vote(&self, state: &HardState) -> bool {
        let known = &self.hard_state;
        (state.get_term(), state.get_vote()) != (known.get_term(), known.get_vote())
    }

    pub(super) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    pub(super) fn set_members(&mut self, members: ConfState, since: u64) {
        self.members = members;
        self.membership_index = since;
    }

    pub(super) fn members(&self) -> &ConfState {
        &self.members
    }

    pub(super) fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns a number that increases when the nodes of the members change.
    pub(super) fn revision(&self) -> u64 {
        self.revision
    }

    pub(super) fn members_since(&self) -> u64 {
        self.membership_index
    }

    /// The newest entry that removes a member. Another entry may have replaced it since.
    pub(super) fn removal(&self) -> Option<RemovalEntry> {
        self.removal
    }

    pub(super) fn set_membership(&mut self, membership: Membership) {
        self.membership = membership;
        self.revision += 1;
    }

    /// Encodes the current membership for a snapshot on disk.
    pub(super) fn encode_members(&self) -> Bytes {
        self.membership.encode(&self.members)
    }

    /// Starts the log after a snapshot of the leader. The entries after it are kept if the log
    /// contains the last entry that it covers.
    pub(super) fn install(&mut self, metadata: &SnapshotMetadata, membership: Membership) {
        let place = LogId { index: metadata.get_index(), term: metadata.get_term() };
        let kept = self.entry(place.index).is_some_and(|entry| entry.get_term() == place.term);
        if kept {
            self.compact(place.index);
        } else {
            self.entries.clear();
            self.compacted = place;
        }
        self.set_membership(membership);
        self.set_members(metadata.get_conf_state().clone(), place.index);
        self.hard_state.commit = self.hard_state.commit.max(place.index);
    }

    /// Removes the entries up to an index.
    pub(super) fn compact(&mut self, to: u64) {
        while self.compacted.index < to {
            let Some(entry) = self.entries.pop_front() else { return };
            self.compacted = LogId { index: entry.get_index(), term: entry.get_term() };
        }
    }

    /// Returns the index up to which the log can be compacted so that at most `entries` entries
    /// with at most `bytes` bytes remain of those up to `covered`.
    pub(super) fn compaction_index(&self, covered: u64, entries: u64, bytes: u64) -> u64 {
        let (mut to, mut left) = (covered, bytes);
        while to > covered.saturating_sub(entries)
            && let Some(entry) = self.entry(to)
            && let Some(rest) = left.checked_sub(entry.data.len() as u64)
        {
            (to, left) = (to - 1, rest);
        }
        to
    }

    /// Returns the log ID for a snapshot at an index, if the current membership is the one at that
    /// index. `processed` is the last entry whose membership change is applied: the store keeps its
    /// view when this member restarts, and is then ahead of it.
    pub(super) fn snapshot_log_id(&self, index: u64, processed: u64) -> Option<LogId> {
        let is_current = (self.membership_index..=processed).contains(&index);
        self.log_id(index).filter(|place| place.index > 0 && is_current)
    }

    /// Starts to encode the snapshot that a member waits for, from a view and the current
    /// membership. Returns whether it did.
    pub(super) fn start_snapshot(&mut self, view: &View, processed: u64) -> bool {
        let place = self.snapshot_log_id(view.index(), processed);
        let Some(place) = place.filter(|_| self.snapshot_sender.is_requested()) else {
            return false;
        };
        let mut about = SnapshotMetadata::default();
        about.set_index(place.index);
        about.set_term(place.term);
        about.set_conf_state(self.members.clone());
        self.snapshot_sender.begin(about, self.membership.to_snapshot(), view);
        true
    }

    /// Returns the membership changes in the entries after an index, committed or not.
    pub(super) fn membership_changes_after(
        &self,
        index: u64,
    ) -> impl Iterator<Item = MembershipChange> {
        let gone =
            usize::try_from(index.saturating_sub(self.compacted.index)).unwrap_or(usize::MAX);
        let changes = self.entries.iter().skip(gone);
        let changes = changes.filter(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        changes.filter_map(|entry| MembershipChange::decode(&entry.data))
    }

    pub(super) fn log_id(&self, index: u64) -> Option<LogId> {
        if index == self.compacted.index {
            return Some(self.compacted);
        }
        self.entry(index).map(|entry| LogId { index, term: entry.get_term() })
    }
}

/// An upper estimate of the encoded size of an entry without its data.
const FRAME_BYTES: u64 = 40;

/// Returns as many entries as fit into `max_size`, and at least the first one. Applied before the
/// entries are copied, so that a request for a page does not copy the whole log.
pub(super) fn limited<'e>(
    entries: impl Iterator<Item = &'e Entry>,
    max_size: Option<u64>,
) -> impl Iterator<Item = &'e Entry> {
    let mut size = 0_u64;
    entries.enumerate().map_while(move |(position, entry)| {
        size = size.saturating_add((entry.data.len() + entry.context.len()) as u64 + FRAME_BYTES);
        (position == 0 || max_size.is_none_or(|max| size <= max)).then_some(entry)
    })
}

impl Reader for EntryStorage {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.members.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.compacted.index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last() + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let offset =
            |index: u64| usize::try_from(index - self.compacted.index - 1).unwrap_or(usize::MAX);
        let asked_for = self.entries.range(offset(low)..offset(high));
        Ok(limited(asked_for, max_size.into()).cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match self.log_id(index) {
            Some(place) => Ok(place.term),
            None if index < self.compacted.index => Err(StorageError::Compacted.into()),
            None => Err(StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.compacted.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns the snapshot for a follower that is too far behind for entries. It is not available
    /// at once: raft-rs repeats the request with every heartbeat response.
    fn snapshot(&self, _: u64, to: u64) -> raft::Result<Snapshot> {
        let snapshot = self.snapshot_sender.snapshot_for(to, self.compacted.index);
        snapshot.ok_or_else(|| StorageError::SnapshotTemporarilyUnavailable.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_needs_the_membership_at_its_index() {
        let entry = |index| Entry { index, term: 1, ..Entry::default() };
        let entries = (1..=9).map(entry).collect();
        let mut storage =
            EntryStorage::new(HardState::default(), Default::default(), LogId::default(), entries);
        storage.set_members(ConfState::default(), 4);
        let has_snapshot = |index, processed| storage.snapshot_log_id(index, processed).is_some();
        assert!(has_snapshot(4, 6) && has_snapshot(6, 6));
        assert!(!has_snapshot(3, 6), "a later change is applied");
        assert!(!has_snapshot(7, 6), "a change up to there may be missing");
    }
}
