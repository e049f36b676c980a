//! The last applied transactions, complete and in order, for watches on any thread.
//!
//! Unlike the events of subscribers, they are not coalesced. A reader that falls behind the cache
//! gets an error.

use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use bytes::Bytes;
use imbl::Vector;
use prost::Message;
use protocol::{
    objects::Object,
    wire::{InternalRaftRequest, StoreAction},
};
use tokio::sync::Notify;

use super::{Changes, CommittedEntry, ObjectWrite};

/// How many transactions are kept.
const TRANSACTIONS_MAX: usize = 4096;

/// Their maximum total size, encoded.
const BYTES_MAX: usize = 16 << 20;

/// How many transactions a reader gets at once.
const PAGE: usize = 256;

/// An applied transaction.
#[derive(Debug)]
pub struct AppliedTransaction {
    index: u64,
    data: Bytes,
    changes: Option<Arc<Changes>>,
    writes: Vec<ObjectWrite>,
    actions: OnceLock<Vec<StoreAction>>,
}

impl AppliedTransaction {
    pub(super) fn new(
        index: u64,
        data: Bytes,
        changes: Arc<Changes>,
        writes: Vec<ObjectWrite>,
    ) -> Self {
        Self { index, data, changes: Some(changes), writes, actions: OnceLock::new() }
    }

    /// A transaction from the log that the cache no longer holds.
    pub fn from_log(CommittedEntry { index, data, .. }: CommittedEntry) -> Self {
        let write = |action: StoreAction| {
            Some(ObjectWrite { kind: action.action(), object: Object::from_target(action.target?) })
        };
        let writes = decode(&data).into_iter().filter_map(write).collect();
        Self { index, data, changes: None, writes, actions: OnceLock::new() }
    }

    /// The index of its log entry, which is the version of the objects that it wrote.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Its writes in order. They share their objects with the store.
    pub(crate) fn writes(&self) -> &[ObjectWrite] {
        &self.writes
    }

    /// The actions of its log entry, for the simulation. They are decoded once, and then take many times the
    /// memory of the entry.
    pub fn actions(&self) -> &[StoreAction] {
        self.actions.get_or_init(|| decode(&self.data))
    }

    /// Its changes, with every object before and after; `None` if the transaction was read from the log.
    pub fn changes(&self) -> Option<&Changes> {
        self.changes.as_deref()
    }
}

fn decode(entry: &Bytes) -> Vec<StoreAction> {
    InternalRaftRequest::decode(entry.clone()).map(|request| request.action).unwrap_or_default()
}

/// Transactions without a gap, oldest first.
#[derive(Debug, Default)]
pub struct TransactionPage {
    /// The transactions.
    pub transactions: Vec<Arc<AppliedTransaction>>,
    /// The index up to which the page is complete.
    pub up_to: u64,
}

/// The cache no longer holds some of the requested transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooOld;

/// The last applied transactions. Clones share the cache, and it survives restarts of the store actor.
#[derive(Clone, Default)]
pub struct WatchCache(Arc<CacheState>);

#[derive(Default)]
struct CacheState {
    recent: ArcSwap<CacheWindow>,
    updated: Notify,
}

/// Every transaction after `begins`, up to `last`.
#[derive(Clone, Default)]
struct CacheWindow {
    begins: u64,
    last: u64,
    bytes: usize,
    transactions: Vector<Arc<AppliedTransaction>>,
}

impl WatchCache {
    /// The next transactions after an index; an empty page if there are none yet.
    pub fn after(&self, index: u64) -> Result<TransactionPage, TooOld> {
        let recent = self.0.recent.load();
        if index < recent.begins {
            return Err(TooOld);
        }
        let all = &recent.transactions;
        let known = match all.binary_search_by(|one| one.index.cmp(&index)) {
            Ok(found) => found + 1,
            Err(place) => place,
        };
        let transactions: Vec<_> =
            (known..all.len()).take(PAGE).map(|at| all[at].clone()).collect();
        let is_whole = known + transactions.len() == all.len();
        let last = transactions.last().filter(|_| !is_whole);
        let up_to = last.map_or(recent.last, |one| one.index).max(index);
        Ok(TransactionPage { transactions, up_to })
    }

    /// The index after which the cache holds every transaction.
    pub fn oldest_index(&self) -> u64 {
        self.0.recent.load().begins
    }

    /// Waits until an entry after `index` is applied.
    pub async fn changed(&self, index: u64) {
        loop {
            let news = self.0.updated.notified();
            if self.0.recent.load().last > index {
                return;
            }
            news.await;
        }
    }

    /// Adds the transactions up to `last`. Those that a restarted store applies again are ignored.
    pub(super) fn push(&self, applied: impl IntoIterator<Item = AppliedTransaction>, last: u64) {
        let mut recent = CacheWindow::clone(&self.0.recent.load());
        for one in applied {
            if one.index > recent.last {
                recent.bytes += one.data.len();
                recent.transactions.push_back(Arc::new(one));
            }
        }
        recent.last = recent.last.max(last);
        recent.evict();
        self.publish(recent);
    }

    /// Clears the cache after a snapshot, unless the cache already includes its index.
    pub(super) fn reset(&self, index: u64) {
        if index > self.0.recent.load().last {
            self.publish(CacheWindow { begins: index, last: index, ..CacheWindow::default() });
        }
    }

    fn publish(&self, recent: CacheWindow) {
        self.0.recent.store(Arc::new(recent));
        self.0.updated.notify_waiters();
    }
}

impl CacheWindow {
    fn evict(&mut self) {
        while self.transactions.len() > TRANSACTIONS_MAX || self.bytes > BYTES_MAX {
            let Some(oldest) = self.transactions.pop_front() else { return };
            self.bytes -= oldest.data.len();
            self.begins = oldest.index;
        }
    }
}
