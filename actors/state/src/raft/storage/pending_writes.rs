//! Data that is not durable yet, and the messages that must wait for it.
//!
//! One write is in progress at a time; data that arrives meanwhile is part of the next one.

use std::collections::VecDeque;

use raft::eraftpb::Message;

use crate::log::{Entry, HardState, Snapshot};

#[derive(Default)]
pub(in crate::raft) struct PendingWrites {
    next: WriteBatch,
    /// The newest hard state. If only the commit index has changed, it is written together with
    /// other data: the leader sends a lost commit index again.
    hard_state: Option<HardState>,
    held: VecDeque<HeldMessages>,
    /// The write in progress.
    writing: Option<WriteInFlight>,
    /// The highest commit index that is durable.
    durable_commit: u64,
}

struct WriteInFlight {
    /// The number of the last element of `held` that the write covers.
    number: u64,
    /// The commit index that the write contains.
    commit: u64,
}

/// One write to the log.
#[derive(Default)]
pub(in crate::raft) struct WriteBatch {
    pub(in crate::raft) snapshot: Option<Snapshot>,
    pub(in crate::raft) entries: Vec<Entry>,
    pub(in crate::raft) hard_state: Option<HardState>,
}

/// The number of a `Ready`, and the messages that are sent when its data is durable.
pub(in crate::raft) struct HeldMessages {
    pub(in crate::raft) number: u64,
    /// Whether the term or the vote changes. No other member may learn of it before it is durable.
    pub(in crate::raft) elects: bool,
    pub(in crate::raft) messages: Vec<Message>,
}

impl WriteBatch {
    pub(in crate::raft) fn is_empty(&self) -> bool {
        self.snapshot.is_none() && self.entries.is_empty() && self.hard_state.is_none()
    }
}

impl PendingWrites {
    /// `durable_commit` is the commit index that an incarnation has read from the log.
    pub(in crate::raft) fn new(durable_commit: u64) -> Self {
        Self { durable_commit, ..Self::default() }
    }

    pub(in crate::raft) fn hold(&mut self, held: HeldMessages) {
        if held.elects {
            self.next.hard_state = self.hard_state;
        }
        self.held.push_back(held);
    }

    pub(in crate::raft) fn durable_commit(&self) -> u64 {
        self.durable_commit
    }

    /// Includes the newest hard state in the next write, even if only the commit index has changed.
    pub(in crate::raft) fn require_commit_write(&mut self) {
        self.next.hard_state = self.hard_state;
    }

    pub(in crate::raft) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = Some(hard_state);
    }

    /// Adds a snapshot to the next write. It replaces all entries before it.
    pub(in crate::raft) fn add_snapshot(&mut self, snapshot: Snapshot) {
        self.next.entries.clear();
        self.next.snapshot = Some(snapshot);
    }

    /// Adds entries to the next write. They replace all entries from the index of the first one on.
    pub(in crate::raft) fn add_entries(&mut self, entries: impl IntoIterator<Item = Entry>) {
        let mut entries = entries.into_iter().peekable();
        if let Some(first) = entries.peek() {
            let keep = self.next.entries.partition_point(|entry| entry.index < first.index);
            self.next.entries.truncate(keep);
        }
        self.next.entries.extend(entries);
    }

    /// Whether a new term or vote is not durable yet.
    pub(in crate::raft) fn changes_term_or_vote(&self) -> bool {
        self.held.iter().any(|held| held.elects)
    }

    pub(in crate::raft) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// Returns the next write, unless one is in progress. The caller calls
    /// [`PendingWrites::complete_write`] when the write is durable, or at once if it is empty.
    pub(in crate::raft) fn begin(&mut self) -> Option<WriteBatch> {
        if self.writing.is_some() {
            return None;
        }
        let number = self.held.back()?.number;
        let mut batch = std::mem::take(&mut self.next);
        if !batch.is_empty() {
            batch.hard_state = self.hard_state.take();
        }
        let commit = batch.hard_state.map_or(0, |state| state.commit);
        self.writing = Some(WriteInFlight { number, commit });
        Some(batch)
    }

    /// Completes the write in progress. Returns the last number that it covers, and the messages
    /// that can be sent now.
    pub(in crate::raft) fn complete_write(&mut self) -> Option<(u64, Vec<Message>)> {
        let WriteInFlight { number, commit } = self.writing.take()?;
        self.durable_commit = self.durable_commit.max(commit);
        let covered = self.held.partition_point(|held| held.number <= number);
        let messages = self.held.drain(..covered).flat_map(|held| held.messages).collect();
        Some((number, messages))
    }
}
