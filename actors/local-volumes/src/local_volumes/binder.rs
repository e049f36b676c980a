//! The control loop that binds data which exists already, ends the holds of abandoned transfers, and deletes the
//! redundant bindings of removed services.
//!
//! In a *search*, the leader asks all nodes whether they have a volume; the *record* of the volume stores their
//! answers. A *hold* keeps the tasks of a volume from starting during a transfer, which is a move or an export.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    time::Duration,
};

use actors_sessions::exec::ExecBrokerHandle;
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, TransactionCapacity, USUAL_BYTES, WorkQueue, service_keys,
    },
    store::{Changes, View},
};
use futures_util::future::join_all;
use protocol::{
    id::{Id, ServiceId},
    wire::node_status::State,
};
use tokio::time::Instant;

use super::logic::{
    adoption,
    keys::{self, BinderKey},
    reported_images,
    search::{self, NodeAnswer, SearchResult, UnknownVolume, WantedVolumes},
};

/// How long the first task of a volume waits for the answers of the nodes.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// How many volumes one search asks for.
const SEARCHED_MAX: usize = 200;

/// How often a hold is checked, and a search repeated whose result keeps a task waiting.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// How many reads of a pass one key counts for.
const READS_PER_KEY: usize = 8;

/// Asks the nodes for volumes that have no record, binds slots to the data that they already have,
/// and ends the holds that no transfer renews.
pub struct VolumeBinder {
    broker: ExecBrokerHandle,
    /// The volumes for the next search.
    wanted: WantedVolumes,
    is_searching: bool,
    /// The results of searches that are not written yet, by volume.
    found: BTreeMap<String, SearchResult>,
    /// The keys to examine again at `retry_at`.
    retries: BTreeSet<BinderKey>,
    retry_at: Option<Instant>,
}

impl VolumeBinder {
    /// Returns an idle binder that reaches the nodes through `broker`.
    pub fn new(broker: ExecBrokerHandle) -> Self {
        Self {
            broker,
            wanted: WantedVolumes::new(),
            is_searching: false,
            found: BTreeMap::new(),
            retries: BTreeSet::new(),
            retry_at: None,
        }
    }

    /// Examines a key again within `RETRY_INTERVAL`. This is for keys that wait for a search or for the end of a
    /// transfer, which no change of the store may announce.
    fn retry(&mut self, key: BinderKey) {
        self.retries.insert(key);
        self.retry_at.get_or_insert_with(|| Instant::now() + RETRY_INTERVAL);
    }

    /// Adds the volumes of a slot whose location is unknown to the next search. The slot is examined again until it has
    /// no such volume.
    fn request_search(&mut self, view: &View, service: &ServiceId, slot: u64) {
        for UnknownVolume { name, task_index } in search::unknown_volumes(view, service, slot) {
            // A task waits for a record that is newer than itself, so the log index of the newest task is remembered.
            let newest_task_index = self.wanted.entry(name).or_default();
            *newest_task_index = task_index.max(*newest_task_index);

            self.retry(BinderKey::Slot { service: service.clone(), slot });
        }
    }

    /// Queues the results of a search for writing, and allows the next search.
    fn finish_search(
        &mut self,
        mut results: BTreeMap<String, SearchResult>,
        queue: &mut WorkQueue<BinderKey>,
    ) {
        self.is_searching = false;
        // Slots that were retried during the search have asked for the same volumes again.
        self.wanted.retain(|volume, _| !results.contains_key(volume));

        queue.enqueue(results.keys().map(|volume| BinderKey::Found { volume: volume.clone() }));
        self.found.append(&mut results);
    }
}

/// Asks all nodes that have ever reported for their copies of the wanted volumes, at once. A node that fails to answer
/// stays in the result with `copies: None`, because it may have a copy.
async fn ask_nodes<'v>(
    broker: &ExecBrokerHandle,
    view: &'v View,
    wanted: &WantedVolumes,
) -> Vec<NodeAnswer<'v>> {
    let names: Vec<_> = wanted.keys().cloned().collect();
    let ask = async |node_id: &'v str| {
        let copies =
            broker.node_calls().find_volumes(view, node_id, &names, SEARCH_TIMEOUT).await.ok();
        NodeAnswer { node_id, copies }
    };

    let nodes = view.nodes().filter(|node| node.description.is_some());
    join_all(nodes.map(|node| ask(node.id.as_str()))).await
}

impl Reconciler for VolumeBinder {
    type Key = BinderKey;

    const NAME: &'static str = "volume-binder";

    /// Queues what a commit may have given work: the slots of changed tasks, new holds, and the volumes of removed
    /// services and of one-off jobs.
    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<BinderKey>) {
        queue.enqueue(keys::affected(view, changes));
    }

    /// Queues all holds, and a scan of all services, which finds the slots.
    fn on_resync(&mut self, view: &View, queue: &mut WorkQueue<BinderKey>) {
        queue.enqueue(keys::all_holds(view));
        queue.enqueue(keys::all_image_keys(view));
        queue.enqueue_all();
    }

    /// Returns the slots with local volumes in one page of the services, so that a new leader also binds the slots
    /// whose tasks do not change.
    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<BinderKey> {
        service_keys(view, after, count, |id| keys::slots_of_service(view, id))
    }

    /// Passes a key on to the next transaction if the key needs a write. Also requests the search that a slot needs,
    /// and schedules the next check of a hold whose transfer is still active.
    fn plan(
        &mut self,
        view: &View,
        key: BinderKey,
        reads_left: &mut usize,
    ) -> ReconcilePlan<BinderKey> {
        // `reads_left` is the budget of store reads for this pass of the control loop.
        *reads_left = reads_left.saturating_sub(READS_PER_KEY);

        let needs_write = match &key {
            BinderKey::Slot { service, slot } => {
                self.request_search(view, service, *slot);
                reported_images::updated(view, service, *slot).is_some()
                    || !adoption::of_slot(view, service, *slot).is_empty()
            }
            BinderKey::Found { volume } => self.found.contains_key(volume),
            BinderKey::Hold { id, .. } => {
                // A transfer renews its lease while it makes progress. Leases are in memory, so a new leader has none.
                let is_abandoned = !self.broker.has_lease(id);
                if !is_abandoned {
                    self.retry(key.clone());
                }
                is_abandoned
            }
            // The transaction itself finds out whether there are bindings to delete.
            BinderKey::Unused { .. } | BinderKey::RemovedService { .. } => true,
        };

        let keys = if needs_write { vec![key] } else { Vec::new() };
        // `remaining: None`: the key is fully planned, and need not return in the next pass.
        ReconcilePlan { keys, remaining: None }
    }

    /// Returns the transaction that writes the bindings and records for as many keys as fit. The other keys are left
    /// for a later transaction.
    fn reconcile(
        &mut self,
        keys: BTreeSet<BinderKey>,
        _: ReconcileContext<'_, BinderKey>,
    ) -> ReconcileFn<BinderKey> {
        // The results move into the transaction. If it fails, the retry of a slot searches again.
        let is_planned =
            |volume: &str| keys.contains(&BinderKey::Found { volume: volume.to_owned() });
        let found = self.found.extract_if(.., |volume, _| is_planned(volume)).collect();

        Box::new(move |tx| {
            TransactionCapacity::fill(keys, |key, capacity| {
                let fits = capacity.reserve_bytes(USUAL_BYTES);
                if fits {
                    key.write(tx, &found)?;
                }
                Ok(fits)
            })
        })
    }

    /// When to look again at the keys that wait for a search or a transfer; `None`, for no timer, while no key
    /// waits.
    fn wake_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Queues the keys that wait for a search or a transfer, whose end the store may not announce. A key that must
    /// wait longer sets the timer again when it is planned.
    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<BinderKey>) {
        self.retry_at = None;
        queue.enqueue(mem::take(&mut self.retries));
    }

    /// Starts a search for the next wanted volumes. Only one search runs at a time.
    fn start_calls(&mut self, view: &View) -> Vec<ExternalCall<Self>> {
        // In a new cluster, no node can be asked yet.
        let has_ready_node = || view.nodes().any(|node| node.status.state() == State::Ready);
        if self.is_searching || self.wanted.is_empty() || !has_ready_node() {
            return Vec::new();
        }

        self.is_searching = true;
        let wanted = iter::from_fn(|| self.wanted.pop_first()).take(SEARCHED_MAX).collect();
        let broker = self.broker.clone();
        let view = view.clone();

        vec![Box::pin(async move {
            let answers = ask_nodes(&broker, &view, &wanted).await;
            let results = search::results(&view, wanted, &answers);

            let finish: FinishCall<Self> =
                Box::new(|binder, queue| binder.finish_search(results, queue));
            finish
        })]
    }
}
