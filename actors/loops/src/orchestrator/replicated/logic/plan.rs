//! Plans the changes of a service on a committed view, and applies them in transactions. Each change is
//! checked again on the speculative state, which reads only its slot.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    sync::Arc,
};

use actors_state::{
    reconciler::{TransactionCapacity, weight},
    store::{CHANGES_PER_TRANSACTION, Error, Transaction, View},
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    objects::{Task, TaskState},
};
use rand::Rng;

use super::{SlotChange, service_scan::ServiceScan, task_ids::TaskIdGenerator, updated, version};
use crate::orchestrator::{
    instance::{Instance, updatable},
    task::{is_stopping, with_desired_state},
    template::TaskTemplate,
};

/// The key of the work queue. Planned changes come first, so that they are written before more are planned.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicatedKey {
    /// A planned change.
    Step(PlannedChange),
    /// A service whose plan is incomplete.
    InProgress(ServiceId),
    /// A service that may need changes.
    Service(ServiceId),
}

/// One planned change of one service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PlannedChange {
    /// Its position among the changes of all services.
    turn: u64,
    service: ServiceId,
    /// The version of the service that the change was planned for; `None` if the service does not exist.
    version: Option<u64>,
    change: SlotChange,
}

impl PlannedChange {
    pub fn change(&self) -> &SlotChange {
        &self.change
    }

    /// Its position among the changes of all services.
    pub(crate) fn turn(&self) -> u64 {
        self.turn
    }
}

/// The changes of one service, planned in portions that fit into a transaction.
///
/// Services share transactions by start-time fair queueing. The distance between two changes of a service
/// is the weight of its tasks, and a new plan starts at the position that is being written. Neither a
/// service with many replicas nor one with a large spec holds up the others.
#[derive(Debug)]
pub(crate) struct Plan {
    survey: ServiceScan,
    turn: u64,
    weight: usize,
    /// The index of the scanned view, as long as the scan has found nothing to change.
    settled_at: Option<u64>,
}

impl Plan {
    /// Starts a plan for a service.
    pub(crate) fn new(view: &View, id: &ServiceId) -> Self {
        let spec = view.service(id).map_or(0, |service| service.spec.encoded_len());
        let task = view.tasks_of_service(id).next().map_or(0, |task| task.spec.encoded_len());
        let survey = ServiceScan::new(view.clone(), id.clone());
        Self { survey, turn: 0, weight: weight(spec.max(task)), settled_at: Some(view.index()) }
    }

    /// Whether the service has the same version in another view.
    pub(crate) fn is_of_version_in(&self, view: &View) -> bool {
        self.survey.version() == version(view, self.survey.service())
    }

    /// Whether all changes are planned.
    pub(crate) fn is_over(&self) -> bool {
        self.survey.is_finished()
    }

    /// The index of the scanned view, if the plan has no changes so far.
    pub(crate) fn settled_at(&self) -> Option<u64> {
        self.settled_at
    }

    /// Plans the next changes, at the position `turn` or later.
    pub(crate) fn next(&mut self, turn: u64, reads_left: &mut usize) -> Vec<PlannedChange> {
        self.turn = self.turn.max(turn);
        let (service, version) = (self.survey.service().clone(), self.survey.version());
        let changes =
            self.survey.advance(reads_left, (CHANGES_PER_TRANSACTION / self.weight).max(1));
        self.settled_at = self.settled_at.filter(|_| changes.is_empty());
        let steps = changes.into_iter().map(|change| {
            let turn = self.turn;
            self.turn += self.weight as u64;
            PlannedChange { turn, service: service.clone(), version, change }
        });
        steps.collect()
    }
}

/// All changes that a service needs in a committed view.
pub fn plan(view: &View, id: &ServiceId) -> impl Iterator<Item = PlannedChange> + use<> {
    let mut plan = Plan::new(view, id);
    let batches =
        iter::from_fn(move || (!plan.is_over()).then(|| plan.next(0, &mut { usize::MAX })));
    batches.flatten()
}

/// Whether a service is already being planned, or has planned changes.
pub(crate) fn is_covered(due: &BTreeSet<ReplicatedKey>, id: &ServiceId) -> bool {
    let mut steps = due.iter().map_while(|due| match due {
        ReplicatedKey::Step(step) => Some(step),
        ReplicatedKey::InProgress(_) | ReplicatedKey::Service(_) => None,
    });
    due.contains(&ReplicatedKey::InProgress(id.clone())) || steps.any(|step| step.service == *id)
}

/// Applies planned changes while the transaction has capacity, and returns the others.
pub fn apply(
    tx: &mut Transaction,
    steps: BTreeSet<PlannedChange>,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<BTreeSet<PlannedChange>, Error> {
    let mut capacity = TransactionCapacity::new();
    let mut templates = BTreeMap::new();
    let mut left = BTreeSet::new();
    let creations = steps.iter().filter(|step| matches!(step.change, SlotChange::Create(_)));
    let ids = TaskIdGenerator::new(creations.count(), random);
    for step in steps {
        if capacity.is_full() {
            left.insert(step);
            continue;
        }
        let step = with_current_surplus(tx, step);
        if !injected_bug!(SlotsOfCommitted) && !is_still_valid(tx, &step) {
            continue;
        }
        let template = templates
            .entry(step.service.clone())
            .or_insert_with(|| {
                let existing = tx.tasks_of_service(&step.service).next();
                let service = tx.service(&step.service);
                service.map(|service| TaskTemplate::new(tx, service, existing, now))
            })
            .as_ref();
        let new = new_task(tx, &step).zip(template);
        let new = new.map(|((slot, desired), template)| {
            Arc::new(template.task(ids.generate(random), &Instance::Slot(slot), desired, now))
        });
        let stopped = stopped(tx, &step.change);
        if capacity.reserve(new.iter().chain(&stopped).map(AsRef::as_ref)) {
            stopped.into_iter().try_for_each(|task| tx.update(task))?;
            new.into_iter().try_for_each(|task| tx.create(task))?;
        } else {
            left.insert(step);
        }
    }
    Ok(left)
}

/// Lets a planned shutdown stop the task that its slot has too many by now. That is another one if the
/// planned one has started meanwhile, and a start does not cause a new plan.
fn with_current_surplus(view: &View, mut step: PlannedChange) -> PlannedChange {
    if let SlotChange::Shutdown { slot, .. } = step.change
        && let Some(service) = view.service(&step.service)
    {
        let tasks: Vec<_> = view.tasks_in_slot(&step.service, slot).collect();
        let mut surplus = updated(view, service, slot, &updatable(&tasks));
        if !surplus.contains(&step.change) {
            step.change = surplus.pop().unwrap_or(step.change);
        }
    }
    step
}

/// Whether the speculative state still needs a planned change. If it does not, the store reports what has
/// changed once that is committed, and the service is planned again.
fn is_still_valid(
    view: &View,
    PlannedChange { service: id, version: planned_for, change, .. }: &PlannedChange,
) -> bool {
    if version(view, id) != *planned_for {
        return false;
    }
    let in_slot = |slot| {
        let tasks: Vec<_> = view.tasks_in_slot(id, slot).collect();
        updatable(&tasks)
    };
    match change {
        SlotChange::Create(slot) => in_slot(*slot).is_empty(),
        SlotChange::Shutdown { slot, .. } => view
            .service(id)
            .is_some_and(|service| updated(view, service, *slot, &in_slot(*slot)).contains(change)),
        SlotChange::Remove(id) | SlotChange::Stop(id) => {
            view.task(id).is_some_and(|task| task.desired_state < TaskState::REMOVE)
        }
    }
}

/// The slot and the desired state of the task that a change creates. If another task of the slot is still
/// stopping, the new one waits, and the restart supervisor starts it.
fn new_task(view: &View, step: &PlannedChange) -> Option<(u64, TaskState)> {
    match &step.change {
        SlotChange::Create(slot) => {
            let is_waited_for = |other: &Arc<Task>| {
                other.desired_state == TaskState::SHUTDOWN && is_stopping(view, other)
            };
            let waits = view.tasks_in_slot(&step.service, *slot).any(is_waited_for);
            Some((*slot, if waits { TaskState::READY } else { TaskState::RUNNING }))
        }
        SlotChange::Remove(_) | SlotChange::Stop(_) | SlotChange::Shutdown { .. } => None,
    }
}

/// The task that a change stops or marks for deletion, with its new desired state.
fn stopped(view: &View, change: &SlotChange) -> Option<Arc<Task>> {
    let (id, to) = match change {
        SlotChange::Create(_) => return None,
        SlotChange::Stop(task) => return view.task(task)?.stopped_with_service().map(Arc::new),
        SlotChange::Shutdown { task, .. } => (task, TaskState::SHUTDOWN),
        SlotChange::Remove(task) => (task, TaskState::REMOVE),
    };
    with_desired_state(view.task(id)?, to)
}
