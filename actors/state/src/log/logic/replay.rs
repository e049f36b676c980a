//! Replays records in the order in which they were written, to rebuild the state of the log.

use super::record::{LogRecord, SnapshotRef};
use crate::log::{Entry, HardState, LogIdentity};

/// A record that cannot follow the records before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::log) struct InconsistentRecords;

/// The state after all records so far.
#[derive(Debug, Default)]
pub(in crate::log) struct Replay {
    /// The member that owns the log.
    pub(in crate::log) member: Option<LogIdentity>,
    /// The last hard state.
    pub(in crate::log) hard_state: HardState,
    /// The newest snapshot that the records refer to.
    pub(in crate::log) covered: Option<SnapshotRef>,
    /// The entries after the snapshot and, until the log is compacted, some that it covers.
    entries: Vec<Entry>,
}

impl Replay {
    /// Adds one record.
    pub(in crate::log) fn apply(&mut self, record: LogRecord) -> Result<(), InconsistentRecords> {
        match record {
            LogRecord::Member(member) => {
                if self.member.as_ref().is_some_and(|known| known.raft_id != member.raft_id) {
                    return Err(InconsistentRecords);
                }
                self.member = Some(member);
            }
            LogRecord::HardState(state) => self.hard_state = state,
            LogRecord::Snapshot(covered) => self.apply_snapshot(covered),
            LogRecord::Entry(entry) => return self.add(entry),
        }
        Ok(())
    }

    fn add(&mut self, entry: Entry) -> Result<(), InconsistentRecords> {
        if let Some(first) = self.entries.first().map(|first| first.index) {
            let keep = entry.index.saturating_sub(first);
            if keep > self.entries.len() as u64 {
                return Err(InconsistentRecords);
            }
            self.entries.truncate(usize::try_from(keep).expect("at most the length of a vector"));
        }
        self.entries.push(entry);
        Ok(())
    }

    /// Drops the entries that a durable snapshot covers, and those that do not continue it.
    pub(in crate::log) fn apply_snapshot(&mut self, covered: SnapshotRef) {
        if self.covered.is_none_or(|known| known.index <= covered.index) {
            self.covered = Some(covered);
        }
        let Some(first) = self.entries.first().map(|first| first.index) else { return };
        // If the log begins right after the snapshot, the snapshot's last entry was in a removed segment.
        let Some(at) = covered.index.checked_sub(first) else { return };
        let at = usize::try_from(at).unwrap_or(usize::MAX);
        if self.entries.get(at).is_some_and(|entry| entry.term == covered.term) {
            self.entries.drain(..=at);
        } else {
            self.entries.clear();
        }
    }

    /// Returns the hard state and the entries, adjusted to the newest snapshot.
    ///
    /// A snapshot from the leader may be newer than the hard state in the log.
    pub(in crate::log) fn finish(self) -> Result<(HardState, Vec<Entry>), InconsistentRecords> {
        let base = self.covered.unwrap_or(SnapshotRef { index: 0, term: 0 });
        let last = self
            .entries
            .last()
            .map_or(base, |entry| SnapshotRef { index: entry.index, term: entry.term });
        let next = base.index.checked_add(1);
        let HardState { term, vote, commit } = self.hard_state;
        if self.entries.first().is_some_and(|first| Some(first.index) != next)
            || commit > last.index
        {
            return Err(InconsistentRecords);
        }
        let newest = term.max(last.term);
        let state = HardState {
            term: newest,
            // A vote is valid only in its own term. A vote in the newer term would be in the hard state.
            vote: if newest == term { vote } else { 0 },
            commit: commit.max(base.index),
        };
        Ok((state, self.entries))
    }
}
