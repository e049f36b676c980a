//! The orchestrator of replicated jobs: fills slots until each has completed once, a limited number
//! at a time. The restart supervisor replaces tasks that fail or lose their node.

pub(super) mod logic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use actix::{Actor, Context, Handler};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation, Recipient},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, ReconcilePlan, Reconciler, WorkQueue, process_queue, schedule_resync,
        service_keys,
    },
    store::{Store, StoreEvent, Transaction, View},
};
use protocol::id::{Id, ServiceId};
use rand::{SeedableRng, rngs::StdRng};

use self::logic::{
    JobKey,
    planned::{PlannedInstance, apply},
    slots::JobSlots,
};
use super::instance::Instance;

/// The orchestrator of replicated jobs. It runs only on the leader.
pub struct JobOrchestrator {
    store: Store,
    environment: Environment,
    random: StdRng,
    changes: Recipient<StoreEvent>,
    queue: WorkQueue<JobKey>,
    /// The slots of each job.
    slots: BTreeMap<ServiceId, JobSlots>,
}

impl JobOrchestrator {
    /// Creates the orchestrator; for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        incarnation: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        let random = environment.entropy.fork("job", incarnation.0);
        let (changes, queue) = (own.recipient(), WorkQueue::default());
        Self { store, environment, random, changes, queue, slots: BTreeMap::new() }
    }

    /// Records how a slot is used after its tasks have changed. The job may then need other tasks.
    fn plan_slot(&mut self, view: &View, id: ServiceId, slot: u64) -> ReconcilePlan<JobKey> {
        let Some(job) = logic::replicated_job(view, &id) else {
            return ReconcilePlan { keys: Vec::new(), remaining: None };
        };
        let instance = Instance::Slot(slot);
        let tasks = instance.tasks(view, &id);
        if let Some(slots) = self.slots.get_mut(&id) {
            slots.record(slot, logic::usage(job, &tasks));
        }
        let is_cleared = !logic::removed(job, &tasks).is_empty();
        let cleared = is_cleared.then(|| PlannedInstance::cleared(job, instance));
        let keys = cleared.into_iter().map(JobKey::Planned).collect();
        ReconcilePlan { keys, remaining: Some(JobKey::Job(id)) }
    }

    fn plan_job(
        &mut self,
        view: &View,
        id: ServiceId,
        reads_left: &mut usize,
    ) -> ReconcilePlan<JobKey> {
        let slots = self.slots.remove(&id);
        let Some(job) = logic::replicated_job(view, &id) else {
            return ReconcilePlan { keys: Vec::new(), remaining: None };
        };
        let mut slots =
            slots.filter(|slots| slots.are_current(job)).unwrap_or_else(|| JobSlots::new(job));
        let keys = slots.plan(view, job, reads_left).into_iter().map(JobKey::Planned).collect();
        self.slots.insert(id.clone(), slots);
        ReconcilePlan { keys, remaining: (*reads_left == 0).then_some(JobKey::Job(id)) }
    }
}

impl Actor for JobOrchestrator {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("job", self.changes.clone());
        schedule_resync(ctx);
    }
}

// The store sends one event at a time.
supervised!(JobOrchestrator, mailbox = 4);

impl Handler<StoreEvent> for JobOrchestrator {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        match &change {
            StoreEvent::Committed { view, changes } => {
                self.queue.enqueue(logic::affected_keys(view, changes));
            }
            StoreEvent::Resync { .. } => {
                self.slots.clear();
                self.queue.enqueue_all();
            }
        }
        process_queue(self, ctx);
    }
}

impl Reconciler for JobOrchestrator {
    type Key = JobKey;

    fn queue(&mut self) -> &mut WorkQueue<JobKey> {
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
    ) -> KeyPage<JobKey> {
        service_keys(view, after, count, |id| {
            logic::replicated_job(view, id).map(|job| JobKey::Reread(job.id.clone()))
        })
    }

    /// Always true: jobs are planned as slots, and each slot is checked on the speculative state.
    fn is_needed(&self, _: &View, _: &JobKey) -> bool {
        true
    }

    /// Planned slots have their own order.
    fn is_round_robin(key: &JobKey) -> bool {
        !matches!(key, JobKey::Planned(_))
    }

    fn plan(&mut self, view: &View, key: JobKey, reads_left: &mut usize) -> ReconcilePlan<JobKey> {
        *reads_left = reads_left.saturating_sub(1);
        match key {
            JobKey::Planned(_) => ReconcilePlan { keys: vec![key], remaining: None },
            JobKey::Slot(id, slot) => self.plan_slot(view, id, slot),
            JobKey::Job(id) => self.plan_job(view, id, reads_left),
            // No store event contains a task that was created and deleted since the previous event.
            // Its slot would count as active for ever.
            JobKey::Reread(id) => {
                self.slots.remove(&id);
                ReconcilePlan { keys: Vec::new(), remaining: Some(JobKey::Job(id)) }
            }
        }
    }

    fn reconcile(&mut self, keys: BTreeSet<JobKey>) -> ReconcileFn<JobKey> {
        let now = self.environment.clock.now();
        let mut random = StdRng::from_rng(&mut self.random).expect("a generator never fails");
        let planned = keys.into_iter().filter_map(|key| match key {
            JobKey::Planned(planned) => Some(planned),
            // These keys are planned as slots and never get here.
            JobKey::Slot(..) | JobKey::Job(_) | JobKey::Reread(_) => None,
        });
        let planned: BTreeSet<_> = planned.collect();
        Box::new(move |tx: &mut Transaction| {
            let left = apply(tx, planned, logic::decide, now, &mut random)?;
            Ok(left.into_iter().map(JobKey::Planned).collect())
        })
    }
}
