//! Changes of single instances, for jobs and global services. They are planned on a committed view
//! and decided again on the speculative state, which reads only the instance.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::{ServiceId, TaskId},
    objects::{Service, Task, TaskState},
};
use rand::Rng;

use crate::orchestrator::{
    instance::Instance,
    restart_policy::stop_grace_period,
    task::{is_down, is_evicted, is_stopping, job_iteration, last_updated, started_state},
    template::TaskTemplate,
    time,
};

/// What an instance needs.
#[derive(Debug, Default)]
pub struct InstanceChange {
    /// The tasks to stop or to delete, with their new desired states.
    pub stopped: Vec<Arc<Task>>,
    /// The desired state of a new task; `None` if the instance needs none.
    pub missing: Option<TaskState>,
}

impl InstanceChange {
    pub(crate) fn is_empty(&self) -> bool {
        self.stopped.is_empty() && self.missing.is_none()
    }
}

/// An instance that needs a change. Services take turns, because the instance comes first in the
/// order: a service with few instances does not wait for one with many.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlannedInstance {
    instance: Instance,
    service: ServiceId,
    /// The job iteration in which the instance gets a task if it is free; `None` if it only loses
    /// tasks.
    iteration: Option<u64>,
}

impl PlannedInstance {
    /// An instance that gets a task if it is free.
    pub(crate) fn filled(service: &Service, instance: Instance) -> Self {
        Self { instance, service: service.id.clone(), iteration: Some(job_iteration(service)) }
    }

    /// An instance that only loses tasks.
    pub(crate) fn cleared(service: &Service, instance: Instance) -> Self {
        Self { instance, service: service.id.clone(), iteration: None }
    }

    pub fn instance(&self) -> &Instance {
        &self.instance
    }
}

/// The desired state of a new task beside the other `tasks` of its instance. If one of them is
/// still stopping, the new one waits, and the restart supervisor starts it.
pub(crate) fn new_state(view: &View, service: &Service, tasks: &[&Arc<Task>]) -> TaskState {
    let waits = tasks
        .iter()
        .any(|other| other.desired_state == TaskState::SHUTDOWN && is_stopping(view, other));
    if waits { TaskState::READY } else { started_state(service) }
}

/// Whether an instance has a task that may still run although the constraint enforcer has rejected
/// it. Its node reports no end, but stops it within the stop grace period. A new task waits only
/// during this time, because a task that waits also has to wait for the restart delay.
fn has_evicted(view: &View, one: &PlannedInstance, now: &Timestamp) -> bool {
    one.instance.tasks(view, &one.service).into_iter().any(|task| {
        let grace_period = stop_grace_period(&task.spec).as_nanos();
        is_evicted(task)
            && view.node(&task.node_id).is_some_and(|node| !is_down(node))
            && time::nanos(now) < last_updated(task).saturating_add_unsigned(grace_period)
    })
}

/// Changes the planned instances as `decide` says while the transaction has capacity, and returns
/// the others.
pub(crate) fn apply(
    tx: &mut Transaction,
    planned: BTreeSet<PlannedInstance>,
    decide: impl Fn(&View, &Service, &Instance) -> InstanceChange,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<BTreeSet<PlannedInstance>, Error> {
    let mut templates = BTreeMap::new();
    TransactionCapacity::fill(planned, |one, capacity| {
        // The orchestrator of replicated services removes the tasks of deleted services.
        let service = tx.service(&one.service).filter(|service| !service.pending_delete);
        let Some(service) = service.cloned() else { return Ok(true) };
        let InstanceChange { stopped, missing } = decide(tx, &service, &one.instance);
        // The tasks of one instance may exceed the size of a transaction. The next transaction then
        // writes the others, and the last one creates the new task.
        for task in stopped {
            if !capacity.reserve([task.as_ref()]) {
                return Ok(false);
            }
            tx.update(task)?;
        }
        let missing = missing.filter(|_| one.iteration == Some(job_iteration(&service)));
        let Some(desired) = missing else { return Ok(true) };
        let desired = if has_evicted(tx, one, &now) { TaskState::READY } else { desired };
        let template = templates.entry(one.service.clone()).or_insert_with(|| {
            TaskTemplate::new(tx, &service, tx.tasks_of_service(&service.id).next(), now)
        });
        let new = template.task(TaskId::random(random), &one.instance, desired, now);
        if !capacity.reserve([&new]) {
            return Ok(false);
        }
        tx.create(new)?;
        Ok(true)
    })
}
