//! The volume manager: has CSI plugins create, publish, unpublish and delete cluster volumes, and
//! rejects the tasks of drained and removed volumes. It runs while this manager leads.

mod logic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, fut::wrap_future};
use actors_runtime::csi::{CALLING_VOLUMES_MAX, PLUGIN_BACKOFF};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity, WorkQueue, key_page,
        process_queue, schedule_resync,
    },
    store::{Store, StoreEvent, Transaction, View},
};
use futures_util::future::{LocalBoxFuture, ready};
use protocol::{
    id::{Id, VolumeId},
    objects::{Kind, Volume},
};

use self::{
    logic::{
        calls::{PluginCall, request},
        changes::{self, CallResult},
        drain,
        refusals::RefusedCalls,
    },
    port::{ControllerResponse, CsiControllers, PluginError},
};

pub use actors_runtime::csi as port;

/// The most calls for one volume before their results are written.
const CALLS_MAX: usize = 32;

/// The volume manager. A volume has one call in flight at most, and no further call until the
/// results of the last ones are committed.
pub struct VolumeManager {
    store: Store,
    environment: Environment,
    plugins: CsiControllers,
    own: Address<Self>,
    queue: WorkQueue<VolumeId>,
    /// The volumes that wait for their turn to call.
    due: BTreeSet<VolumeId>,
    /// The same in the order of their arrival, so that those of a hung plugin starve no others.
    turns: VecDeque<VolumeId>,
    calling: BTreeSet<VolumeId>,
    /// The results that are not committed yet.
    results: BTreeMap<VolumeId, Vec<CallResult>>,
    /// How often in a row calls of a volume have failed.
    failures: BTreeMap<VolumeId, u32>,
    /// The volumes that wait for their back-off.
    delayed: BTreeSet<VolumeId>,
    refused: RefusedCalls,
}

// The store sends one event at a time, and one `StartCalls` is enough.
supervised!(VolumeManager, mailbox = 4);

/// Volumes have become due.
#[derive(Message)]
#[rtype(result = "()")]
struct StartCalls;

impl VolumeManager {
    /// Creates the volume manager; for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        plugins: CsiControllers,
        _: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        Self {
            store,
            environment,
            plugins,
            own: own.clone(),
            queue: WorkQueue::default(),
            due: BTreeSet::new(),
            turns: VecDeque::new(),
            calling: BTreeSet::new(),
            results: BTreeMap::new(),
            failures: BTreeMap::new(),
            delayed: BTreeSet::new(),
            refused: RefusedCalls::default(),
        }
    }

    /// Processes the queue, and starts the calls of due volumes as the committed view needs them.
    fn proceed(&mut self, ctx: &mut Context<Self>) {
        process_queue(self, ctx);
        let view = self.store.view();
        while self.calling.len() < CALLING_VOLUMES_MAX
            && let Some(id) = self.turns.pop_front()
        {
            self.due.remove(&id);
            let Some(volume) = view.volume(&id) else { continue };
            let calls = self.refused.allowed_calls(&view, &id).into_iter().take(CALLS_MAX);
            let calls: Vec<_> = calls.map(|call| (self.call(&view, volume, &call), call)).collect();
            let called = async move {
                let mut results = Vec::new();
                for (response, call) in calls {
                    results.push((call, response.await));
                }
                results
            };
            self.calling.insert(id.clone());
            let volume = volume.clone();
            let called = wrap_future::<_, Self>(called);
            ctx.spawn(
                called
                    .map(move |results, manager, ctx| manager.finish_calls(&volume, results, ctx)),
            );
        }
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
    fn finish_calls(&mut self, volume: &Volume, results: Vec<CallResult>, ctx: &mut Context<Self>) {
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
            self.delayed.insert(id.clone());
            let again = id.clone();
            ctx.run_later(PLUGIN_BACKOFF.delay(*failures), |manager, ctx| {
                manager.delayed.remove(&again);
                manager.queue.enqueue([again]);
                manager.proceed(ctx);
            });
        } else {
            self.failures.remove(&id);
        }
        self.results.insert(id.clone(), results);
        self.queue.enqueue([id]);
        self.proceed(ctx);
    }
}

impl Actor for VolumeManager {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("volumes", self.own.recipient());
        schedule_resync(ctx);
    }
}

impl Handler<StoreEvent> for VolumeManager {
    type Result = ();

    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) {
        match &event {
            StoreEvent::Committed { view, changes } => {
                self.queue.enqueue(logic::affected_volumes(view, changes));
            }
            StoreEvent::Resync { .. } => {
                // The scan does not find volumes that were removed.
                self.queue.enqueue(self.results.keys().cloned());
                self.queue.enqueue(drain::missing_volumes(&self.store.view()));
                self.queue.enqueue_all();
            }
        }
        self.proceed(ctx);
    }
}

impl Handler<StartCalls> for VolumeManager {
    type Result = ();

    fn handle(&mut self, _: StartCalls, ctx: &mut Self::Context) {
        self.proceed(ctx);
    }
}

impl Reconciler for VolumeManager {
    type Key = VolumeId;

    fn queue(&mut self) -> &mut WorkQueue<VolumeId> {
        &mut self.queue
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn next(
        &mut self,
        view: &View,
        after: Option<&Id>,
        count: usize,
        _: &mut Context<Self>,
    ) -> KeyPage<VolumeId> {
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
        } else if !self.calling.contains(&id) && !self.delayed.contains(&id) {
            if self.due.insert(id.clone()) {
                self.turns.push_back(id);
            }
            // Any message in a full mailbox starts the calls as well.
            self.own.try_send(StartCalls).ok();
        }
        ReconcilePlan { keys: Vec::new(), remaining: None }
    }

    fn reconcile(&mut self, ids: BTreeSet<VolumeId>) -> ReconcileFn<VolumeId> {
        let now = self.environment.clock.now();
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
}
