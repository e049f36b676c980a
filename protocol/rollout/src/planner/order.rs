//! When the steps of a rollout are due, and how long the rollout waits for each.
//!
//! A *step* is what a rollout does to one service. A *holder* is a service that still has a port or route which another
//! service needs.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    swarm::{
        DependencyCondition, ReplaceCause, RolloutStep, rollout_options::Wait, rollout_step::Action,
    },
    wire::update_status::UpdateState,
};

use super::{Planner, is_change};
use crate::{
    convergence::{ServiceSnapshot, ServiceWait, Stage},
    group::{MemberState, group_of},
    health::has_failed_update,
    object::task::is_wanted,
};

/// A write for the step at a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// The action of the step.
    Apply(usize),
    /// The service gives up the ports and routes that its new spec lacks, ahead of its update,
    /// because another service needs them first.
    ReleasePorts(usize),
}

impl Operation {
    /// Returns the position of the step whose service is written.
    pub fn position(self) -> usize {
        match self {
            Self::Apply(position) | Self::ReleasePorts(position) => position,
        }
    }
}

/// When a step may be written, as far as the group of its service is concerned.
enum GroupTurn<'s> {
    /// Another member has to finish its update first.
    Later,
    /// The group does not delay the step.
    Now,
    /// The member does not serve, so it is updated first. It cannot wait for these services: the other members, and
    /// all that depend on them.
    Before(BTreeSet<&'s str>),
}

/// Judges a member of a group. `is_written` says whether the rollout has changed it, so that only its new tasks count.
pub fn member_in_rollout(seen: &ServiceSnapshot, is_written: bool) -> MemberState {
    let present = seen.tasks.iter().filter(|task| !seen.lost_nodes.contains(&task.node_id));
    let state = MemberState::of(present, seen.desired);
    if state != MemberState::Settled {
        return if is_written { MemberState::Unready } else { state };
    }

    let update = seen.service.update_status.as_ref().map(|status| status.state());
    let is_monitored = matches!(update, Some(UpdateState::Updating | UpdateState::RollbackStarted));
    let mut serving =
        seen.tasks.iter().filter(|task| is_wanted(task) && seen.condition(task).is_serving());
    let has_old_task = serving.any(|task| !seen.up_to_date.contains(&task.id));
    let is_incomplete = has_old_task || has_failed_update(&seen.service);

    if is_monitored || (is_written && is_incomplete) { MemberState::Updating } else { state }
}

impl Planner {
    /// Returns the writes that need not wait any longer, in their order. `has_reached` says whether
    /// the tasks of a service have come as far as a stage.
    pub fn due(
        &self,
        steps: &[RolloutStep],
        wait: Wait,
        has_reached: impl Fn(&str, Stage) -> bool,
    ) -> Vec<Operation> {
        // Unready members take no turns, so this ignores groups.
        self.due_in_turns(steps, wait, has_reached, |_| MemberState::Unready)
    }

    /// Returns the writes to services that a rollout can make now, in their order; none if all must wait. Each of the
    /// `steps` creates, updates or removes one service. An unfinished step waits for:
    ///
    /// - its turn in its group, whose members are updated one at a time (see [`MemberState::waits_for`]);
    /// - the services in its `depends_on`, which only have to be written if `wait` is `Nothing`;
    /// - its successor, the service that replaces a removed one;
    /// - the holders: services that still have a port or route which it needs.
    ///
    /// `has_reached` says whether the tasks of a service have come as far as a stage, such as running. `state_of`
    /// says whether a member of a group serves or is being updated.
    pub fn due_in_turns(
        &self,
        steps: &[RolloutStep],
        wait: Wait,
        has_reached: impl Fn(&str, Stage) -> bool,
        state_of: impl Fn(&RolloutStep) -> MemberState,
    ) -> Vec<Operation> {
        let mut progress = StepProgress::new(steps);
        let mut due = Vec::new();
        let mut first_holder = None;

        for (position, step) in steps.iter().enumerate().filter(|(_, step)| !step.is_done) {
            let updated_later = match self.turn_in_group(steps, step, &due, &state_of) {
                GroupTurn::Later => continue,
                GroupTurn::Now => BTreeSet::new(),
                GroupTurn::Before(services) => services,
            };

            let are_dependencies_met = self.dependencies(step).all(|(name, condition)| {
                // A dependency that this rollout does not wait for counts as met.
                let Some(dependency) = progress.awaited_position(name) else { return true };
                // The group updates that dependency after this step, so waiting for it would never end.
                if updated_later.contains(name) {
                    return true;
                }

                let is_ready = || wait == Wait::Nothing || has_reached(name, stage(condition));
                progress.is_written[dependency] && is_ready()
            });
            let has_successor = !step.successor.is_empty();
            let awaits_successor = has_successor && !has_reached(&step.successor, Stage::Converged);
            if !are_dependencies_met || awaits_successor {
                continue;
            }

            if let Some(holder) = progress.port_holder(step) {
                first_holder.get_or_insert(holder);
                continue;
            }

            progress.is_written[position] = true;
            due.push(Operation::Apply(position));
        }

        // If nothing else can be written, as when two services swap ports, a holder gives up its ports ahead of its
        // update. That is the last resort, because the extra write replaces the holder's tasks once more.
        if due.is_empty()
            && let Some(holder) = first_holder
        {
            due.push(Operation::ReleasePorts(holder));
        }
        due
    }

    /// Decides whether the group of a service lets its step go ahead.
    /// `due` has the writes that this pass has chosen so far.
    fn turn_in_group<'s>(
        &self,
        steps: &'s [RolloutStep],
        step: &RolloutStep,
        due: &[Operation],
        state_of: &impl Fn(&RolloutStep) -> MemberState,
    ) -> GroupTurn<'s> {
        let other_members = self.other_members(steps, step);
        if other_members.is_empty() {
            return GroupTurn::Now;
        }

        let state = state_of(step);
        let must_wait_for = |member: &usize| {
            let is_due = due.contains(&Operation::Apply(*member));
            state.waits_for(state_of(&steps[*member]), is_due)
        };
        if state != MemberState::Unready && other_members.iter().any(must_wait_for) {
            return GroupTurn::Later;
        }

        let is_serving = matches!(state, MemberState::Updating | MemberState::Settled);
        if is_serving {
            GroupTurn::Now
        } else {
            GroupTurn::Before(self.with_dependents(steps, &other_members))
        }
    }

    /// Returns the services at some positions, and all that wait for them, directly or not.
    fn with_dependents<'s>(
        &self,
        steps: &'s [RolloutStep],
        positions: &[usize],
    ) -> BTreeSet<&'s str> {
        let mut names =
            BTreeSet::from_iter(positions.iter().map(|position| steps[*position].name.as_str()));
        let Some(&first) = positions.first() else { return names };

        // Each step comes after its dependencies.
        for step in &steps[first..] {
            if self.dependencies(step).any(|(name, _)| names.contains(name)) {
                names.insert(&step.name);
            }
        }
        names
    }

    /// Returns the positions of the other existing members in the group of a step, if that step is an update.
    fn other_members(&self, steps: &[RolloutStep], step: &RolloutStep) -> Vec<usize> {
        let group_of_step = |step: &RolloutStep| self.spec(&step.name).and_then(group_of);
        let Some(group) = group_of_step(step).filter(|_| step.action() == Action::Update) else {
            return Vec::new();
        };

        let is_other_member = |other: &RolloutStep| {
            other.name != step.name
                && other.action() != Action::Create
                && group_of_step(other) == Some(group)
        };
        (0..steps.len()).filter(|position| is_other_member(&steps[*position])).collect()
    }
}

/// The steps of a rollout while [`Planner::due`] goes through them.
struct StepProgress<'s> {
    steps: &'s [RolloutStep],
    positions: BTreeMap<&'s str, usize>,
    /// For each step, whether it is done, or among the writes that were found to be due.
    is_written: Vec<bool>,
}

impl<'s> StepProgress<'s> {
    fn new(steps: &'s [RolloutStep]) -> Self {
        let names = steps.iter().map(|step| step.name.as_str());
        let positions = names.enumerate().map(|(position, name)| (name, position)).collect();
        let is_written = steps.iter().map(|step| step.is_done).collect();
        Self { steps, positions, is_written }
    }

    /// Returns the position of a dependency, if the rollout waits for it. It does not wait for a
    /// service that it has no spec for, such as a job that a rollback leaves out.
    fn awaited_position(&self, name: &str) -> Option<usize> {
        let position = *self.positions.get(name)?;
        let is_awaited = self.steps[position].awaited() != DependencyCondition::Unconditional;
        is_awaited.then_some(position)
    }

    /// Returns the position of the first service that still has a port or route which `step` needs.
    fn port_holder(&self, step: &RolloutStep) -> Option<usize> {
        step.takes_ports_from
            .iter()
            .filter_map(|name| self.positions.get(name.as_str()).copied())
            .find(|&holder| !self.is_written[holder] && !self.steps[holder].has_released_ports)
    }
}

/// Returns the stage at which a service meets a condition. A task is RUNNING only after it has passed its health check,
/// so `Healthy` needs no stage of its own.
fn stage(condition: DependencyCondition) -> Stage {
    match condition {
        DependencyCondition::Unconditional => Stage::Written,
        DependencyCondition::Started => Stage::Started,
        DependencyCondition::Healthy => Stage::Running,
        DependencyCondition::Completed => Stage::Converged,
    }
}

/// Returns how far the service of a step must come before the wait for it ends.
pub fn goal(step: &RolloutStep, wait: Wait) -> Stage {
    match (wait, step.action()) {
        (Wait::Nothing, _) | (_, Action::Remove | Action::Leave) => Stage::Written,
        (Wait::Dependencies, _) => stage(step.awaited()),
        // An unchanged service need only run, not prove that it is stable, unless a dependent service waits for more.
        (Wait::All, Action::Keep) if !step.is_job => Stage::Running.max(stage(step.awaited())),
        (Wait::All, _) => Stage::Converged,
    }
}

/// Begins the wait for the service of a written step. If others wait for its health and it has no check, its new tasks must
/// prove that they stay up, because even a program that crashes runs for a moment.
pub fn wait_for_step(step: &RolloutStep, goal: Stage) -> ServiceWait {
    let mut wait = ServiceWait::new(awaited_version(step), goal);

    wait.tracker.needs_health = is_change(step) && step.awaited() == DependencyCondition::Healthy;
    wait
}

/// Returns the spec version whose tasks count for the wait of a step, even if they have ended before it. `None` if the
/// step is there to replace such tasks.
pub fn awaited_version(step: &RolloutStep) -> Option<u64> {
    (!revives(step)).then_some(step.spec_version)
}

/// Whether a step starts what has ended or failed, without a new spec for the tasks.
pub fn revives(step: &RolloutStep) -> bool {
    matches!(step.cause(), ReplaceCause::EndedReplicas | ReplaceCause::ResumedUpdate)
}
