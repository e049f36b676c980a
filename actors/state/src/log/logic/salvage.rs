//! Finds the entries of a damaged log that can still be trusted.
//!
//! A *hole* is a part of the log that cannot be read. A *run* is a sequence of entries that was once a part of the log, in this
//! order and without a gap. A run continues past a hole only if it is certain that the hole has held none of its entries.

use super::{
    Position,
    group::{self, GROUP_ALIGNMENT, RecordGroup},
    record::{LogRecord, SnapshotRef},
};
use crate::log::{Cipher, Entry};

/// Reads the segments one after the other, oldest first.
#[derive(Default)]
pub(in crate::log) struct Salvage {
    runs: Vec<Vec<Entry>>,
    /// Where the last intact group ends.
    end: Option<Position>,
    /// Whether a hole lies between the last entry and the next one.
    is_after_hole: bool,
    /// Whether a snapshot of a leader has replaced the entries of the last run.
    is_run_replaced: bool,
    /// The highest index that any intact record shows as committed.
    pub(in crate::log) committed_index: u64,
}

/// Where the next entry goes.
enum EntryPlace {
    /// It follows this many entries of the last run, and replaces the others.
    InLastRun {
        kept_count: usize,
    },
    InNewRun,
}

impl Salvage {
    /// Reads all intact groups of the next segment. Each group proves its own position, so the header of the file is not needed.
    pub(in crate::log) fn read(&mut self, cipher: &dyn Cipher, sequence: u64, bytes: &[u8]) {
        let mut position = Position::first_in(sequence);

        while position.offset < bytes.len() as u64 {
            if let Ok(group) = group::decode(cipher, bytes, position) {
                position = group.end;
                self.add_group(group);
            } else {
                position.offset += GROUP_ALIGNMENT as u64;
            }
        }
    }

    fn add_group(&mut self, group: RecordGroup) {
        let RecordGroup { header, records, end } = group;

        // The first group of a segment records where the previous segment ends.
        let begins_segment = header.position == Position::first_in(header.position.segment);
        let end_of_previous = if begins_segment { header.durable } else { header.position };
        self.is_after_hole |= self.end != Some(end_of_previous);
        self.end = Some(end);

        for record in records {
            match record {
                LogRecord::Entry(entry) => self.add_entry(entry),
                LogRecord::Snapshot(covered) => self.add_snapshot(covered),
                LogRecord::HardState(state) => self.note_commit(state.commit),
                LogRecord::Member(_) => {}
            }
        }
    }

    fn note_commit(&mut self, index: u64) {
        self.committed_index = self.committed_index.max(index);
    }

    fn add_snapshot(&mut self, covered: SnapshotRef) {
        self.note_commit(covered.index);

        let Some(run) = self.runs.last() else { return };
        let is_before_run = run[0].index > covered.index;
        if !is_before_run && position_of(run, covered).is_none() {
            self.is_run_replaced = true;
            self.drop_replaced_entries(covered);
        }
    }

    fn add_entry(&mut self, entry: Entry) {
        match self.place_of(&entry) {
            EntryPlace::InLastRun { kept_count } => {
                let run = self.runs.last_mut().expect("the entry continues it");
                run.truncate(kept_count);
                run.push(entry);
            }
            EntryPlace::InNewRun => {
                self.drop_replaced_entries(SnapshotRef { index: entry.index, term: entry.term });
                self.runs.push(vec![entry]);
            }
        }

        self.is_after_hole = false;
        self.is_run_replaced = false;
    }

    fn place_of(&self, entry: &Entry) -> EntryPlace {
        let Some(run) = self.runs.last() else { return EntryPlace::InNewRun };
        let last = run.last().expect("a run is never empty");

        // Neighbours of one term come from one leader, which never replaces its own entries.
        let is_neighbour = entry.index == last.index + 1 && entry.term == last.term;
        let is_uncertain = self.is_after_hole && !is_neighbour;
        let leaves_gap = entry.index > last.index + 1;
        if self.is_run_replaced || is_uncertain || leaves_gap {
            return EntryPlace::InNewRun;
        }

        EntryPlace::InLastRun { kept_count: run.partition_point(|kept| kept.index < entry.index) }
    }

    /// Drops the entries that were never committed, because a later term has put `successor` at their index or before.
    fn drop_replaced_entries(&mut self, successor: SnapshotRef) {
        for run in &mut self.runs {
            let is_replaced =
                |entry: &Entry| entry.index >= successor.index && entry.term < successor.term;
            if let Some(first) = run.iter().position(is_replaced) {
                run.truncate(first);
            }
        }
        self.runs.retain(|run| !run.is_empty());
    }

    /// Returns the newest entries that continue a snapshot without a gap.
    pub(in crate::log) fn entries_after(&self, snapshot: SnapshotRef) -> &[Entry] {
        let continuations = self.runs.iter().filter_map(|run| continuation(run, snapshot));
        let newest = continuations.max_by_key(|entries| recency(snapshot, entries));

        newest.unwrap_or_default()
    }
}

/// Returns the term and the index with which a log ends. Raft compares logs in this order too.
pub(in crate::log) fn recency(snapshot: SnapshotRef, entries: &[Entry]) -> (u64, u64) {
    entries.last().map_or((snapshot.term, snapshot.index), |last| (last.term, last.index))
}

/// Returns the part of a run after a snapshot, or `None` if the run does not continue that snapshot.
fn continuation(run: &[Entry], snapshot: SnapshotRef) -> Option<&[Entry]> {
    if run[0].index == snapshot.index + 1 && run[0].term >= snapshot.term {
        return Some(run);
    }

    let last_covered = position_of(run, snapshot)?;
    Some(&run[last_covered + 1..])
}

/// Returns where a run has the last entry of a snapshot.
fn position_of(run: &[Entry], snapshot: SnapshotRef) -> Option<usize> {
    let position = usize::try_from(snapshot.index.checked_sub(run[0].index)?).ok()?;

    (run.get(position)?.term == snapshot.term).then_some(position)
}
