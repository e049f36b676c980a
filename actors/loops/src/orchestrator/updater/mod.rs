//! The updater: replaces the outdated tasks of replicated and global services, a few at a time, by
//! the update settings of the service. It pauses or rolls back an update that fails. It also moves
//! tasks that the rebalancer has marked, and tasks on drained nodes.
//!
//! The store contains the complete state of an update. A new leader therefore continues where the
//! previous one stopped, also in the middle of a delay.

mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, SpawnHandle, WrapFuture,
};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation, Recipient},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity, WorkQueue,
        process_queue, schedule_resync, wait_until_committed,
    },
    store::{Changes, Store, StoreEvent, Transaction, View},
};
use protocol::{
    id::{Id, ServiceId},
    objects::unix_nanos,
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::Instant;

use self::logic::{
    apply::apply,
    events::{affected_tasks, needs_update, services_to_update, starts_update},
    policy::has_updates,
    progress::ClockReading,
    service_update::{PlannedStep, ServiceUpdate, UpdateDecision},
};
pub use self::logic::{
    moves::is_moving,
    outdated, outdated_state,
    policy::{UpdatePolicy, is_in_progress, next_iteration},
    stable::{continues_update, rollback_target, stable_after},
};
use super::instance::Instance;

/// The updater. It runs only on the leader.
pub struct Updater {
    store: Store,
    environment: Environment,
    random: StdRng,
    changes: Recipient<StoreEvent>,
    timer_requests: Recipient<ScheduleTimer>,
    queue: WorkQueue<ServiceId>,
    /// The services with outdated or moving tasks, or with an update in progress.
    updates: BTreeMap<ServiceId, ServiceUpdate>,
    /// The steps for the next transaction.
    steps: BTreeMap<ServiceId, PlannedStep>,
    started: Instant,
    /// When to examine services again, as uptime.
    waits: BTreeSet<(i64, ServiceId)>,
    timer: Option<SpawnHandle>,
    is_timer_requested: bool,
    /// Whether everything that earlier incarnations have written is committed.
    has_passed_barrier: bool,
}

/// Sets the timer for the next wait. The reconciler plans without a context, so the updater sends
/// this to itself.
#[derive(Message)]
#[rtype(result = "()")]
struct ScheduleTimer;

impl Updater {
    /// Creates the updater; for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        incarnation: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        Self {
            random: environment.entropy.fork("updater", incarnation.0),
            changes: own.recipient(),
            timer_requests: own.recipient(),
            store,
            environment,
            queue: WorkQueue::default(),
            updates: BTreeMap::new(),
            steps: BTreeMap::new(),
            started: Instant::now(),
            waits: BTreeSet::new(),
            timer: None,
            is_timer_requested: false,
            has_passed_barrier: false,
        }
    }

    fn now(&self) -> ClockReading {
        let uptime = i64::try_from(self.started.elapsed().as_nanos()).unwrap_or(i64::MAX);
        ClockReading { wall: unix_nanos(&self.environment.clock.now()), uptime }
    }

    /// Enqueues the services that a change may affect.
    fn follow(&mut self, view: &View, changes: &Changes) {
        for (id, change) in &changes.services {
            if self.updates.contains_key(id) || starts_update(change) {
                self.queue.enqueue([id.clone()]);
            }
        }
        for task in affected_tasks(view, changes) {
            let id = &task.service_id;
            if let Some(update) = self.updates.get_mut(id) {
                update.touch([Instance::in_view(view, task)]);
                self.queue.enqueue([id.clone()]);
            } else if needs_update(view, task) {
                self.queue.enqueue([id.clone()]);
            }
        }
    }

    /// Examines a service again at an uptime.
    fn wait(&mut self, until: i64, id: ServiceId) {
        let is_first = self.waits.first().is_none_or(|(first, _)| until < *first);
        self.waits.insert((until, id));
        if is_first && !self.is_timer_requested {
            self.is_timer_requested = self.timer_requests.try_send(ScheduleTimer).is_ok();
        }
    }

    fn schedule_timer(&mut self, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let uptime = self.now().uptime;
        self.timer = self.waits.first().map(|(until, _)| {
            let nanos = until.saturating_sub(uptime).max(0);
            ctx.run_later(Duration::from_nanos(nanos.unsigned_abs()), Self::on_timer)
        });
    }

    fn on_timer(&mut self, ctx: &mut Context<Self>) {
        self.timer = None;
        let uptime = self.now().uptime;
        while let Some((until, id)) = self.waits.pop_first() {
            if until > uptime {
                self.waits.insert((until, id));
                break;
            }
            // The update may have ended meanwhile.
            self.queue.enqueue(Some(id).filter(|id| self.updates.contains_key(id)));
        }
        self.schedule_timer(ctx);
        process_queue(self, ctx);
    }
}

impl Actor for Updater {
    type Context = Context<Self>;

    /// Waits until everything written so far is committed. An earlier incarnation may have replaced
    /// instances that the committed view does not show yet, and they count towards the parallelism.
    fn started(&mut self, ctx: &mut Self::Context) {
        let store = self.store.clone();
        let committed = async move { wait_until_committed(&store).await };
        ctx.spawn(committed.into_actor(self).map(|(), updater, ctx| {
            updater.has_passed_barrier = true;
            updater.store.subscribe("updater", updater.changes.clone());
            schedule_resync(ctx);
        }));
    }
}

// The store sends one event at a time, and the updater one request for its timer.
supervised!(Updater, mailbox = 4);

impl Handler<ScheduleTimer> for Updater {
    type Result = ();

    fn handle(&mut self, _: ScheduleTimer, ctx: &mut Self::Context) {
        self.is_timer_requested = false;
        self.schedule_timer(ctx);
    }
}

impl Handler<StoreEvent> for Updater {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        if !self.has_passed_barrier {
            // The event was for an earlier incarnation.
            return;
        }
        match &change {
            StoreEvent::Committed { view, changes } => self.follow(view, changes),
            StoreEvent::Resync { .. } => {
                // A scan in progress starts over only at its end, and steps follow before that.
                self.updates.values_mut().for_each(ServiceUpdate::rescan);
                self.queue.enqueue_all();
            }
        }
        process_queue(self, ctx);
    }
}

impl Reconciler for Updater {
    type Key = ServiceId;

    fn queue(&mut self) -> &mut WorkQueue<ServiceId> {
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
    ) -> KeyPage<ServiceId> {
        let mut page = services_to_update(view, after, count);
        if after.is_none() {
            // A resync also covers what the updater knows.
            self.updates.values_mut().for_each(ServiceUpdate::rescan);
            page.keys.extend(self.updates.keys().cloned());
        }
        page
    }

    /// Always true: `plan` decides, and the transaction checks it on the speculative state.
    fn is_needed(&self, _: &View, _: &ServiceId) -> bool {
        true
    }

    fn plan(
        &mut self,
        view: &View,
        id: ServiceId,
        reads_left: &mut usize,
    ) -> ReconcilePlan<ServiceId> {
        *reads_left = reads_left.saturating_sub(1);
        self.steps.remove(&id);
        let nothing = ReconcilePlan { keys: Vec::new(), remaining: None };
        let Some(service) = view.service(&id).filter(|service| has_updates(service)) else {
            self.updates.remove(&id);
            return nothing;
        };
        let now = self.now();
        let update = self.updates.entry(id.clone()).or_insert_with(|| ServiceUpdate::new(service));
        if !update.follow(view, service, now, reads_left) {
            return ReconcilePlan { keys: Vec::new(), remaining: Some(id) };
        }
        match update.decide(service, now) {
            UpdateDecision::Idle => {
                self.updates.remove(&id);
            }
            UpdateDecision::Wait(until) => {
                until.into_iter().for_each(|until| self.wait(until, id.clone()));
            }
            UpdateDecision::Write(step) => {
                self.steps.insert(id.clone(), step);
                return ReconcilePlan { keys: vec![id], remaining: None };
            }
        }
        nothing
    }

    fn reconcile(&mut self, services: BTreeSet<ServiceId>) -> ReconcileFn<ServiceId> {
        let now = self.environment.clock.now();
        let mut random = StdRng::from_rng(&mut self.random).expect("a generator never fails");
        let mut steps = BTreeMap::new();
        for id in &services {
            let Some(planned) = self.steps.remove(id) else { continue };
            if let Some(update) = self.updates.get_mut(id) {
                update.touch(planned.step.instances().iter().cloned());
            }
            steps.insert(id.clone(), planned);
        }
        // The next step follows at once. By then the view contains this one, and the changed
        // instances are examined again.
        self.queue.enqueue(services.iter().cloned());
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(services, |id, capacity| match steps.get(id) {
                Some(planned) => apply(tx, id, planned, capacity, now, &mut random),
                None => Ok(true),
            })
        })
    }
}
