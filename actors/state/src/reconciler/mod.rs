//! The work queue and the transactions of a control loop. One transaction is in flight at a time;
//! keys that arrive meanwhile go into the next one. `docs/internals/design/reconciler.md` contains a complete
//! control loop. `pipeline.rs` is for loops that decide before the transaction.

mod capacity;
pub mod pipeline;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt, iter, mem, ops::Bound, time::Duration};

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use actors_runtime::supervision::{ExponentialBackoff, Supervised, fail};
use protocol::{
    id::{Id, NodeId, ServiceId, TaskId},
    objects::Task,
};
use tokio::time::sleep;

pub use capacity::{TransactionCapacity, USUAL_BYTES, encoded_bytes, fill_transactions, weight};

use crate::store::{self, CHANGES_PER_TRANSACTION, Store, TransactError, Transaction, View};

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

/// The maximum number of objects that a pass scans while other keys are pending. Their changes must
/// fit into the transaction beside those of the other keys, or they would have to wait.
const SCANNED_WITH_PENDING_MAX: usize = KEYS_MAX / 4;

/// Decides on the speculative state, writes, and returns the keys that did not fit.
pub type ReconcileFn<K> =
    Box<dyn FnOnce(&mut Transaction) -> Result<BTreeSet<K>, store::Error> + Send>;

/// The keys that a control loop still has to process.
#[derive(Debug)]
pub struct WorkQueue<K> {
    pending: BTreeSet<K>,
    /// The key at which the next pass starts. A key that is enqueued continuously cannot starve the
    /// keys after it.
    next_key: Bound<K>,
    /// The maximum number of keys for the next transaction.
    keys_max: usize,
    /// Whether a transaction is in flight, or the delay after one has not elapsed.
    has_transaction: bool,
    /// How many transactions in a row were not committed.
    failures: u32,
    /// Whether the next pass is scheduled.
    is_pass_scheduled: bool,
    resync_scan: Option<ResyncScan>,
}

/// A scan of the whole store, in the order of IDs. The store reports changes to objects that were
/// already scanned.
#[derive(Debug, Default)]
struct ResyncScan {
    /// The last scanned ID.
    after: Option<Id>,
    /// Where the scan ends. `None` is the end of the store.
    until: Option<Id>,
    /// If set, the scan starts over at the end of the store and continues up to this ID.
    again: Option<Id>,
    /// Whether this is a periodic resync. It only guards against bugs and should find no work.
    is_periodic: bool,
}

impl ResyncScan {
    /// Extends the scan so that it covers every object from now on. It continues at its position:
    /// if every request started it over, it might never reach the end.
    fn around(self) -> Self {
        Self { again: self.after.clone(), after: self.after, until: None, is_periodic: false }
    }

    /// Returns the rest of the scan after the ID `last`. `None` for `last` is the end of the store.
    fn behind(self, last: Option<Id>) -> Option<Self> {
        let is_over =
            last.is_none() || self.until.as_ref().is_some_and(|until| last.as_ref() >= Some(until));
        match (is_over, self.again) {
            (false, again) => Some(Self { after: last, again, ..self }),
            (true, Some(again)) => Some(Self { until: Some(again), ..Self::default() }),
            (true, None) => None,
        }
    }
}

/// The keys of the next objects in the store.
#[derive(Debug)]
pub struct KeyPage<K> {
    pub keys: BTreeSet<K>,
    /// The last scanned ID, or `None` at the end of the store.
    pub last: Option<Id>,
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

    /// Puts back keys that a transaction has received but not decided about. The next pass starts
    /// there.
    fn requeue<P: Reconciler<Key = K>>(&mut self, keys: BTreeSet<K>)
    where
        K: Clone,
    {
        if let Some(first) = keys.iter().find(|key| P::is_round_robin(key)) {
            self.next_key = Bound::Included(first.clone());
        }
        self.pending.extend(keys);
    }

    /// The number of pending keys.
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// Whether no key is pending.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}

/// Returns the keys of the next `count` tasks after an ID.
pub fn task_keys<K: Ord, I: IntoIterator<Item = K>>(
    view: &View,
    after: Option<&Id>,
    count: usize,
    keys: impl Fn(&Task) -> I,
) -> KeyPage<K> {
    let after = after.map(|id| TaskId::from(id.clone()));
    let tasks = view.tasks_after(after.as_ref());
    key_page(tasks, count, |task| task.id.as_id(), |task| keys(task))
}

/// Returns the keys of the next `count` nodes after an ID.
pub fn node_keys<K: Ord, I: IntoIterator<Item = K>>(
    view: &View,
    after: Option<&Id>,
    count: usize,
    keys: impl Fn(&NodeId) -> I,
) -> KeyPage<K> {
    let after = after.map(|id| NodeId::from(id.clone()));
    let nodes = view.nodes_after(after.as_ref());
    key_page(nodes, count, |node| node.id.as_id(), |node| keys(&node.id))
}

/// Returns the keys of the next `count` services after an ID. Deleted services that still have
/// tasks are included.
pub fn service_keys<K: Ord, I: IntoIterator<Item = K>>(
    view: &View,
    after: Option<&Id>,
    count: usize,
    keys: impl Fn(&ServiceId) -> I,
) -> KeyPage<K> {
    let after = after.map(|id| ServiceId::from(id.clone()));
    let first = view.service_after(after.as_ref());
    let services = iter::successors(first, |last| view.service_after(Some(last)));
    key_page(services, count, |id| id.as_id(), keys)
}

/// Returns the keys of the first `count` objects, which are ordered by their IDs.
pub fn key_page<T, K: Ord, I: IntoIterator<Item = K>>(
    objects: impl Iterator<Item = T>,
    count: usize,
    id: impl Fn(&T) -> &Id,
    keys: impl Fn(&T) -> I,
) -> KeyPage<K> {
    let objects: Vec<_> = objects.take(count).collect();
    let last = objects.last().filter(|_| objects.len() == count).map(|last| id(last).clone());
    KeyPage { keys: objects.iter().flat_map(keys).collect(), last }
}

/// The result of planning a key.
#[derive(Debug)]
pub struct ReconcilePlan<K> {
    /// The keys for the next transaction.
    pub keys: Vec<K>,
    /// The key that remains pending until the next pass, because it needs more reads than one pass
    /// allows, or because other keys precede it.
    pub remaining: Option<K>,
}

/// A control loop of the leader. For each key, it compares observed and desired state and writes
/// the difference.
pub trait Reconciler: Supervised {
    /// What one decision is about, usually an ID.
    type Key: Clone + Ord + Send + fmt::Debug + 'static;

    fn queue(&mut self) -> &mut WorkQueue<Self::Key>;

    fn store(&self) -> &Store;

    /// Returns the keys of at most `count` objects after an ID.
    fn next(
        &mut self,
        view: &View,
        after: Option<&Id>,
        count: usize,
        ctx: &mut Context<Self>,
    ) -> KeyPage<Self::Key>;

    /// Whether a key needs a transaction according to the committed view. In-flight changes are
    /// reported once they are committed, so the store's thread has no work with keys that need
    /// nothing yet.
    fn is_needed(&self, view: &View, key: &Self::Key) -> bool;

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
    fn reconcile(&mut self, keys: BTreeSet<Self::Key>) -> ReconcileFn<Self::Key>;
}

/// Schedules the periodic resync.
pub fn schedule_resync<P: Reconciler>(ctx: &mut Context<P>) {
    ctx.run_interval(RESYNC_INTERVAL, |reconciler, ctx| {
        // A scan in progress was requested, or has taken a whole interval.
        reconciler
            .queue()
            .resync_scan
            .get_or_insert(ResyncScan { is_periodic: true, ..ResyncScan::default() });
        process_queue(reconciler, ctx);
    });
}

/// Processes the pending keys, unless a transaction is in flight.
pub fn process_queue<P: Reconciler>(reconciler: &mut P, ctx: &mut Context<P>) {
    if reconciler.queue().has_transaction && !injected_bug!(SlotsOfCommitted) {
        return;
    }
    let view = reconciler.store().view();
    let mut due = mem::take(&mut reconciler.queue().pending);
    let mut share = if due.is_empty() { KEYS_PER_PASS_MAX } else { SCANNED_WITH_PENDING_MAX };
    let mut reads_left = KEYS_PER_PASS_MAX - share;
    let (mut scanned, is_periodic) = scan_store(reconciler, &view, share, ctx);
    if is_periodic {
        scanned.retain(|key| !P::is_covered(&due, key));
    }
    let announced: BTreeSet<_> = scanned.iter().filter(|key| due.remove(key)).cloned().collect();
    let mut keys = BTreeSet::new();
    let announced = is_periodic.then_some(&announced);
    let mut turn = Bound::Unbounded;
    due.extend(plan(reconciler, &view, scanned, &mut turn, &mut share, &mut keys, announced));
    reads_left += share;
    turn = mem::replace(&mut reconciler.queue().next_key, Bound::Unbounded);
    let mut due = plan(reconciler, &view, due, &mut turn, &mut reads_left, &mut keys, None);
    let keys_max = reconciler.queue().keys_max;
    while keys.len() > keys_max {
        due.extend(keys.pop_last());
    }
    if !due.is_empty() {
        reconciler.queue().next_key = turn;
    }
    reconciler.queue().pending = due;
    if keys.is_empty() {
        return schedule_pass(reconciler, ctx);
    }
    reconciler.queue().has_transaction = true;
    let (asked, decide) = (keys.clone(), reconciler.reconcile(keys));
    let outcome = reconciler.store().transact(decide);
    let outcome = outcome.into_actor(reconciler);
    ctx.spawn(
        outcome.map(|outcome, reconciler, ctx| finish_transaction(reconciler, ctx, asked, outcome)),
    );
}

/// Continues the scan of the store by `count` objects. Also returns whether it is a periodic
/// resync, which should find no work.
fn scan_store<P: Reconciler>(
    reconciler: &mut P,
    view: &View,
    count: usize,
    ctx: &mut Context<P>,
) -> (BTreeSet<P::Key>, bool) {
    let Some(scan) = reconciler.queue().resync_scan.take() else { return (BTreeSet::new(), false) };
    let is_periodic = scan.is_periodic;
    let KeyPage { keys, last } = reconciler.next(view, scan.after.as_ref(), count, ctx);
    reconciler.queue().resync_scan = scan.behind(last);
    (keys, is_periodic)
}

/// Plans keys in turn until there are enough for a transaction or `reads_left` is exhausted, and returns
/// the keys that are still pending. `announced` is set during a periodic resync: only the keys that
/// it contains should need work.
fn plan<P: Reconciler>(
    reconciler: &mut P,
    view: &View,
    mut due: BTreeSet<P::Key>,
    turn: &mut Bound<P::Key>,
    reads_left: &mut usize,
    keys: &mut BTreeSet<P::Key>,
    announced: Option<&BTreeSet<P::Key>>,
) -> BTreeSet<P::Key> {
    let keys_max = reconciler.queue().keys_max;
    let (earlier_count, mut rest) = (keys.len(), Vec::new());
    while *reads_left > 0
        && keys.len() < keys_max
        && let Some(key) = {
            let has_turns =
                keys.len() > earlier_count && keys.last().is_some_and(P::is_round_robin);
            pop_key::<P>(&mut due, turn, !has_turns)
        }
    {
        let is_unreported = announced.is_some_and(|announced| !announced.contains(&key));
        let planned = reconciler.plan(view, key.clone(), reads_left);
        if is_unreported && !planned.keys.is_empty() {
            let count = planned.keys.len();
            tracing::warn!(?key, count, "resync found work that no store event had reported");
        }
        keys.extend(planned.keys);
        rest.extend(planned.remaining);
    }
    due.extend(rest);
    due
}

/// Takes the next key in turn. The keys of one transaction never wrap around from the last to the
/// first: if it has no capacity for all of them, the lowest remaining key is the next one.
fn pop_key<P: Reconciler>(
    due: &mut BTreeSet<P::Key>,
    turn: &mut Bound<P::Key>,
    may_begin_again: bool,
) -> Option<P::Key> {
    let first = due.first()?;
    if !P::is_round_robin(first) {
        return due.pop_first();
    }
    let next = due.range((turn.as_ref(), Bound::Unbounded)).next();
    let next = next.or(may_begin_again.then_some(first))?.clone();
    *turn = Bound::Excluded(next.clone());
    due.take(&next)
}

/// Schedules the next pass if any work remains. Other messages are handled first.
fn schedule_pass<P: Reconciler>(reconciler: &mut P, ctx: &mut Context<P>) {
    let queue = reconciler.queue();
    let is_over = queue.pending.is_empty() && queue.resync_scan.is_none();
    if !is_over && !queue.is_pass_scheduled {
        queue.is_pass_scheduled = true;
        ctx.run_later(Duration::ZERO, |reconciler, ctx| {
            reconciler.queue().is_pass_scheduled = false;
            process_queue(reconciler, ctx);
        });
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

fn finish_transaction<P: Reconciler>(
    reconciler: &mut P,
    ctx: &mut Context<P>,
    mut asked: BTreeSet<P::Key>,
    outcome: TransactionResult<BTreeSet<P::Key>>,
) {
    let pause = match outcome {
        Ok(left) => {
            reconciler.queue().keys_max = KEYS_MAX;
            reconciler.queue().failures = 0;
            reconciler.queue().requeue::<P>(left);
            Duration::ZERO
        }
        // The decision and the write used the same state of the store, so only a bug in this loop
        // can cause an error.
        Err(TransactError::Aborted(error)) => fail(&error),
        Err(error @ TransactError::NotWritten(_)) => {
            tracing::debug!(%error, "transaction not committed, retrying");
            reconciler.queue().requeue::<P>(asked);
            retry_delay(&mut reconciler.queue().failures)
        }
        Err(error @ TransactError::OutcomeUnknown) => {
            tracing::debug!(%error, "transaction outcome unknown, waiting for barrier");
            reconciler.queue().requeue::<P>(asked);
            let store = reconciler.store().clone();
            let pause = retry_delay(&mut reconciler.queue().failures);
            let committed = async move {
                sleep(pause).await;
                wait_until_committed(&store).await;
            };
            ctx.spawn(committed.into_actor(reconciler).map(|(), reconciler, ctx| {
                reconciler.queue().has_transaction = false;
                process_queue(reconciler, ctx);
            }));
            return;
        }
        Err(error @ TransactError::TooLarge { .. }) => {
            // The number of keys is halved until the oversized one is alone.
            if asked.len() == 1 {
                let key = asked.pop_first();
                tracing::error!(
                    ?key,
                    %error,
                    "reconcile result exceeds transaction size limit, key dropped"
                );
            }
            reconciler.queue().keys_max = (asked.len() / 2).max(1);
            reconciler.queue().requeue::<P>(asked);
            Duration::ZERO
        }
    };
    if pause.is_zero() {
        reconciler.queue().has_transaction = false;
        process_queue(reconciler, ctx);
    } else {
        ctx.run_later(pause, |reconciler, ctx| {
            reconciler.queue().has_transaction = false;
            process_queue(reconciler, ctx);
        });
    }
}
