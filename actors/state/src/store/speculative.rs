//! The speculative state of the leader: its store with all in-flight transactions applied.
//!
//! Decides which transactions wait for which entry, and their outcome when entries are committed,
//! rejected or superseded. It sends no messages.

use std::{collections::VecDeque, mem};

use bytes::Bytes;
use prost_types::Timestamp;

use super::{
    Changes, EntryPayload, ObjectWrite, SealedTransaction, TRANSACTION_BYTES_MAX, Transaction,
    View,
    waiters::{NotWritten, TransactionOutcome, TransactionWaiter},
};

/// The size at which a batch is closed.
const BATCH_BYTES_MAX: usize = 1 << 18;

/// The number of entries at which a batch is closed. The store runs that many transactions in a few
/// milliseconds, and then raft gets the batch.
pub(super) const BATCH_ENTRIES_MAX: usize = 128;

/// While raft has this many uncommitted entries, a batch waits until it is full or they are committed. Every batch
/// costs each member messages and a sync, so many writers are faster with few batches.
const BUSY_ENTRIES: usize = 8;

/// The store of a leader during one term.
pub(super) struct SpeculativeState {
    pub(super) term: u64,
    next_index: u64,
    /// The committed state with all in-flight transactions applied. It is not shared while a batch
    /// is open, so the transactions of the batch change it in place instead of copying it.
    head: View,
    /// The encoded size of the open batch.
    open_bytes: usize,
    open_entries: usize,
    /// Sealed transactions that are not committed, by index. The last `unproposed` are not proposed yet.
    in_flight: VecDeque<InFlightTransaction>,
    unproposed: usize,
}

/// One transaction with its log index.
struct InFlightTransaction {
    index: u64,
    /// The store after the transaction; only the last one of a batch has it.
    view: Option<View>,
    changes: Changes,
    writes: Vec<ObjectWrite>,
    data: EntryPayload,
    writer: TransactionWaiter,
    /// Transactions that wrote nothing and may have read this write.
    readers: Vec<TransactionWaiter>,
}

/// Consecutive entries for raft.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProposalBatch {
    pub(super) first_index: u64,
    pub(super) entries: Vec<EntryPayload>,
}

/// A committed transaction of this leader.
pub(super) struct CommittedTransaction {
    /// The store after the transaction, if it is the last one of its batch.
    pub(super) view: Option<View>,
    pub(super) changes: Changes,
    pub(super) writes: Vec<ObjectWrite>,
    waiting: Vec<TransactionWaiter>,
}

impl CommittedTransaction {
    /// Reports the commit to all waiting callers. The view must be published first.
    pub(super) fn resolve(self) {
        self.waiting.into_iter().for_each(|waiting| waiting.resolve(TransactionOutcome::Committed));
    }
}

impl SpeculativeState {
    /// Starts a term with the committed state and without in-flight transactions.
    pub(super) fn new(term: u64, next_index: u64, committed: &View) -> Self {
        Self {
            term,
            next_index,
            head: committed.clone(),
            open_bytes: 0,
            open_entries: 0,
            in_flight: VecDeque::new(),
            unproposed: 0,
        }
    }

    /// The committed state with all in-flight transactions applied.
    pub(super) fn head(&self) -> &View {
        &self.head
    }

    /// Begins a transaction on the speculative state. The caller returns it with
    /// [`SpeculativeState::finish`].
    pub(super) fn begin(&mut self, now: Timestamp) -> Transaction {
        Transaction::on(mem::take(&mut self.head), self.next_index, now)
    }

    /// Ends a transaction of [`SpeculativeState::begin`]. Its changes are reverted unless `wanted`.
    pub(super) fn finish(
        &mut self,
        transaction: Transaction,
        wanted: bool,
        now: Timestamp,
        waiting: TransactionWaiter,
    ) {
        if !wanted || transaction.is_empty() {
            self.head = transaction.rollback();
            return match self.in_flight.back_mut() {
                Some(last) => last.readers.push(waiting),
                None => waiting.resolve(TransactionOutcome::Committed),
            };
        }
        let (index, before) = (self.next_index, transaction.index());
        let sealed = transaction.seal(index, now);
        let request = sealed.encode(index);
        if request.len() > TRANSACTION_BYTES_MAX {
            self.head = sealed.view;
            self.head.revert(before, &sealed.changes);
            return waiting.resolve(TransactionOutcome::TooLarge { bytes: request.len() });
        }
        self.push(sealed, EntryPayload::Request(request.into()), waiting);
    }

    /// Closes the open batch. Its last transaction keeps the view after the whole batch.
    fn close_batch(&mut self) {
        (self.open_bytes, self.open_entries) = (0, 0);
        if let Some(last) = self.in_flight.back_mut() {
            last.view = Some(self.head.clone());
        }
    }

    /// Assigns the next index to a membership change, which writes no objects.
    pub(super) fn add_membership_change(
        &mut self,
        change: Bytes,
        now: Timestamp,
        waiting: impl FnOnce(u64) -> TransactionWaiter,
    ) {
        let index = self.next_index;
        let sealed = self.begin(now).seal(index, now);
        self.push(sealed, EntryPayload::Members(change), waiting(index));
    }

    fn push(&mut self, sealed: SealedTransaction, data: EntryPayload, writer: TransactionWaiter) {
        let SealedTransaction { view, changes, writes } = sealed;
        let index = view.index();
        self.head = view;
        self.next_index += 1;
        self.unproposed += 1;
        self.open_bytes += data.size();
        self.open_entries += 1;
        self.in_flight.push_back(InFlightTransaction {
            index,
            view: None,
            changes,
            writes,
            data,
            writer,
            readers: Vec::new(),
        });
        if self.open_bytes >= BATCH_BYTES_MAX || self.open_entries >= BATCH_ENTRIES_MAX {
            self.close_batch();
        }
    }

    /// Whether a closed batch is not proposed yet.
    pub(super) fn has_full_batch(&self) -> bool {
        self.unproposed > self.open_entries
    }

    /// Whether a batch should be proposed now.
    pub(super) fn is_batch_due(&self) -> bool {
        let proposed = self.in_flight.len() - self.unproposed;
        self.has_full_batch() || self.unproposed > 0 && proposed < BUSY_ENTRIES
    }

    /// Returns the next batch to propose.
    pub(super) fn next_batch(&mut self) -> Option<ProposalBatch> {
        let begin = self.in_flight.len() - self.unproposed;
        let first_index = self.in_flight.get(begin)?.index;
        if self.in_flight.range(begin..).all(|written| written.view.is_none()) {
            self.close_batch();
        }
        let mut entries = Vec::new();
        for written in self.in_flight.range_mut(begin..) {
            entries.push(written.data.take());
            written.writer.proposed();
            if written.view.is_some() {
                break;
            }
        }
        self.unproposed -= entries.len();
        Some(ProposalBatch { first_index, entries })
    }

    /// Drops the batch that raft rejected, which starts at `first_index`, and all transactions after it.
    pub(super) fn reject(&mut self, first_index: u64, reason: NotWritten, committed: &View) {
        let keep = self.in_flight.partition_point(|written| written.index < first_index);
        for (position, written) in self.in_flight.drain(keep..).enumerate() {
            let reason = if position == 0 { reason } else { NotWritten::DependencyFailed };
            written.writer.resolve(TransactionOutcome::NotWritten(reason));
            for reader in written.readers {
                reader.resolve(TransactionOutcome::NotWritten(NotWritten::DependencyFailed));
            }
        }
        self.unproposed = 0;
        (self.open_bytes, self.open_entries) = (0, 0);
        self.next_index = first_index;
        let last = self.in_flight.back().map(|written| written.view.clone());
        // Only whole batches are dropped, so the last remaining transaction ends a batch.
        self.head = last.map_or(committed.clone(), |view| view.expect("the last of its group"));
    }

    /// Handles an applied entry that is not a transaction of this term. Without in-flight
    /// transactions, the speculative state becomes the committed one.
    pub(super) fn applied(&mut self, committed: &View) {
        if self.in_flight.is_empty() {
            self.head = committed.clone();
        }
    }

    /// Handles a committed entry. Returns its transaction if this leader proposed it in this term.
    pub(super) fn committed(&mut self, index: u64, term: u64) -> Option<CommittedTransaction> {
        if term != self.term || self.in_flight.front()?.index != index {
            return None;
        }
        let InFlightTransaction { view, changes, writes, writer, mut readers, .. } =
            self.in_flight.pop_front()?;
        readers.insert(0, writer);
        Some(CommittedTransaction { view, changes, writes, waiting: readers })
    }

    /// Resolves all transactions after a loss of leadership. Proposed ones may still be committed,
    /// the others never will be.
    pub(super) fn leadership_lost(mut self) {
        if injected_bug!(TailDroppedSilently) {
            return mem::forget(self);
        }
        let proposed = self.in_flight.len() - self.unproposed;
        for (position, written) in self.in_flight.drain(..).enumerate() {
            written.writer.resolve(match position < proposed {
                true => TransactionOutcome::OutcomeUnknown,
                false => TransactionOutcome::NotWritten(NotWritten::NotLeader),
            });
            for reader in written.readers {
                reader.resolve(TransactionOutcome::NotWritten(NotWritten::NotLeader));
            }
        }
    }
}
