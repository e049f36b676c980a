//! One pass: evaluates nodes and tasks until its budget is used up. The rules are in
//! `docs/internals/design/scheduler.md`.

use std::{sync::Arc, time::Instant};

use actors_state::reconciler::{encoded_bytes, weight};
use protocol::{
    id::TaskId,
    objects::{List, Task},
    reason::{Sentence, StatusReason},
    wire::VolumeAttachment,
    workload::TaskRole,
};

use super::{
    bound::{BoundPlacement, ChosenNode},
    candidates::EvaluationContext,
    decision::{SchedulingDecision, SchedulingOutcome, UnusedVolume},
    equivalence_class::EquivalenceClass,
    filter::{Filter, first_failure, first_static_failure, sentence},
    node_set::{NodeIndex, TaskUsage, counts},
    queue::{ClassQueue, WaitingTask},
    reason::Reason,
    state::{InFlightAssignment, SchedulerState},
    strategy::is_packed,
};
use crate::{
    bindings::{lost_switches, unfinished_restores},
    pull::predecessor,
    spec::is_dirty,
};

/// How many steps of a pass it costs to read the bindings of one task.
const BOUND_STEPS: usize = 8;

/// What one pass may still do.
struct PassBudget {
    now: Instant,
    /// The number of nodes and tasks that may still be evaluated. An evaluation that has begun is
    /// completed: for a volume that few nodes can reach, it may include every node once.
    steps: usize,
    /// The number of decisions that may still be made. One about a large task counts as several.
    room: usize,
    decisions: Vec<SchedulingDecision>,
}

impl PassBudget {
    fn is_over(&self) -> bool {
        self.left() == 0
    }

    /// The number of tasks that may still be evaluated.
    fn left(&self) -> usize {
        self.steps.min(self.room)
    }

    fn push(&mut self, decision: SchedulingDecision, weight: usize) {
        self.room = self.room.saturating_sub(weight);
        self.decisions.push(decision);
    }
}

impl SchedulerState {
    /// Decides about pending tasks and counts the assigned ones on their nodes. Evaluates up to
    /// `steps` nodes and tasks; the next call continues, until [`SchedulerState::is_idle`]. Returns
    /// at most `decisions_max` decisions, fewer for large tasks: one of them counts as several
    /// usual ones.
    pub fn decide(
        &mut self,
        now: Instant,
        steps: usize,
        decisions_max: usize,
    ) -> Vec<SchedulingDecision> {
        let decisions = Vec::with_capacity(steps.min(decisions_max));
        let mut slice = PassBudget { now, steps, room: decisions_max, decisions };
        if !self.load_next(&mut slice.steps) {
            return slice.decisions;
        }

        if std::mem::take(&mut self.has_new_room) {
            self.queue.all_due();
            self.freed.clear();
        }
        while slice.steps > 0
            && let Some(node) = self.freed.pop_first()
        {
            let checked = self.queue.due_on(&self.nodes, &node);
            slice.steps = slice.steps.saturating_sub(checked);
        }

        while !slice.is_over()
            && let Some((_, task)) = self.unwanted.pop_first()
        {
            slice.steps -= 1;
            let weight = weight(encoded_bytes(&task));
            slice.push(SchedulingDecision { task, outcome: SchedulingOutcome::Shutdown }, weight);
        }

        while !slice.is_over()
            && let Some((node, tasks)) = self.queue.next_node(slice.left())
        {
            slice.steps = slice.steps.saturating_sub(tasks.len().max(1));
            if let Some(index) = self.nodes.index_of(&node) {
                self.check_preassigned(index, tasks, &mut slice);
            }
        }

        // Singletons and tasks with local volumes come first, because they may need a certain node.
        // They leave half of the steps to the other tasks.
        while !slice.is_over()
            && slice.steps >= steps / 2
            && let Some(task) = self.queue.bound.next()
        {
            self.decide_bound(task, &mut slice);
        }

        // The other tasks must not take the room that is kept for successors of tasks with local
        // volumes.
        self.reserve_vacated();
        while !slice.is_over()
            && let Some((kind, mut line)) = self.queue.next_class()
        {
            let is_through = self.place(&kind, &mut line, &mut slice);
            self.queue.put_back(kind, line, !is_through);
        }
        self.release_vacated();

        // Only reasons can change, so this waits until no task has to be placed.
        if self.queue.is_idle() && std::mem::take(&mut self.has_less_room) {
            self.queue.due_for_less_room();
        }
        slice.decisions
    }

    /// The next volumes that are published on nodes where no task uses them. Checks up to `at_most`
    /// volumes, and returns each one once.
    pub fn take_unused(&mut self, at_most: usize) -> Vec<UnusedVolume> {
        if !self.is_loaded() {
            return Vec::new();
        }
        let released = std::iter::from_fn(|| self.released.pop_first()).take(at_most);
        let volumes = released.filter_map(|id| self.view.volume(&id));
        let unused = volumes.map(|volume| UnusedVolume {
            volume: volume.id.clone(),
            nodes: self.volumes.unused_on(volume),
        });
        unused.filter(|unused| !unused.nodes.is_empty()).collect()
    }

    /// Decides whether preassigned tasks and substitutes can run on their node. A task that only
    /// pulls may have the room of its predecessor there, because it starts after that has stopped.
    fn check_preassigned(
        &mut self,
        index: NodeIndex,
        tasks: Vec<Arc<Task>>,
        slice: &mut PassBudget,
    ) {
        let node = self.nodes.at(index).expect("it has an id").node.clone();
        for task in tasks {
            if self.in_flight.contains_key(&task.id) {
                continue;
            }
            // A task without a node is here to take the room of its predecessor.
            let is_substitute = task.node_id.is_empty();
            if is_substitute && !self.may_substitute(&task, &node.id) {
                continue;
            }

            let kind = self.queue.kind(&task);
            let side = self.nodes.side(&kind, &self.view);
            let static_failure = first_static_failure(&kind, &node, &side);

            // The predecessor does not count while the task is checked.
            let old = predecessor(&self.view, &task);
            let old = old.filter(|old| old.node_id == node.id && counts(old)).cloned();
            if let Some(old) = &old {
                self.nodes.remove_share(&node.id, &TaskUsage::of(old));
                self.volumes.release(&old.id, &old.volumes);
            }
            self.confirm(index, task, &kind, static_failure, slice);
            if let Some(old) = &old {
                self.nodes.add(&node.id, &TaskUsage::of(old));
                self.volumes.reserve_for(old);
            }
        }
    }

    /// Assigns a task to one node, or gives a preassigned one the reason why it cannot run there.
    fn confirm(
        &mut self,
        index: NodeIndex,
        task: Arc<Task>,
        kind: &Arc<EquivalenceClass>,
        static_failure: Option<Filter>,
        slice: &mut PassBudget,
    ) {
        let weight = weight(encoded_bytes(&task));
        let place = self.nodes.at(index).expect("it has an id");
        let obstacle = first_failure(kind, place, static_failure)
            .map(|filter| sentence(StatusReason::Other, &[(filter, 1)], &kind.requirements.image))
            .or_else(|| unfinished_restores::describe_wait(&self.view, &task))
            .or_else(|| lost_switches::describe_wait(&self.view, &task));

        let reason = match obstacle {
            Some(reason) => reason,
            None => match self.volumes.choose(&kind.requirements.mounts, &place.node) {
                Ok(volumes) => {
                    self.queue.remove(&task);
                    let (id, waiting) = (task.id.clone(), WaitingTask::of(&task));
                    return slice
                        .push(self.assign(kind, index, id, waiting, volumes.into()), weight);
                }
                Err(unmatched) => Sentence::new(StatusReason::NoVolume, unmatched.source),
            },
        };
        if let Some(reason) = self.queue.tell_preassigned(&task, reason) {
            let outcome = SchedulingOutcome::Pending { reason };
            slice.push(SchedulingDecision { task, outcome }, weight);
        }
    }

    /// Assigns a singleton or a task with local volumes to a node, or records why the task waits. `slice` is
    /// what is left of this pass's budget, and collects the decision. A decision about a large task weighs
    /// more.
    fn decide_bound(&mut self, task: Arc<Task>, slice: &mut PassBudget) {
        slice.steps = slice.steps.saturating_sub(BOUND_STEPS);
        let kind = self.queue.kind(&task);
        let placement = self.place_bound(&task, &kind, slice.now, &mut slice.steps);

        // Bindings are found through the service. Without it, the task could start away from its
        // data, so the task gets no node.
        let is_service_removed =
            !task.service_id.is_empty() && self.view.service(&task.service_id).is_none();
        if is_service_removed {
            return;
        }

        let weight = weight(encoded_bytes(&task));
        match placement {
            BoundPlacement::Assign(ChosenNode { index, volumes }) => {
                self.queue.remove(&task);
                let waiting = WaitingTask::of(&task);
                slice.push(self.assign(&kind, index, task.id.clone(), waiting, volumes), weight);
            }
            BoundPlacement::Wait(reason) => {
                let is_new = self.queue.bound.record_reason(&task, &reason);
                if is_new {
                    let outcome = SchedulingOutcome::Pending { reason };
                    slice.push(SchedulingDecision { task, outcome }, weight);
                }
            }
            BoundPlacement::WaitSilently => {}
        }
    }

    /// Assigns the tasks of a class one by one, each to the best node. If no node can run the rest,
    /// these tasks get the reason. Returns whether the class is finished.
    fn place(
        &mut self,
        kind: &Arc<EquivalenceClass>,
        line: &mut ClassQueue,
        slice: &mut PassBudget,
    ) -> bool {
        if line.is_empty() || (line.is_superseded && self.is_superseded(line.task())) {
            return true;
        }

        let is_packed = is_packed(&self.view, kind.requirements.strategy);
        let against = EvaluationContext::new(kind, &self.failures, is_packed, slice.now);
        let side = self.nodes.side(kind, &self.view);
        if !line.candidates.evaluate_changed(&against, &self.nodes, side, &mut slice.steps) {
            return false;
        }
        line.candidates.reevaluate_failures(&against, &self.nodes, &mut slice.steps);

        let has_abandoned_tasks = self.abandoned.has_service(&kind.service);
        while !line.is_empty() {
            if slice.is_over() {
                return false;
            }
            let mut looked_at = 0;
            let best = line.candidates.best(|index| {
                looked_at += 1;
                if kind.requirements.mounts.is_empty() {
                    return Some(List::default());
                }
                let node = &self.nodes.at(index)?.node;
                Some(self.volumes.choose(&kind.requirements.mounts, node).ok()?.into())
            });
            slice.steps = slice.steps.saturating_sub(looked_at.max(1));
            let Some((mut index, mut volumes)) = best else {
                return self.explain_pending(kind, line, slice);
            };

            if has_abandoned_tasks
                && let Some(task) = line.peek()
                && let Some(untried) = self.untried_node(task, &line.candidates, kind)
            {
                index = untried.index;
                volumes = untried.volumes;
                slice.steps = slice.steps.saturating_sub(line.candidates.len());
            }

            let (id, waiting) = line.pop().expect("the line is not empty");
            self.queue.remove_substitute(&id);
            slice.push(self.assign(kind, index, id, waiting, volumes), line.weight);
            let against = EvaluationContext::new(kind, &self.failures, is_packed, slice.now);
            line.candidates.evaluate_placed(&against, &self.nodes, index);
        }
        true
    }

    /// Counts a task on its node and returns the decision.
    fn assign(
        &mut self,
        kind: &Arc<EquivalenceClass>,
        index: NodeIndex,
        id: TaskId,
        WaitingTask { task, version }: WaitingTask,
        volumes: List<VolumeAttachment>,
    ) -> SchedulingDecision {
        let place = self.nodes.at(index).expect("it was looked at");
        let node = place.node.id.clone();
        let generic: List<_> = match &kind.requirements.generic[..] {
            [] => List::default(),
            wanted => place.load.taken.choose(place.offered(), wanted).into(),
        };
        self.nodes.add_at(index, &TaskUsage::for_class(kind, &generic));
        self.has_less_room = true;
        self.volumes.reserve(&id, &node, kind, &volumes);
        let assignment = InFlightAssignment {
            version,
            kind: kind.clone(),
            node: node.clone(),
            generic: generic.clone(),
            volumes: volumes.clone(),
        };
        self.in_flight.insert(id, assignment);
        SchedulingDecision { task, outcome: SchedulingOutcome::Assigned { node, generic, volumes } }
    }

    /// Gives the tasks of a class the reason why they are pending. Returns whether all of them have
    /// it.
    fn explain_pending(
        &mut self,
        kind: &EquivalenceClass,
        line: &mut ClassQueue,
        slice: &mut PassBudget,
    ) -> bool {
        line.is_superseded = self.is_superseded(line.task());
        if line.is_superseded {
            return true;
        }
        line.explain(Reason::new(&line.candidates.failed(), &kind.requirements.image));
        while !line.is_explained() {
            if slice.is_over() {
                return false;
            }
            slice.steps -= 1;
            if let Some((task, reason)) = line.next_unexplained() {
                slice.push(
                    SchedulingDecision { task, outcome: SchedulingOutcome::Pending { reason } },
                    line.weight,
                );
            }
        }
        true
    }

    /// Whether the service of a task is gone, or has a newer spec that makes the task outdated.
    /// Such a task is no longer scheduled. Scaling a service also creates a newer spec, but its
    /// tasks stay valid.
    fn is_superseded(&self, task: Option<&Task>) -> bool {
        let Some(task) = task.filter(|task| !task.service_id.is_empty()) else { return false };
        let service = self.view.service(&task.service_id);
        service.is_none_or(|service| {
            let versions = service.spec_for(TaskRole::Regular).version.zip(task.spec_version);
            versions.is_some_and(|(new, own)| new > own) && is_dirty(task, service, None)
        })
    }
}
