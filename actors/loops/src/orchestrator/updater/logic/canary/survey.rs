//! Finds out which canaries of a service run, start, have failed or are missing, and which tasks must stop.
//!
//! The standing tasks of a slot keep it in use: the tasks that should run, or else the last task if it
//! has ended and is not restarted.

use std::{collections::BTreeSet, sync::Arc};

use actors_state::store::View;
use protocol::{
    objects::{Service, Task, TaskState},
    workload::{RolloutPhase, TaskRole, TrialStage},
};

use super::super::{has_failed, is_outdated};
use crate::orchestrator::{
    instance::updatable,
    task::{is_node_invalid, is_serving, is_wanted},
};

/// The state of the canaries of one service.
#[derive(Default)]
pub(super) struct CanarySurvey<'v> {
    /// The tasks that must stop, such as withdrawn canaries.
    pub(super) surplus: Vec<&'v Arc<Task>>,
    /// How many canaries run on a node that may keep them.
    pub(super) running: usize,
    /// The other canaries that should run.
    pub(super) starting: Vec<&'v Task>,
    /// The first canary that has ended by itself.
    pub(super) failed: Option<&'v Task>,
    /// The slots that get a canary next.
    pub(super) missing: Vec<u64>,
    /// Whether the orchestrator has yet to fill slots that may need a canary.
    lacks_slots: bool,
}

/// A slot that could get a canary. Slots without a running task sort first, then low numbers.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CanaryCandidate {
    serves: bool,
    slot: u64,
}

/// The tasks of one slot.
struct SurveyedSlot<'s, 'v> {
    view: &'s View,
    service: &'s Service,
    /// All its tasks that are not being removed; never empty.
    tasks: &'s [&'v Arc<Task>],
    /// The tasks that keep the slot in use.
    standing: Vec<&'v Arc<Task>>,
}

impl<'v> SurveyedSlot<'_, 'v> {
    /// Returns the first canary of the slot that meets a condition.
    fn find_canary(&self, condition: fn(&Task) -> bool) -> Option<&'v Task> {
        let mut tasks = self.tasks.iter().copied().map(Arc::as_ref);
        tasks.find(|task| self.service.role_of(task) == TaskRole::Canary && condition(task))
    }

    /// Whether a task of the slot should run according to the store, but has lost its purpose.
    fn is_surplus(&self, task: &Task) -> bool {
        let Self { view, service, tasks, .. } = self;
        if !is_wanted(task) {
            return false;
        }

        match service.role_of(task) {
            // After the last promotion of a blue/green update, all old tasks stop at once.
            TaskRole::Regular => {
                service.rollout_phase() == RolloutPhase::Retiring
                    && is_outdated(view, service, task)
            }
            // A canary is surplus without a regular task beside it. Scaling down can remove the regular
            // task just after the canary was created.
            TaskRole::Canary => {
                !tasks.iter().any(|other| service.role_of(other) == TaskRole::Regular)
            }
            TaskRole::Withdrawn => true,
        }
    }

    /// Offers the slot for a canary if its task is outdated, or has ended for good. A promoted canary
    /// replaces the task of its slot, so only a slot that needs a new task may get one.
    fn as_candidate(&self) -> Option<CanaryCandidate> {
        let needs_new_task =
            |task: &Task| is_outdated(self.view, self.service, task) || !is_wanted(task);
        if !self.standing.iter().any(|task| needs_new_task(task)) {
            return None;
        }

        let serves = self.standing.iter().any(|task| is_serving(task));
        Some(CanaryCandidate { serves, slot: self.tasks[0].slot })
    }
}

/// How many canaries a service should have: the configured number while they are tested. Once a blue/green
/// update has switched the traffic, the canaries carry the whole load, so every slot needs one.
fn canaries_wanted(service: &Service, replicas: u64) -> usize {
    let is_testing = service.rollout_phase() == RolloutPhase::Trial(TrialStage::Testing);
    match service.spec.canary_rules() {
        Some(rules) if is_testing => rules.count(replicas) as usize,
        Some(_) | None => replicas as usize,
    }
}

impl<'v> CanarySurvey<'v> {
    /// Examines every slot of a service, and selects the slots for the canaries that it lacks.
    pub(super) fn of(view: &'v View, service: &Service) -> Self {
        let tasks = view.tasks_of_service(&service.id);
        let tasks: Vec<_> = tasks.filter(|task| task.desired_state < TaskState::REMOVE).collect();

        let mut survey = Self::default();
        let mut candidates = BTreeSet::new();
        let mut slots_in_use = 0;
        for tasks in tasks.chunk_by(|one, other| one.slot == other.slot) {
            let slot = SurveyedSlot { view, service, tasks, standing: updatable(tasks) };
            if !slot.standing.is_empty() {
                slots_in_use += 1;
            }

            survey.surplus.extend(slot.standing.iter().filter(|task| slot.is_surplus(task)));
            if survey.failed.is_none() {
                survey.failed = slot.find_canary(has_failed);
            }

            if let Some(canary) = slot.find_canary(is_wanted) {
                survey.count_canary(view, canary);
            } else if let Some(candidate) = slot.as_candidate() {
                candidates.insert(candidate);
            }
        }

        let replicas = service.spec.replicas().unwrap_or_default();
        let existing = survey.running + survey.starting.len();
        let lacking = canaries_wanted(service, replicas).saturating_sub(existing);
        survey.missing = candidates.iter().take(lacking).map(|candidate| candidate.slot).collect();
        survey.lacks_slots = lacking > 0 && slots_in_use < replicas;
        survey
    }

    /// Counts a canary as running or starting. One on a lost or drained node does not count as
    /// running, whatever it has last reported.
    fn count_canary(&mut self, view: &View, canary: &'v Task) {
        if is_serving(canary) && !is_node_invalid(view, &canary.node_id) {
            self.running += 1;
        } else {
            self.starting.push(canary);
        }
    }

    /// Whether every canary exists and runs, and none has failed.
    pub(super) fn is_ready(&self) -> bool {
        self.failed.is_none()
            && self.starting.is_empty()
            && self.missing.is_empty()
            && !self.lacks_slots
    }
}
