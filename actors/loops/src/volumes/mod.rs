//! The volume manager: has CSI plugins create, publish, unpublish and delete cluster volumes, and
//! rejects the tasks of drained and removed volumes. It runs while this manager leads.

mod logic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use actors_runtime::csi::{
    CALLING_VOLUMES_MAX, ControllerResponse, CsiControllers, PLUGIN_BACKOFF, PluginError,
};
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, TransactionCapacity, WorkQueue, key_page,
    },
    store::{Changes, Transaction, View},
};
use futures_util::future::{LocalBoxFuture, ready};
use protocol::{
    id::{Id, VolumeId},
    objects::{Kind, Volume},
};
use tokio::time::Instant;

use self::logic::{
    calls::{PluginCall, request},
    changes::{self, CallResult},
    drain,
    refusals::RefusedCalls,
};

/// The most calls for one volume before their results are written.
const CALLS_MAX: usize = 32;

/// The volume manager. A volume has one call in flight at most, and no further call until the
/// results of the last ones are committed.
#[derive(Default)]
pub struct VolumeManager {
    plugins: CsiControllers,
    /// The volumes that wait for their turn to call.
    due: BTreeSet<VolumeId>,
    /// The same in the order of their arrival, so that those of a hung plugin starve no others.
    turns: VecDeque<VolumeId>,
    calling: BTreeSet<VolumeId>,
    /// The results that are not committed yet.
    results: BTreeMap<VolumeId, Vec<CallResult>>,
    /// How often in a row calls of a volume have failed.
    failures: BTreeMap<VolumeId, u32>,
    /// The volumes that wait for their back-off, with its end.
    delayed: BTreeMap<VolumeId, Instant>,
    refused: RefusedCalls,
}

impl VolumeManager {
    /// Creates the volume manager; for `ControlLoop::start`.
    pub fn new(plugins: CsiControllers) -> Self {
        Self { plugins, ..Self::default() }
    }

    /// Returns a call, which begins when it is polled.
    fn call(
        &self,
        view: &View,
        volume: &Volume,
        call: &PluginCall,
    ) -> LocalBoxFuture<'static, Result<ControllerResponse, PluginError>> {
        let Some(plugin) = self.plugins.get(volume.driver()).cloned() else {
            return Box::pin(ready(Err(PluginError::unknown("the leader", volume.driver()))));
        };
        let request = request(view, volume, call);
        Box::pin(async move { plugin.call(request?).await })
    }

    /// `volume` is the one from which the calls were made. Its spec may have changed since.
    fn finish_calls(&mut self, volume: &Volume, results: Vec<CallResult>) {
        let id = volume.id.clone();
        self.calling.remove(&id);
        let mut temporary = None;
        for (call, result) in &results {
            match result {
                Ok(_) => {}
                Err(PluginError::Temporary(error)) => temporary = temporary.or(Some(error)),
                Err(PluginError::Refused(error)) => {
                    tracing::warn!(volume_id = %id, error, "CSI call refused, not retrying");
                    self.refused.insert(volume, call.clone());
                }
            }
        }
        if let Some(error) = temporary {
            let failures = self.failures.entry(id.clone()).or_default();
            *failures = failures.saturating_add(1);
            if *failures == 1 {
                tracing::warn!(volume_id = %id, %error, "CSI controller call failed, retrying");
            }
            self.delayed.insert(id.clone(), Instant::now() + PLUGIN_BACKOFF.delay(*failures));
        } else {
            self.failures.remove(&id);
        }
        self.results.insert(id, results);
    }
}

impl Reconciler for VolumeManager {
    type Key = VolumeId;

    const NAME: &'static str = "volumes";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<VolumeId>) {
        queue.enqueue(logic::affected_volumes(view, changes));
    }

    fn on_resync(&mut self, view: &View, queue: &mut WorkQueue<VolumeId>) {
        // The scan does not find volumes that were removed.
        queue.enqueue(self.results.keys().cloned());
        queue.enqueue(drain::missing_volumes(view));
        queue.enqueue_all();
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<VolumeId> {
        let after = after.map(|id| VolumeId::from(id.clone()));
        let volumes = view.volumes_after(after.as_ref());
        key_page(volumes, count, |volume| volume.id.as_id(), |volume| [volume.id.clone()])
    }

    fn is_needed(&self, view: &View, id: &VolumeId) -> bool {
        let results = self.results.get(id).map_or(&[][..], Vec::as_slice);
        // The result of a call in flight must find the volume as the call has seen it.
        let may_change = !self.calling.contains(id);
        let volume = view.volume(id).filter(|_| may_change);
        volume.is_some_and(|volume| changes::change(view, volume, results).is_some())
            || !drain::drained_tasks(view, id).is_empty()
    }

    /// A volume that needs no transaction has all its results committed, and may call again.
    fn plan(
        &mut self,
        view: &View,
        id: VolumeId,
        reads_left: &mut usize,
    ) -> ReconcilePlan<VolumeId> {
        let volume = view.volume(&id);
        let looked = volume.map_or(view.count(Kind::Task), |one| one.body.publish_status.len());
        *reads_left = reads_left.saturating_sub(1 + looked);
        if self.is_needed(view, &id) {
            if self.due.remove(&id) {
                self.turns.retain(|other| *other != id);
            }
            return ReconcilePlan { keys: vec![id], remaining: None };
        }
        self.results.remove(&id);
        if self.refused.allowed_calls(view, &id).is_empty() {
            self.failures.remove(&id);
        } else if !self.calling.contains(&id)
            && !self.delayed.contains_key(&id)
            && self.due.insert(id.clone())
        {
            self.turns.push_back(id);
        }
        ReconcilePlan { keys: Vec::new(), remaining: None }
    }

    fn reconcile(
        &mut self,
        ids: BTreeSet<VolumeId>,
        context: ReconcileContext<'_, VolumeId>,
    ) -> ReconcileFn<VolumeId> {
        let now = context.now;
        let idle = ids.iter().filter(|id| !self.calling.contains(*id));
        let results: BTreeMap<_, _> = idle
            .map(|id| (id.clone(), self.results.get(id).cloned().unwrap_or_default()))
            .collect();
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(ids, |id, capacity| {
                let Some((volume, results)) = tx.volume(id).cloned().zip(results.get(id)) else {
                    return drain::reject(tx, id, now, capacity);
                };
                Ok(drain::reject(tx, id, now, capacity)?
                    && changes::write(tx, &volume, results, capacity)?)
            })
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.delayed.values().min().copied()
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<VolumeId>) {
        let now = Instant::now();
        queue.enqueue(self.delayed.extract_if(.., |_, end| *end <= now).map(|(id, _)| id));
    }

    /// Starts the calls of due volumes as the committed view needs them.
    fn start_calls(&mut self, view: &View) -> Vec<ExternalCall<Self>> {
        let mut started = Vec::<ExternalCall<Self>>::new();
        while self.calling.len() < CALLING_VOLUMES_MAX
            && let Some(id) = self.turns.pop_front()
        {
            self.due.remove(&id);
            let Some(volume) = view.volume(&id).cloned() else { continue };
            let calls = self.refused.allowed_calls(view, &id).into_iter().take(CALLS_MAX);
            let calls: Vec<_> = calls.map(|call| (self.call(view, &volume, &call), call)).collect();
            self.calling.insert(id.clone());
            started.push(Box::pin(async move {
                let mut results = Vec::new();
                for (response, call) in calls {
                    results.push((call, response.await));
                }
                let finish: FinishCall<Self> = Box::new(move |manager, queue| {
                    manager.finish_calls(&volume, results);
                    queue.enqueue([id]);
                });
                finish
            }));
        }
        started
    }
}
