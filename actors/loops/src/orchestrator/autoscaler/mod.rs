//! The autoscaler: lets the replicas of services follow their load. The route broker wakes the
//! services that sleep.
//!
//! In each round, the autoscaler measures all services that are awake, and plans at most one write (a
//! step) for each. A service sleeps while it is scaled to zero.

mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use actors_state::{
    reconciler::{
        ExternalCall, FinishCall, KeyPage, ReconcileContext, ReconcileFn, Reconciler,
        TransactionCapacity, WorkQueue, service_keys,
    },
    store::{Changes, View},
};
use protocol::id::{Id, ServiceId};
use tokio::time::Instant;

use self::logic::{
    AwakeService, PlannedScaling,
    history::ScalingHistory,
    load::{MeasuredLoad, needs_proxies},
};
use super::meter::{Measurements, SharedMeter};

/// The time between two rounds of measurements.
const ROUND_INTERVAL: Duration = Duration::from_secs(15);

/// The time before the first round of a leader.
const FIRST_DELAY: Duration = Duration::from_secs(5);

/// The autoscaler. It runs only on the leader.
pub struct Autoscaler {
    meter: SharedMeter,
    started: Instant,
    /// Every autoscaled service, also while it sleeps.
    services: BTreeMap<ServiceId, ScalingHistory>,
    /// The results of the last round.
    steps: BTreeMap<ServiceId, PlannedScaling>,
    next_round: Instant,
    /// Whether the timer has asked for a round that has not begun.
    is_round_due: bool,
}

impl Autoscaler {
    /// Creates an autoscaler that knows no service yet. Its first scan of the store finds the autoscaled ones.
    pub fn new(meter: SharedMeter) -> Self {
        let started = Instant::now();
        Self {
            meter,
            started,
            services: BTreeMap::new(),
            steps: BTreeMap::new(),
            next_round: started + FIRST_DELAY,
            is_round_due: false,
        }
    }

    /// Tells the history of a service how many replicas are stored, because updates and the route broker
    /// change them too. Forgets a service that is gone or not autoscaled, so that no round measures it.
    fn follow(&mut self, view: &View, id: &ServiceId) {
        let Some(replicas) = logic::autoscaled_replicas(view, id) else {
            self.services.remove(id);
            return;
        };

        let history = self.services.entry(id.clone()).or_default();
        history.follow(replicas, self.started.elapsed());
    }

    /// Replaces the steps of the last round by those that follow from new measurements.
    fn plan_steps(&mut self, view: &View, services: &[AwakeService], measured: &Measurements) {
        self.steps.clear();
        for AwakeService { service, rules } in services {
            // The service may have been removed during the measurement.
            let Some(history) = self.services.get_mut(&service.id) else { continue };

            let load = MeasuredLoad::of(view, service, rules, measured);
            if let Some(step) = history.decide(rules, &load, self.started.elapsed()) {
                let planned = PlannedScaling { measured_version: service.meta.version, step };
                self.steps.insert(service.id.clone(), planned);
            }
        }
    }
}

impl Reconciler for Autoscaler {
    type Key = ServiceId;

    const NAME: &'static str = "autoscaler";

    /// Takes note of the replicas of changed services. Enqueues nothing, because only a round plans
    /// writes.
    fn on_changes(&mut self, view: &View, changes: &Changes, _: &mut WorkQueue<ServiceId>) {
        for id in changes.services.keys() {
            self.follow(view, id);
        }
    }

    /// Takes note of the replicas of one page of stored services, so that the next round covers them.
    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<ServiceId> {
        let mut page = service_keys(view, after, count, |id| [id.clone()]);

        // The page is returned without keys, because only a round finds something to write.
        for id in mem::take(&mut page.keys) {
            self.follow(view, &id);
        }
        page
    }

    /// Returns the transaction that writes the steps which the last round has planned for these
    /// services.
    fn reconcile(
        &mut self,
        ids: BTreeSet<ServiceId>,
        context: ReconcileContext<'_, ServiceId>,
    ) -> ReconcileFn<ServiceId> {
        let mut steps = BTreeMap::new();
        for id in ids {
            if let Some(planned) = self.steps.get(&id) {
                steps.insert(id, planned.clone());
            }
        }

        let now = context.now.seconds;
        Box::new(move |tx| {
            let ids = steps.keys().cloned().collect();
            TransactionCapacity::fill(ids, |id, capacity| {
                logic::apply(tx, id, &steps[id], capacity, now)
            })
        })
    }

    /// The time of the next round; `None`, for no timer, while no service is autoscaled.
    fn wake_at(&self) -> Option<Instant> {
        (!self.services.is_empty()).then_some(self.next_round)
    }

    /// Marks a round as due, so that `start_calls` begins it, and sets the time of the following round.
    fn on_timer(&mut self, view: &View, _: &mut WorkQueue<ServiceId>) {
        // Forget removed services. If the loop has missed a removal, its scan of the store does not
        // reveal the removal either, because a scan visits only existing services.
        self.services.retain(|id, _| view.service(id).is_some());

        self.next_round = Instant::now() + ROUND_INTERVAL;
        self.is_round_due = true;
    }

    /// Begins a round if one is due. One measurement serves all services.
    fn start_calls(&mut self, view: &View) -> Vec<ExternalCall<Self>> {
        if !mem::take(&mut self.is_round_due) {
            return Vec::new();
        }

        let services: Vec<_> =
            self.services.keys().filter_map(|id| AwakeService::find(view, id)).collect();
        let nodes = logic::nodes_to_measure(view, &services);
        let with_proxies = services.iter().any(|awake| needs_proxies(&awake.rules));
        let measurement = self.meter.measure(view.clone(), nodes, with_proxies);

        let view = view.clone();
        let round: ExternalCall<Self> = Box::pin(async move {
            let measured = measurement.await;
            // The control loop runs `finish` when the measurement has arrived, and then writes the
            // enqueued steps.
            let finish: FinishCall<Self> = Box::new(move |autoscaler, queue| {
                autoscaler.plan_steps(&view, &services, &measured);
                queue.enqueue(autoscaler.steps.keys().cloned());
            });
            finish
        });
        vec![round]
    }
}
