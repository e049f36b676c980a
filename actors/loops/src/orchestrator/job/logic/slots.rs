//! Which slots of a replicated job are in use. A scan in portions finds out, and store events keep
//! the result current, so that a completion does not cost a look at all tasks.

use std::collections::BTreeSet;

use actors_state::store::View;
use protocol::objects::Service;

use super::{InstanceUse, JobLimits, limits, planned::PlannedInstance, removed, usage};
use crate::orchestrator::{instance::Instance, replicated::REPLICAS_MAX, task::job_iteration};

/// The slots of one iteration of a job. It may lag behind the store: each planned slot is checked
/// again on the speculative state.
#[derive(Debug)]
pub(crate) struct JobSlots {
    iteration: u64,
    /// The first slot that the scan has not read; `None` if it has read all.
    unread: Option<u64>,
    /// The first slot after all that are in use.
    end: u64,
    /// The free slots before `end`.
    free: BTreeSet<u64>,
    active: BTreeSet<u64>,
}

impl JobSlots {
    /// Begins with a scan of all slots.
    pub(crate) fn new(job: &Service) -> Self {
        let (free, active) = (BTreeSet::new(), BTreeSet::new());
        Self { iteration: job_iteration(job), unread: Some(0), end: 0, free, active }
    }

    /// Whether these are the slots of the current iteration.
    pub(crate) fn are_current(&self, job: &Service) -> bool {
        self.iteration == job_iteration(job)
    }

    /// Records how a slot is used after its tasks have changed.
    pub(crate) fn record(&mut self, slot: u64, found: InstanceUse) {
        // The scan reads the other slots later.
        if self.unread.is_none_or(|unread| slot < unread) {
            self.set(slot, found);
        }
    }

    fn set(&mut self, slot: u64, found: InstanceUse) {
        // Only other software creates tasks in higher slots.
        if slot >= REPLICAS_MAX {
            return;
        }
        let is_free = found == InstanceUse::Free;
        if slot < self.end && is_free {
            self.free.insert(slot);
        } else if slot < self.end {
            self.free.remove(&slot);
        } else if !is_free {
            self.free.extend(self.end..slot);
            self.end = slot + 1;
        }
        if found == InstanceUse::Active {
            self.active.insert(slot);
        } else {
            self.active.remove(&slot);
        }
    }

    /// Continues the scan, then fills free slots, until `reads_left` tasks are read or created. Returns
    /// the slots that need a change.
    pub(crate) fn plan(
        &mut self,
        view: &View,
        job: &Service,
        reads_left: &mut usize,
    ) -> Vec<PlannedInstance> {
        let mut planned = self.scan(view, job, reads_left);
        if self.unread.is_none() {
            planned.extend(self.fill(job, reads_left));
        }
        planned
    }

    /// Reads the next slots. Returns those with superfluous tasks.
    fn scan(&mut self, view: &View, job: &Service, reads_left: &mut usize) -> Vec<PlannedInstance> {
        let mut planned = Vec::new();
        while *reads_left > 0
            && let Some(from) = self.unread
        {
            let next = view.tasks_of_service_from(&job.id, from).next().map(|task| task.slot);
            self.unread = next.and_then(|slot| slot.checked_add(1));
            let Some(slot) = next else { break };
            let instance = Instance::Slot(slot);
            let tasks = instance.tasks(view, &job.id);
            *reads_left = reads_left.saturating_sub(tasks.len());
            self.set(slot, usage(job, &tasks));
            if !removed(job, &tasks).is_empty() {
                planned.push(PlannedInstance::cleared(job, instance));
            }
        }
        planned
    }

    /// Selects the lowest free slots while fewer tasks are active than the job allows. They count
    /// as active from now on. If one gets no task after all, because it has one or the job has
    /// changed, a store event follows and corrects it.
    fn fill(&mut self, job: &Service, reads_left: &mut usize) -> Vec<PlannedInstance> {
        let Some(JobLimits { concurrent, total }) = limits(job) else { return Vec::new() };
        let mut planned = Vec::new();
        while *reads_left > 0 && (self.active.len() as u64) < concurrent {
            let slot = self.free.first().copied().unwrap_or(self.end);
            if slot >= total {
                break;
            }
            *reads_left -= 1;
            self.set(slot, InstanceUse::Active);
            planned.push(PlannedInstance::filled(job, Instance::Slot(slot)));
        }
        planned
    }
}
