//! Reads the stored runs of scheduled and one-off jobs, and describes them for people.

use crate::{
    objects::Service,
    swarm::{JobRun, JobRuns, job_run::Outcome},
    wire::{self, ServiceSpec},
};

impl Service {
    /// The runs of a scheduled or one-off job; `None` for any other service.
    pub fn runs(&self) -> Option<&JobRuns> {
        self.workload()?.runs.as_ref()
    }

    /// The run that has started and not yet ended.
    pub fn active_run(&self) -> Option<&JobRun> {
        self.runs()?.active.as_ref()
    }

    /// Whether a scheduled or one-off job may get no task: it has no active run, or that run has an
    /// outcome and is being stopped.
    pub fn is_between_runs(&self) -> bool {
        self.runs().is_some() && self.active_run().is_none_or(JobRun::has_outcome)
    }
}

impl wire::Service {
    /// The runs of a scheduled or one-off job; `None` for any other service.
    pub fn runs(&self) -> Option<&JobRuns> {
        self.workload.as_ref()?.runs.as_ref()
    }
}

impl JobRuns {
    /// Whether `service run` has created the job.
    pub fn is_one_off(&self) -> bool {
        // Only a one-off job records the service from which it was made.
        !self.source_id.is_empty()
    }

    /// The next due time; `None` without a schedule, and while the schedule is paused.
    pub fn next_due(&self) -> Option<i64> {
        (self.next_at != 0).then_some(self.next_at)
    }

    /// Returns the waiting run, the active run, and then the results from the newest on.
    pub fn all(&self) -> impl Iterator<Item = &JobRun> {
        self.waiting.iter().chain(&self.active).chain(&self.results)
    }
}

impl JobRun {
    /// Whether the run comes from the schedule, and not from the request of an operator.
    pub fn is_scheduled(&self) -> bool {
        self.request_id.is_empty()
    }

    /// Whether the run has got a job iteration. Waiting, skipped and missed runs have none.
    pub fn has_started(&self) -> bool {
        self.number != 0
    }

    /// Whether the result of the run is certain. Its tasks may still be stopping.
    pub fn has_outcome(&self) -> bool {
        self.outcome() != Outcome::Open
    }

    /// Whether the run is over, and listed among the results.
    pub fn has_ended(&self) -> bool {
        self.ended_at != 0
    }

    /// Whether the run waits for a task on a lost node. Only then has an open run a reason.
    pub fn is_blocked(&self) -> bool {
        !self.has_outcome() && !self.reason.is_empty()
    }

    /// Names the state of the run in a word, for people.
    pub fn state(&self) -> &'static str {
        match self.outcome() {
            Outcome::Open if self.is_blocked() => "blocked",
            Outcome::Open if self.has_started() => "running",
            Outcome::Open => "waiting",
            // The outcome is certain, but the run ends only when its tasks have stopped.
            _ if !self.has_ended() => "stopping",
            Outcome::Succeeded => "succeeded",
            Outcome::Failed => "failed",
            Outcome::Skipped => "skipped",
            Outcome::Missed => "missed",
        }
    }

    /// Describes the run for people, as in `run 3, due 2027-01-01 02:30:00 UTC: succeeded after
    /// 5s`.
    pub fn summary(&self, spec: &ServiceSpec) -> String {
        let mut summary = String::new();
        if self.has_started() {
            summary += &format!("run {}, ", self.number);
        }

        let origin = if self.is_scheduled() { "due" } else { "requested" };
        summary += &format!("{origin} {}", spec.local_time(self.due_at));
        // One result can stand for a range of skipped or missed due times.
        if self.due_until > self.due_at {
            summary += &format!(" to {}", spec.local_time(self.due_until));
        }

        summary += &format!(": {}", self.state());
        if self.has_started() && self.has_ended() {
            let seconds = self.ended_at.saturating_sub(self.started_at).max(0);
            summary += &format!(" after {seconds}s");
        }
        if !self.reason.is_empty() {
            summary += &format!(": {}", self.reason);
        }
        summary
    }
}
