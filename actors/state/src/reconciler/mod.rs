//! The shared part of the leader's control loops. A loop is a [`Reconciler`], which supplies keys and
//! decisions, and one actor, [`ControlLoop`], runs them all. One transaction is in flight at a time; keys that
//! arrive meanwhile go into the next one. `docs/internals/design/reconciler.md` contains a complete control
//! loop. `pipeline.rs` is for loops that decide before the transaction.

mod actor;
mod capacity;
mod key_page;
mod pass;
pub mod pipeline;
#[cfg(test)]
mod tests;
mod work_queue;

use std::{collections::BTreeSet, fmt, time::Duration};

use actors_runtime::supervision::ExponentialBackoff;
use futures_util::future::LocalBoxFuture;
use prost_types::Timestamp;
use protocol::id::Id;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep};

pub use self::{
    actor::ControlLoop,
    capacity::{TransactionCapacity, USUAL_BYTES, encoded_bytes, fill_transactions, weight},
    key_page::{KeyPage, key_page, node_keys, project_keys, service_keys, state_keys, task_keys},
    work_queue::WorkQueue,
};
use crate::store::{
    self, CHANGES_PER_TRANSACTION, Changes, Store, TransactError, Transaction, View,
};

/// The interval between periodic resyncs. A resync reads every task of the cluster. It only guards
/// against bugs in the loop itself, because the store reports every change.
const RESYNC_INTERVAL: Duration = Duration::from_secs(300);

/// The delay after a transaction that was not written, or whose outcome is unknown. Raft is busy,
/// or leadership is changing, which takes about as long.
pub const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The delay by the number of such transactions in a row.
const RETRY_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: RETRY_DELAY, max: Duration::from_secs(3) };

/// Counts a failed transaction, and returns the delay before the next one.
fn retry_delay(failures: &mut u32) -> Duration {
    *failures = failures.saturating_add(1);
    RETRY_BACKOFF.delay(*failures)
}

/// The maximum number of keys for one transaction. It can hardly write more, and evaluating keys
/// that do not fit is wasted work.
const KEYS_MAX: usize = 2 * CHANGES_PER_TRANSACTION;

/// The maximum number of keys that a pass evaluates, and of objects that it scans, before other
/// messages are handled.
const KEYS_PER_PASS_MAX: usize = 2_000;

/// Decides on the speculative state, writes, and returns the keys that did not fit.
pub type ReconcileFn<K> =
    Box<dyn FnOnce(&mut Transaction) -> Result<BTreeSet<K>, store::Error> + Send>;

/// A call to something outside the store. It resolves to the function that records its result.
pub type ExternalCall<R> = LocalBoxFuture<'static, FinishCall<R>>;

/// Records the result of an [`ExternalCall`].
pub type FinishCall<R> = Box<dyn FnOnce(&mut R, &mut WorkQueue<<R as Reconciler>::Key>)>;

/// The result of planning a key.
#[derive(Debug)]
pub struct ReconcilePlan<K> {
    /// The keys for the next transaction.
    pub keys: Vec<K>,
    /// The key that remains pending until the next pass, because it needs more reads than one pass
    /// allows, or because other keys precede it.
    pub remaining: Option<K>,
}

/// The inputs of one transaction.
pub struct ReconcileContext<'a, K> {
    /// The committed view on which the keys were planned.
    pub view: &'a View,
    /// Takes keys for a later transaction.
    pub queue: &'a mut WorkQueue<K>,
    /// The wall clock.
    pub now: Timestamp,
    /// Random numbers for this transaction alone.
    pub random: StdRng,
}

/// A control loop of the leader. For each key, it compares observed and desired state and writes
/// the difference.
pub trait Reconciler: Sized + Unpin + 'static {
    /// What one decision is about, usually an ID.
    type Key: Clone + Ord + Send + Unpin + fmt::Debug + 'static;

    /// The name of the actor and of its subscription.
    const NAME: &'static str;

    /// Whether the loop gets store events and resyncs. Otherwise only its timer enqueues keys.
    const FOLLOWS_STORE: bool = true;

    /// Whether the loop starts only when everything that earlier incarnations have written is committed.
    const NEEDS_BARRIER: bool = false;

    /// Enqueues every key that committed changes may affect.
    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<Self::Key>);

    /// Enqueues all keys: the loop has just started, or has missed changes.
    fn on_resync(&mut self, _: &View, queue: &mut WorkQueue<Self::Key>) {
        queue.enqueue_all();
    }

    /// Returns the keys of at most `count` objects after an ID.
    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<Self::Key>;

    /// Whether a key needs a transaction according to the committed view. In-flight changes are
    /// reported once they are committed, so the store's thread has no work with keys that need
    /// nothing yet. A loop implements either this or [`Self::plan`].
    fn is_needed(&self, _: &View, _: &Self::Key) -> bool {
        true
    }

    /// Whether a key takes turns with others. Keys that do not are processed first, and must be
    /// lower.
    fn is_round_robin(_: &Self::Key) -> bool {
        true
    }

    /// Whether the pending keys already cover a key, so that no store event has to report it.
    fn is_covered(_: &BTreeSet<Self::Key>, _: &Self::Key) -> bool {
        false
    }

    /// Returns the keys to decide about for `key`: by default `key` itself, if it is needed. A key
    /// that requires much work can be split into many smaller ones, over several passes. Every
    /// object that is read decrements `reads_left`.
    fn plan(
        &mut self,
        view: &View,
        key: Self::Key,
        reads_left: &mut usize,
    ) -> ReconcilePlan<Self::Key> {
        *reads_left = reads_left.saturating_sub(1);
        let needed = self.is_needed(view, &key).then_some(key);
        ReconcilePlan { keys: needed.into_iter().collect(), remaining: None }
    }

    /// Returns the closure that decides about `keys`.
    fn reconcile(
        &mut self,
        keys: BTreeSet<Self::Key>,
        context: ReconcileContext<'_, Self::Key>,
    ) -> ReconcileFn<Self::Key>;

    /// When [`Self::on_timer`] is called next. The actor asks after every event and pass.
    fn wake_at(&self) -> Option<Instant> {
        None
    }

    /// Enqueues the keys whose time has come. [`Self::wake_at`] must be later afterwards.
    fn on_timer(&mut self, _: &View, _: &mut WorkQueue<Self::Key>) {}

    /// Returns the calls that begin now. The actor asks after every event and pass.
    fn start_calls(&mut self, _: &View) -> Vec<ExternalCall<Self>> {
        Vec::new()
    }
}

type TransactionResult<T> = Result<T, TransactError<store::Error>>;

/// The barrier: waits until everything written so far is committed, by earlier incarnations as well. A view
/// that is taken afterwards contains it.
pub async fn wait_until_committed(store: &Store) {
    let mut failures = 0;
    while store.transact(|_| Ok::<_, store::Error>(())).await.is_err() {
        sleep(retry_delay(&mut failures)).await;
    }
}
