//! How the tasks of a job use its instances, and which of them are superfluous. Global jobs follow
//! the same rules, with a node as instance.

pub(crate) mod planned;
pub(super) mod slots;

use std::{collections::BTreeSet, sync::Arc};

use actors_state::store::{Changes, ObjectChange, View};
use protocol::{
    id::ServiceId,
    objects::{Service, Task, TaskState},
    wire::service_spec::Mode,
    workload::TaskRole,
};

use self::planned::{InstanceChange, PlannedInstance, new_state};
use super::super::{
    instance::{Instance, updatable},
    replicated::REPLICAS_MAX,
    task::{creation_order, is_current, is_global, is_job, is_wanted, with_desired_state},
};

/// The key of the work queue. Planned slots come first, so that they are written before more are
/// planned.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobKey {
    /// A slot that needs a change.
    Planned(PlannedInstance),
    /// A slot whose tasks have changed.
    Slot(ServiceId, u64),
    /// A job that may need tasks.
    Job(ServiceId),
    /// A job whose slots are read again.
    Reread(ServiceId),
}

/// How the tasks of the current iteration use an instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InstanceUse {
    /// It has no task, or its last one was stopped: it needs a new one.
    Free,
    /// One of its tasks should run or waits for its start.
    Active,
    /// It has completed, or failed for good.
    Over,
}

/// The limits of a replicated job.
#[derive(Clone, Copy, Debug)]
pub(super) struct JobLimits {
    /// How many tasks run at once.
    pub(super) concurrent: u64,
    /// How many slots complete.
    pub(super) total: u64,
}

/// The limits of a replicated job; `None` for other modes. A scheduled or one-off job has the limits with
/// which its active run started, and may have no task between two runs. A `max_concurrent` of 0 means all
/// tasks at once.
pub(super) fn limits(service: &Service) -> Option<JobLimits> {
    match &service.spec_for(TaskRole::Regular).spec.mode {
        Some(Mode::ReplicatedJob(job)) => {
            let total =
                if service.is_between_runs() { 0 } else { job.total_completions.min(REPLICAS_MAX) };
            let concurrent = if job.max_concurrent == 0 { total } else { job.max_concurrent };
            Some(JobLimits { concurrent, total })
        }
        Some(Mode::Replicated(_) | Mode::Global(_) | Mode::GlobalJob(_)) | None => None,
    }
}

/// The replicated job with an ID; `None` if it is being deleted.
pub(super) fn replicated_job<'v>(view: &'v View, id: &ServiceId) -> Option<&'v Arc<Service>> {
    view.service(id).filter(|service| !service.pending_delete && limits(service).is_some())
}

/// The jobs and slots that a change may affect.
pub(super) fn affected_keys(view: &View, changes: &Changes) -> BTreeSet<JobKey> {
    let services = changes.services.values();
    let services = services.filter_map(ObjectChange::latest);
    let jobs = services.filter(|service| limits(service).is_some());
    let tasks = changes.tasks.values().filter(|change| affects_use(change));
    let tasks = tasks.filter_map(ObjectChange::latest);
    let tasks = tasks.filter(|task| {
        task.job_iteration.is_some() && replicated_job(view, &task.service_id).is_some()
    });
    let slots = tasks.map(|task| JobKey::Slot(task.service_id.clone(), task.slot));
    jobs.map(|service| JobKey::Job(service.id.clone())).chain(slots).collect()
}

/// Whether a change of a task may affect how its instance is used. Most status reports do not.
pub(crate) fn affects_use(ObjectChange { before, after, .. }: &ObjectChange<Task>) -> bool {
    match (before, after) {
        (Some(before), Some(after)) => {
            before.desired_state != after.desired_state
                || (before.status.state <= TaskState::RUNNING
                    && after.status.state > TaskState::RUNNING)
        }
        // A new task fills an instance that was free, or replaces another task, which changes too.
        // It may have been stopped within the same store event.
        (None, Some(after)) => !is_wanted(after) || after.status.state > TaskState::RUNNING,
        (_, None) => true,
    }
}

/// The task that has completed an instance of a job in the current iteration. A task on a lost node
/// can complete after its replacement; the oldest one counts. Tasks that are being deleted do not.
pub(crate) fn completed<'t>(service: &Service, tasks: &[&'t Arc<Task>]) -> Option<&'t Arc<Task>> {
    let complete = tasks.iter().copied().filter(|task| {
        task.status.state == TaskState::COMPLETE && task.desired_state < TaskState::REMOVE
    });
    complete
        .filter(|task| is_job(service) && is_current(service, task))
        .min_by_key(|task| creation_order(task))
}

/// Whether a task of a job must be deleted: its instance is `completed` by another task, or it
/// belongs to an earlier iteration. Replicated and scheduled jobs keep the ended tasks of earlier
/// iterations as their history.
pub(crate) fn is_superfluous(
    service: &Service,
    completed: Option<&Arc<Task>>,
    task: &Task,
) -> bool {
    if is_current(service, task) {
        completed.is_some_and(|completed| completed.id != task.id)
            && task.status.state <= TaskState::COMPLETE
    } else {
        let keeps_history = !is_global(service) || service.runs().is_some();
        !keeps_history || task.status.state <= TaskState::RUNNING
    }
}

/// How the tasks of an instance use it.
pub(crate) fn usage(service: &Service, tasks: &[&Arc<Task>]) -> InstanceUse {
    if injected_bug!(CompletedSlotIsFree) && completed(service, tasks).is_some() {
        return InstanceUse::Free;
    }
    if completed(service, tasks).is_some() {
        return InstanceUse::Over;
    }
    let current: Vec<_> = tasks.iter().copied().filter(|task| is_current(service, task)).collect();
    match updatable(&current).first() {
        // A free instance would get a task, which must wait for the next run.
        None if service.is_between_runs() => InstanceUse::Over,
        None => InstanceUse::Free,
        Some(task) if is_wanted(task) => InstanceUse::Active,
        Some(_) => InstanceUse::Over,
    }
}

/// The superfluous tasks of a slot, with the desired state REMOVE.
pub(super) fn removed(service: &Service, tasks: &[&Arc<Task>]) -> Vec<Arc<Task>> {
    let completed = completed(service, tasks);
    let superfluous = tasks.iter().filter(|task| is_superfluous(service, completed, task));
    superfluous.filter_map(|task| with_desired_state(task, TaskState::REMOVE)).collect()
}

/// What a slot of a replicated job needs.
pub(super) fn decide(view: &View, service: &Service, slot: &Instance) -> InstanceChange {
    let tasks = slot.tasks(view, &service.id);
    let is_free = usage(service, &tasks) == InstanceUse::Free;
    InstanceChange {
        stopped: removed(service, &tasks),
        missing: is_free.then(|| new_state(view, service, &tasks)),
    }
}
