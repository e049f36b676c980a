//! The orchestrator of replicated jobs: fills slots until each has completed once, a limited number
//! at a time. The restart supervisor replaces tasks that fail or lose their node.

pub(super) mod logic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, WorkQueue, service_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::{Id, ServiceId};

use self::logic::{
    JobKey,
    planned::{PlannedInstance, apply},
    slots::JobSlots,
};
use super::instance::Instance;

/// The orchestrator of replicated jobs. It runs only on the leader.
#[derive(Default)]
pub struct JobOrchestrator {
    /// The slots of each job.
    slots: BTreeMap<ServiceId, JobSlots>,
}

impl JobOrchestrator {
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

impl Reconciler for JobOrchestrator {
    type Key = JobKey;

    const NAME: &'static str = "job";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<JobKey>) {
        queue.enqueue(logic::affected_keys(view, changes));
    }

    fn on_resync(&mut self, _: &View, queue: &mut WorkQueue<JobKey>) {
        self.slots.clear();
        queue.enqueue_all();
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<JobKey> {
        service_keys(view, after, count, |id| {
            logic::replicated_job(view, id).map(|job| JobKey::Reread(job.id.clone()))
        })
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

    fn reconcile(
        &mut self,
        keys: BTreeSet<JobKey>,
        context: ReconcileContext<'_, JobKey>,
    ) -> ReconcileFn<JobKey> {
        let ReconcileContext { now, mut random, .. } = context;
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
