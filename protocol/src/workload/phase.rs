//! The rollout phase of a service and the roles of its tasks. Together they say which spec a new task gets:
//! the current spec, or the stable one, which is the last that is known to work or the one with which a
//! job's run started. The rollout phase is unrelated to the rollout of a stack.

use crate::{
    objects::{Service, Task},
    swarm::{CanaryStatus, WorkloadStatus, canary_status::Phase},
    wire::{self, ServiceSpec},
};

/// How far the current spec of a service may reach its tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RolloutPhase {
    /// Every new task gets the current spec. A rolling update may be in progress.
    #[default]
    Ordinary,
    /// Only canaries get the current spec. The update waits until they are judged.
    Trial(TrialStage),
    /// The canaries of a blue/green update are promoted, and all old tasks stop at once.
    Retiring,
    /// A job has an active run, whose tasks keep the spec with which the run has started.
    Run,
}

/// Which tasks have the traffic while canaries are on trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrialStage {
    /// The old tasks serve, and the canaries get their configured share.
    Testing,
    /// In blue/green, the canaries have all traffic, and the old tasks stand by.
    Switched,
}

/// What a task is to its service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskRole {
    /// The task fills its slot. Restarts, moves and scaling count only such tasks.
    Regular,
    /// The task tries the current spec beside the regular task of its slot. Only the updater looks
    /// after it.
    Canary,
    /// The task was a canary of a spec that has been replaced or has failed. It gets no traffic,
    /// and the updater stops it.
    Withdrawn,
}

/// One of the specs of a service.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct VersionedSpec<'s> {
    /// The spec.
    pub spec: &'s ServiceSpec,
    /// The `spec_version` that tasks with this spec carry.
    pub version: Option<u64>,
}

impl RolloutPhase {
    /// Decodes the phase from the stored state of canaries and runs.
    fn of(workload: &WorkloadStatus) -> Self {
        let canary_phase = workload.canary.as_ref().map_or(Phase::None, CanaryStatus::phase);
        let has_active_run = workload.runs.as_ref().is_some_and(|runs| runs.active.is_some());

        match canary_phase {
            Phase::Testing => Self::Trial(TrialStage::Testing),
            Phase::Switched => Self::Trial(TrialStage::Switched),
            Phase::Retiring => Self::Retiring,
            Phase::None if has_active_run => Self::Run,
            Phase::None => Self::Ordinary,
        }
    }
}

impl Service {
    /// Returns the rollout phase, which says whether all new tasks get the current spec.
    pub fn rollout_phase(&self) -> RolloutPhase {
        self.workload().map_or(RolloutPhase::Ordinary, RolloutPhase::of)
    }

    /// Returns the role of a task of this service. Tasks do not store their role, so one write of
    /// the service promotes or withdraws all canaries.
    pub fn role_of(&self, task: &Task) -> TaskRole {
        let Some(canaries) = self.canary_status() else { return TaskRole::Regular };
        if canaries.withdrawn.contains(&task.update_iteration) {
            return TaskRole::Withdrawn;
        }

        let is_of_update = task.update_iteration == self.update_iteration;
        if is_of_update && self.is_on_trial() { TaskRole::Canary } else { TaskRole::Regular }
    }

    /// Returns the spec for a new task. Canaries get the current spec. Other tasks get the stable one
    /// during a trial or a run. A trial must keep the untried spec from regular tasks, and a run keeps
    /// the spec with which it started.
    pub fn spec_for(&self, role: TaskRole) -> VersionedSpec<'_> {
        let current = VersionedSpec { spec: &self.spec, version: self.spec_version };
        if role == TaskRole::Canary {
            return current;
        }

        match self.rollout_phase() {
            RolloutPhase::Ordinary | RolloutPhase::Retiring => current,
            RolloutPhase::Trial(_) | RolloutPhase::Run => {
                self.earlier_stable_spec().unwrap_or(current)
            }
        }
    }

    /// Finds the stable spec if it is older than the current one. It is either the previous spec or a
    /// stored copy. `None` also if it was too large for a copy to be stored.
    fn earlier_stable_spec(&self) -> Option<VersionedSpec<'_>> {
        let version = self.stable_version()?;
        if self.spec_version == Some(version) {
            return None;
        }

        let is_previous = self.previous_spec_version.unwrap_or_default() == version;
        let spec = match self.stable_spec_copy() {
            Some(copy) => copy,
            None if is_previous => self.previous_spec.as_deref()?,
            None => return None,
        };
        Some(VersionedSpec { spec, version: Some(version) })
    }

    /// The stored state of the canaries, until the last of them is promoted or told to stop.
    pub fn canary_status(&self) -> Option<&CanaryStatus> {
        self.workload()?.canary.as_ref()
    }

    /// Whether canaries are being judged, so that no other task may get the current spec yet.
    pub fn is_on_trial(&self) -> bool {
        matches!(self.rollout_phase(), RolloutPhase::Trial(_))
    }
}

impl wire::Service {
    /// Returns the rollout phase, which says whether all new tasks get the current spec.
    pub fn rollout_phase(&self) -> RolloutPhase {
        self.workload.as_deref().map_or(RolloutPhase::Ordinary, RolloutPhase::of)
    }

    /// The state of the canaries; `None` unless they are on trial.
    pub fn trial(&self) -> Option<&CanaryStatus> {
        let RolloutPhase::Trial(_) = self.rollout_phase() else { return None };
        self.workload.as_ref()?.canary.as_ref()
    }

    /// Whether all canaries run, and only an operator can promote them.
    pub fn awaits_promotion(&self) -> bool {
        let is_testing = self.rollout_phase() == RolloutPhase::Trial(TrialStage::Testing);
        let are_ready = self.trial().is_some_and(|canaries| canaries.is_ready);
        if !is_testing || !are_ready {
            return false;
        }

        let rules = self.spec.as_ref().and_then(ServiceSpec::canary_rules);
        rules.is_some_and(|rules| rules.promote.is_none())
    }
}
