//! The keys that a control loop has yet to process, and the position of its resync.

use std::{collections::BTreeSet, ops::Bound};

use protocol::id::Id;

use super::{KEYS_MAX, Reconciler};

/// The keys that a control loop still has to process.
#[derive(Debug)]
pub struct WorkQueue<K> {
    pub(super) pending: BTreeSet<K>,
    /// The key at which the next pass starts. A key that is enqueued continuously cannot starve the
    /// keys after it.
    pub(super) next_key: Bound<K>,
    /// The maximum number of keys for the next transaction.
    pub(super) keys_max: usize,
    /// Whether a transaction is in flight, or the delay after one has not elapsed.
    pub(super) has_transaction: bool,
    /// How many transactions in a row were not committed.
    pub(super) failures: u32,
    /// Whether the next pass is scheduled.
    pub(super) is_pass_scheduled: bool,
    pub(super) resync_scan: Option<ResyncScan>,
}

/// A scan of the whole store, in the order of IDs. The store reports changes to objects that were
/// already scanned.
#[derive(Debug, Default)]
pub(super) struct ResyncScan {
    /// The last scanned ID.
    pub(super) after: Option<Id>,
    /// Where the scan ends. `None` is the end of the store.
    until: Option<Id>,
    /// If set, the scan starts over at the end of the store and continues up to this ID.
    again: Option<Id>,
    /// Whether this is a periodic resync. It only guards against bugs and should find no work.
    pub(super) is_periodic: bool,
}

impl ResyncScan {
    /// Extends the scan so that it covers every object from now on. It continues at its position:
    /// if every request started it over, it might never reach the end.
    fn around(self) -> Self {
        Self { again: self.after.clone(), after: self.after, until: None, is_periodic: false }
    }

    /// Returns the rest of the scan after the ID `last`. `None` for `last` is the end of the store.
    pub(super) fn behind(self, last: Option<Id>) -> Option<Self> {
        let is_over =
            last.is_none() || self.until.as_ref().is_some_and(|until| last.as_ref() >= Some(until));
        match (is_over, self.again) {
            (false, again) => Some(Self { after: last, again, ..self }),
            (true, Some(again)) => Some(Self { until: Some(again), ..Self::default() }),
            (true, None) => None,
        }
    }
}

impl<K> Default for WorkQueue<K> {
    fn default() -> Self {
        Self {
            pending: BTreeSet::new(),
            next_key: Bound::Unbounded,
            keys_max: KEYS_MAX,
            has_transaction: false,
            failures: 0,
            is_pass_scheduled: false,
            resync_scan: None,
        }
    }
}

impl<K: Ord> WorkQueue<K> {
    /// Adds keys to the queue.
    pub fn enqueue(&mut self, keys: impl IntoIterator<Item = K>) {
        self.pending.extend(keys);
    }

    /// Starts a resync: all keys of the store are processed, a limited number at a time.
    pub fn enqueue_all(&mut self) {
        self.resync_scan = Some(self.resync_scan.take().unwrap_or_default().around());
    }

    /// Starts a periodic resync, unless a scan is in progress. That one was requested, or has taken a
    /// whole interval.
    pub(super) fn begin_periodic_resync(&mut self) {
        self.resync_scan.get_or_insert(ResyncScan { is_periodic: true, ..ResyncScan::default() });
    }

    /// Puts back keys that a transaction has received but not decided about. The next pass starts
    /// there.
    pub(super) fn requeue<R: Reconciler<Key = K>>(&mut self, keys: BTreeSet<K>)
    where
        K: Clone,
    {
        if let Some(first) = keys.iter().find(|key| R::is_round_robin(key)) {
            self.next_key = Bound::Included(first.clone());
        }
        self.pending.extend(keys);
    }
}
