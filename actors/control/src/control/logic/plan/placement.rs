//! Finds the nodes of the new tasks of a plan with the scheduler. It proceeds in rounds, as the
//! updater does: each old task that stops leaves room for a later new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actors_loops::orchestrator::{
    instance::Instance,
    task::{is_job, is_wanted, started_state, takes_connections},
    updater::{UpdatePolicy, outdated_state},
};
use actors_placement::scheduler::{SchedulerState, SchedulingOutcome, fits_in_place_of};
use actors_runtime::environment::PlanTime;
use actors_state::store::{Error, Transaction, View};
use protocol::{
    id::TaskId,
    objects::{Kind, Service, Task, TaskState, TaskStatus},
    swarm::planned_task::Action,
    wire::{Endpoint, update_config::UpdateOrder},
};
use rand::Rng;

/// The number of nodes and tasks that the scheduler evaluates in one pass.
const STEPS: usize = 4096;

/// The maximum number of scheduler passes for one plan.
const PASSES_MAX: usize = 10_000;

/// The limit of rounds times nodes, because each round may evaluate every node. At the limit, a
/// last round places all remaining tasks as if their old ones had stopped.
const EVALUATIONS_MAX: usize = 500_000;

/// The ID of the node that a new task gets, and why it gets none or has to wait. Both may be empty.
pub(super) type PlannedPlace = (String, String);

/// Returns what the scheduler decides about the new task of each change.
pub(super) fn placed<'c>(
    view: &View,
    service: &Service,
    changes: &[(&'c Instance, &Action)],
    now: PlanTime,
    random: &mut impl Rng,
) -> Result<BTreeMap<&'c Instance, PlannedPlace>, Error> {
    let mut plan = PlacementPlan::new(view, service);
    // Outdated tasks that find no room in the present state do not get what the update frees.
    plan.schedule(now)?;
    let UpdatePolicy { parallelism, order, .. } = UpdatePolicy::in_effect(view, service);
    let mut later = Vec::new();
    for &(instance, action) in changes {
        if *action == Action::Replace && !is_job(service) {
            later.push(instance);
            continue;
        }
        plan.stop_old(instance, |_| true)?;
        if *action != Action::Stop {
            plan.create(instance, random)?;
        }
    }
    later.sort_by_cached_key(|instance| outdated_state(view, service, instance));
    let mut later = later.into_iter();
    for _ in 0..EVALUATIONS_MAX / view.nodes().count().max(1) {
        for instance in later.by_ref().take(parallelism - plan.in_transition.len()) {
            plan.stop_old(instance, |old| order == UpdateOrder::StopFirst || !is_in_use(old))?;
            let id = plan.create(instance, random)?;
            plan.in_transition.insert(id, instance);
        }
        if plan.in_transition.is_empty() {
            break;
        }
        if !plan.schedule(now)? {
            plan.make_room()?;
        }
    }
    for instance in std::mem::take(&mut plan.in_transition).into_values() {
        plan.stop_old(instance, |_| true)?;
    }
    for instance in later {
        plan.stop_old(instance, |_| true)?;
        plan.create(instance, random)?;
    }
    plan.schedule(now)?;
    Ok(plan.places)
}

fn is_in_use(task: &Task) -> bool {
    is_wanted(task) && takes_connections(task)
}

/// A copy of the cluster in which tasks are replaced.
struct PlacementPlan<'c> {
    /// What the scheduler knows.
    view: View,
    /// The changes since then.
    tx: Transaction,
    scheduler: SchedulerState,
    passes_left: usize,
    /// Has what the scheduler reads: the spec and the ports, which the allocator would add.
    template: Task,
    new: BTreeMap<TaskId, &'c Instance>,
    /// The new tasks that count towards the parallelism.
    in_transition: BTreeMap<TaskId, &'c Instance>,
    /// The instances whose old task has stopped to make room.
    stopped_first: BTreeSet<&'c Instance>,
    places: BTreeMap<&'c Instance, PlannedPlace>,
}

impl<'c> PlacementPlan<'c> {
    fn new(view: &View, service: &Service) -> Self {
        let mut scheduler = SchedulerState::default();
        scheduler.resync(view.clone());
        let endpoint = service.spec.endpoint.clone().map(|spec| {
            Arc::new(Endpoint {
                ports: spec.ports.clone(),
                spec: Some(spec),
                ..Endpoint::default()
            })
        });
        let template = Task {
            service_id: service.id.clone(),
            spec: Arc::new(service.spec.task.clone().unwrap_or_default()),
            spec_version: service.spec_version,
            endpoint,
            desired_state: started_state(service),
            status: TaskStatus { state: TaskState::PENDING, ..TaskStatus::default() },
            ..service.spec.blank_task()
        };
        Self {
            view: view.clone(),
            tx: Transaction::begin(view),
            scheduler,
            passes_left: PASSES_MAX,
            template,
            new: BTreeMap::new(),
            in_transition: BTreeMap::new(),
            stopped_first: BTreeSet::new(),
            places: BTreeMap::new(),
        }
    }

    fn create(&mut self, instance: &'c Instance, random: &mut impl Rng) -> Result<TaskId, Error> {
        let (slot, node_id) = match instance {
            Instance::Slot(slot) => (*slot, Default::default()),
            Instance::Node(node_id) => (0, node_id.clone()),
        };
        let id = TaskId::random(random);
        self.tx.create(Task { id: id.clone(), slot, node_id, ..self.template.clone() })?;
        self.new.insert(id.clone(), instance);
        Ok(id)
    }

    /// Ends some of the old tasks of an instance.
    fn stop_old(
        &mut self,
        instance: &Instance,
        is_meant: impl Fn(&Task) -> bool,
    ) -> Result<(), Error> {
        let old = instance.tasks(&self.tx, &self.template.service_id).into_iter();
        let old = old.filter(|task| task.status.state <= TaskState::RUNNING && is_meant(task));
        let old: Vec<_> = old.filter(|task| !self.new.contains_key(&task.id)).cloned().collect();
        for old in old {
            let status = TaskStatus { state: TaskState::SHUTDOWN, ..old.status.clone() };
            self.tx.update(Task {
                desired_state: TaskState::SHUTDOWN,
                status,
                ..Task::clone(&old)
            })?;
        }
        Ok(())
    }

    /// Lets the scheduler decide, and stops the old tasks beside the new ones that get a node.
    /// Returns whether any does.
    fn schedule(&mut self, now: PlanTime) -> Result<bool, Error> {
        let tx = std::mem::replace(&mut self.tx, Transaction::begin(&self.view));
        let sealed = tx.seal(self.view.index() + 1, now.wall);
        self.scheduler.apply_changes(sealed.view.clone(), &sealed.changes, now.instant);
        self.tx = Transaction::begin(&sealed.view);
        self.view = sealed.view;
        let mut has_placed = false;
        while self.passes_left > 0 && !self.scheduler.is_idle() {
            self.passes_left -= 1;
            for decision in self.scheduler.decide(now.instant, STEPS, usize::MAX) {
                let Some(&instance) = self.new.get(&decision.task.id) else { continue };
                let place = match &decision.outcome {
                    SchedulingOutcome::Assigned { node, .. } => {
                        has_placed = true;
                        self.tx.update(decision.result(now.wall))?;
                        self.in_transition.remove(&decision.task.id);
                        self.stop_old(instance, |_| true)?;
                        let is_first = self.stopped_first.contains(instance);
                        let reason = if is_first { "stops first: no room" } else { "" };
                        (node.to_string(), reason.to_owned())
                    }
                    SchedulingOutcome::Pending { reason } => (String::new(), reason.to_string()),
                    SchedulingOutcome::Shutdown => continue,
                };
                self.places.insert(instance, place);
            }
            // A plan releases no volumes, but the scheduler is not idle while it has some to offer.
            self.scheduler.take_unused(usize::MAX);
        }
        Ok(has_placed)
    }

    /// Stops the old tasks in whose place the new ones fit. If there are none, the new tasks would
    /// hold up the update for good: they keep their reasons, and the plan goes on without them.
    fn make_room(&mut self) -> Result<(), Error> {
        let mut crowded = Vec::new();
        for (id, &instance) in &self.in_transition {
            let new = self.view.task(id).ok_or(Error::NotExist)?;
            let mut old = instance.tasks(&self.view, &new.service_id).into_iter();
            if old.any(|old| is_in_use(old) && fits_in_place_of(&self.view, new, old)) {
                crowded.push(instance);
            }
        }
        if crowded.is_empty() {
            let mut stuck = std::mem::take(&mut self.in_transition).into_keys();
            return stuck.try_for_each(|id| self.tx.remove(Kind::Task, id.as_id()));
        }
        for instance in crowded {
            self.stop_old(instance, |_| true)?;
            self.stopped_first.insert(instance);
        }
        Ok(())
    }
}
