//! The updater: replaces the outdated tasks of replicated and global services, a few at a time, by the update
//! settings of the service. It pauses or rolls back an update that fails. It also moves tasks that the rebalancer
//! has marked, and tasks on drained nodes. If a service asks for canaries, the updater first tries the new spec on
//! these tasks, and asks the HTTP proxies about their errors.
//!
//! The store contains the complete state of an update. A new leader therefore continues where the
//! previous one stopped, also in the middle of a delay.

mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use actors_runtime::environment::{Clock, Environment};
use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan,
        Reconciler, TransactionCapacity, WorkQueue,
    },
    store::{Changes, Transaction, View},
};
use protocol::{
    id::{Id, ServiceId},
    objects::unix_nanos,
};
use tokio::time::Instant;

use self::logic::{
    apply::apply,
    canary::judge::next_round,
    events::{affected_tasks, needs_update, services_to_update, starts_update},
    policy::has_updates,
    progress::ClockReading,
    service_update::{PlannedStep, ServiceUpdate, UpdateDecision},
};
use super::{
    instance::Instance,
    meter::{Measurements, SharedMeter},
};

pub(super) use self::logic::{apply::write_service, policy::is_paused};
pub use self::logic::{
    canary::{
        are_ready as are_canaries_ready, end_trial, follow_spec as follow_canary_spec,
        promote as promote_canaries,
    },
    moves::is_moving,
    outdated, outdated_state,
    policy::{UpdatePolicy, is_in_progress, next_iteration},
    stable::{
        amends_update, continues_update, follow_stable_spec, has_same_tasks, rollback_target,
        with_proven_spec,
    },
};

/// The updater. It runs only on the leader.
pub struct Updater {
    clock: Arc<dyn Clock>,
    /// The services with outdated or moving tasks, or with an update in progress.
    updates: BTreeMap<ServiceId, ServiceUpdate>,
    /// The steps for the next transaction.
    steps: BTreeMap<ServiceId, PlannedStep>,
    started: Instant,
    /// When to examine services again, as uptime.
    waits: BTreeSet<(i64, ServiceId)>,
    meter: Option<SharedMeter>,
    /// The services whose canaries are measured next.
    unmeasured: BTreeSet<ServiceId>,
    /// The earliest uptime for the next measurement; `None` while one is in progress.
    measure_at: Option<i64>,
}

impl Updater {
    /// Creates the updater; for `ControlLoop::start`.
    pub fn new(environment: &Environment) -> Self {
        Self {
            clock: environment.clock.clone(),
            updates: BTreeMap::new(),
            steps: BTreeMap::new(),
            started: Instant::now(),
            waits: BTreeSet::new(),
            meter: None,
            unmeasured: BTreeSet::new(),
            measure_at: Some(0),
        }
    }

    /// Lets the updater judge canaries by their requests.
    pub fn with_meter(self, meter: SharedMeter) -> Self {
        Self { meter: Some(meter), ..self }
    }

    /// Gives the request counts of the proxies to the canary judge of each service. Skips the services
    /// whose update has ended since `asked_at`, the uptime at which the proxies were asked.
    fn record_requests(
        &mut self,
        view: &View,
        services: &BTreeSet<ServiceId>,
        asked_at: i64,
        measured: &Measurements,
    ) {
        for id in services {
            if let Some(update) = self.updates.get_mut(id)
                && let Some(service) = view.service(id)
            {
                update.judge.record_requests(asked_at, measured.requests(service));
            }
        }
    }

    fn now(&self) -> ClockReading {
        let uptime = i64::try_from(self.started.elapsed().as_nanos()).unwrap_or(i64::MAX);
        ClockReading { wall: unix_nanos(&self.clock.now()), uptime }
    }
}

impl Reconciler for Updater {
    type Key = ServiceId;

    const NAME: &'static str = "updater";

    /// An earlier incarnation may have replaced instances that the committed view does not show yet, and
    /// they count towards the parallelism.
    const NEEDS_BARRIER: bool = true;

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<ServiceId>) {
        for (id, change) in &changes.services {
            if self.updates.contains_key(id) || starts_update(change) {
                queue.enqueue([id.clone()]);
            }
        }
        for task in affected_tasks(view, changes) {
            let id = &task.service_id;
            if let Some(update) = self.updates.get_mut(id) {
                update.touch([Instance::in_view(view, task)]);
                queue.enqueue([id.clone()]);
            } else if needs_update(view, task) {
                queue.enqueue([id.clone()]);
            }
        }
    }

    fn on_resync(&mut self, _: &View, queue: &mut WorkQueue<ServiceId>) {
        // A scan in progress starts over only at its end, and steps follow before that.
        self.updates.values_mut().for_each(ServiceUpdate::rescan);
        queue.enqueue_all();
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<ServiceId> {
        let mut page = services_to_update(view, after, count);
        if after.is_none() {
            // A resync also covers what the updater knows.
            self.updates.values_mut().for_each(ServiceUpdate::rescan);
            page.keys.extend(self.updates.keys().cloned());
        }
        page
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

        // Canaries behind an HTTP route are also judged by their requests.
        if service.is_on_trial() && !service.spec.http.is_empty() {
            self.unmeasured.insert(id.clone());
        }

        match update.decide(view, service, now) {
            UpdateDecision::Idle => {
                self.updates.remove(&id);
            }
            UpdateDecision::Wait(until) => {
                self.waits.extend(until.map(|until| (until, id)));
            }
            UpdateDecision::Write(step) => {
                self.steps.insert(id.clone(), step);
                return ReconcilePlan { keys: vec![id], remaining: None };
            }
        }
        nothing
    }

    fn reconcile(
        &mut self,
        services: BTreeSet<ServiceId>,
        context: ReconcileContext<'_, ServiceId>,
    ) -> ReconcileFn<ServiceId> {
        let ReconcileContext { now, mut random, queue, .. } = context;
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
        queue.enqueue(services.iter().cloned());
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(services, |id, capacity| match steps.get(id) {
                Some(planned) => apply(tx, id, planned, capacity, now, &mut random),
                None => Ok(true),
            })
        })
    }

    /// Asks the proxies about the requests to canaries: for all services together, and at most once
    /// in a round.
    fn start_calls(&mut self, view: &View) -> Vec<ExternalCall<Self>> {
        let Some(meter) = &self.meter else { return Vec::new() };
        if self.unmeasured.is_empty() {
            return Vec::new();
        }
        let asked_at = self.now().uptime;
        let is_due = self.measure_at.is_some_and(|earliest| earliest <= asked_at);
        if !is_due {
            return Vec::new();
        }

        // Canaries are not judged by processor time or memory, so no node is asked for its usage.
        let nodes_with_usage = BTreeSet::new();
        let with_proxies = true;
        let measurement = meter.measure(view.clone(), nodes_with_usage, with_proxies);
        // `None` prevents another measurement until this one has arrived.
        self.measure_at = None;

        let services = mem::take(&mut self.unmeasured);
        let view = view.clone();
        let call: ExternalCall<Self> = Box::pin(async move {
            let measured = measurement.await;
            // The control loop runs `finish` when the proxies have answered, and then judges the
            // enqueued services.
            let finish: FinishCall<Self> = Box::new(move |updater, queue| {
                updater.measure_at = Some(next_round(asked_at));
                updater.record_requests(&view, &services, asked_at, &measured);
                queue.enqueue(services);
            });
            finish
        });
        vec![call]
    }

    fn wake_at(&self) -> Option<Instant> {
        let (until, _) = self.waits.first()?;
        self.started.checked_add(Duration::from_nanos((*until).max(0).unsigned_abs()))
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<ServiceId>) {
        let uptime = self.now().uptime;
        while self.waits.first().is_some_and(|(until, _)| *until <= uptime) {
            let id = self.waits.pop_first().map(|(_, id)| id);
            // The update may have ended meanwhile.
            queue.enqueue(id.filter(|id| self.updates.contains_key(id)));
        }
    }
}
