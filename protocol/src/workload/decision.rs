//! The decisions that the leader records in a service, and the names under which they are stored. A
//! change of replicas by autoscaling is made here too, together with its record.

use std::sync::Arc;

use super::KEPT_MAX;
use crate::{objects::Service, swarm::Decision};

/// What a [`Decision`] reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecisionEvent {
    /// A run has started.
    RunStarted,
    /// All tasks of a run have completed.
    RunSucceeded,
    /// A run has failed, or was stopped.
    RunFailed,
    /// A run was dropped because of another run, or by an operator.
    RunSkipped,
    /// No leader has started a run in time.
    RunMissed,
    /// The schedule begins again, because a wrong clock had advanced it.
    ScheduleReset,
    /// An update has begun with canaries.
    CanaryStarted,
    /// All canaries run, and wait for their promotion.
    CanaryWaiting,
    /// In blue/green, the canaries have got all traffic.
    CanarySwitched,
    /// In blue/green, the traffic has returned to the old tasks.
    CanarySwitchedBack,
    /// The spec of the canaries is accepted for all tasks.
    CanaryPromoted,
    /// An operator has replaced the spec that the canaries tried.
    CanaryWithdrawn,
    /// The canaries have failed their trial.
    CanaryFailed,
    /// The replicas have followed the load.
    Autoscaled,
    /// The replicas cannot follow the load.
    AutoscaleLimited,
}

impl DecisionEvent {
    /// The name that is stored in `Decision.event`, and that users see and filter by.
    pub const fn name(self) -> &'static str {
        match self {
            Self::RunStarted => "run-started",
            Self::RunSucceeded => "run-succeeded",
            Self::RunFailed => "run-failed",
            Self::RunSkipped => "run-skipped",
            Self::RunMissed => "run-missed",
            Self::ScheduleReset => "schedule-reset",
            Self::CanaryStarted => "canary-started",
            Self::CanaryWaiting => "canary-waiting",
            Self::CanarySwitched => "canary-switched",
            Self::CanarySwitchedBack => "canary-switched-back",
            Self::CanaryPromoted => "canary-promoted",
            Self::CanaryWithdrawn => "canary-withdrawn",
            Self::CanaryFailed => "canary-failed",
            Self::Autoscaled => "autoscaled",
            Self::AutoscaleLimited => "autoscale-limited",
        }
    }

    /// Decodes a stored name; `None` if this release does not know it.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "run-started" => Some(Self::RunStarted),
            "run-succeeded" => Some(Self::RunSucceeded),
            "run-failed" => Some(Self::RunFailed),
            "run-skipped" => Some(Self::RunSkipped),
            "run-missed" => Some(Self::RunMissed),
            "schedule-reset" => Some(Self::ScheduleReset),
            "canary-started" => Some(Self::CanaryStarted),
            "canary-waiting" => Some(Self::CanaryWaiting),
            "canary-switched" => Some(Self::CanarySwitched),
            "canary-switched-back" => Some(Self::CanarySwitchedBack),
            "canary-promoted" => Some(Self::CanaryPromoted),
            "canary-withdrawn" => Some(Self::CanaryWithdrawn),
            "canary-failed" => Some(Self::CanaryFailed),
            "autoscaled" => Some(Self::Autoscaled),
            "autoscale-limited" => Some(Self::AutoscaleLimited),
            _ => None,
        }
    }
}

impl Decision {
    /// Whether the decision reports on a run, also with an event that only a later release knows.
    pub fn is_about_run(&self) -> bool {
        self.event.starts_with("run-")
    }
}

impl Service {
    /// Records a decision, so that one write stores it together with its effect.
    pub fn record_decision(&mut self, time: i64, event: DecisionEvent, detail: String) {
        self.record(time, event.name(), detail);
    }

    /// Records a decision under any name, and forgets the oldest beyond [`KEPT_MAX`], so that the
    /// service stays small. Prefer [`Self::record_decision`], whose event cannot be misspelled.
    pub fn record(&mut self, time: i64, event: &str, detail: String) {
        let decisions = &mut self.workload_mut().decisions;
        let number = decisions.first().map_or(1, |newest| newest.number + 1);

        decisions.insert(0, Decision { number, time, event: event.to_owned(), detail });
        decisions.truncate(KEPT_MAX);
    }

    /// Changes the replicas of an autoscaled service and records why. The spec keeps its version, because
    /// this is no update: the tasks stay current, and the target of a rollback stays the same.
    pub fn autoscale(&mut self, replicas: u64, time: i64, reason: &str) {
        let before = self.spec.replicas().unwrap_or_default();
        Arc::make_mut(&mut self.spec).autoscale_to(replicas);

        let detail = format!("from {before} to {replicas}: {reason}");
        self.record_decision(time, DecisionEvent::Autoscaled, detail);
    }
}
