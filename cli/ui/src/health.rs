//! How healthy services, nodes and tasks are, each in a word.

use protocol::{
    swarm::{JobRuns, NodeSummary, ServiceSummary, TaskSummary, job_run::Outcome},
    wire::{TaskState, node_status::State, update_status::UpdateState},
};

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Bad,
    Warning,
    Busy,
    Good,
    Off,
}

impl Severity {
    /// Its class in the style sheet, which gives it a colour and a symbol.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warning => "warning",
            Self::Busy => "busy",
            Self::Good => "good",
            Self::Off => "off",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Health(pub(crate) Severity, pub(crate) &'static str);

impl Health {
    pub(crate) fn is_problem(self) -> bool {
        self.0 <= Severity::Warning
    }

    /// Returns the health of a service. The cases are ordered by importance, and the first that applies wins.
    pub(crate) fn of_service(service: &ServiceSummary) -> Self {
        if let Some(runs) = &service.runs {
            return Self::of_runs(runs);
        }

        let ServiceSummary { desired, running, waiting, completed, .. } = *service;
        let is_starting = running + waiting >= desired && service.error.is_empty();
        match Self::of_update(service) {
            _ if desired == 0 && service.is_autoscaled() => Self(Severity::Good, "asleep"),
            _ if desired == 0 && service.is_global => Self(Severity::Warning, "no suitable node"),
            _ if service.is_job && completed >= desired => Self(Severity::Good, "completed"),
            _ if service.is_job && running == 0 && !service.error.is_empty() => {
                Self(Severity::Bad, "failing")
            }
            _ if service.is_job && running == 0 => Self(Severity::Busy, "waiting"),
            _ if service.is_job => Self(Severity::Busy, "running"),
            _ if desired == 0 => Self(Severity::Off, "scaled to 0"),
            _ if running == 0 && !is_starting => Self(Severity::Bad, "down"),
            Some(update) if update.0 == Severity::Busy => update,
            _ if running < desired && !is_starting => Self(Severity::Warning, "degraded"),
            Some(update) if update.is_problem() => update,
            _ if service.keeps_restarting => Self(Severity::Warning, "restarting"),
            _ if running < desired => Self(Severity::Busy, "starting"),
            _ => Self(Severity::Good, "healthy"),
        }
    }

    /// Returns the health of a scheduled or one-off job. It is judged by its runs, because such a job has no tasks
    /// between runs. A failed run stays visible while the next run is active. A job without a next run is either a
    /// one-off job that has ended, or has a paused schedule.
    fn of_runs(runs: &JobRuns) -> Self {
        let last = runs.results.first();
        let has_next_run = runs.next_due().is_some();

        if let Some(last) = last
            && matches!(last.outcome(), Outcome::Failed | Outcome::Missed)
        {
            Self(Severity::Bad, last.state())
        } else if runs.active.as_ref().is_some_and(protocol::swarm::JobRun::is_blocked) {
            Self(Severity::Bad, "blocked")
        } else if runs.active.is_some() {
            Self(Severity::Busy, "running")
        } else if has_next_run {
            Self(Severity::Good, "scheduled")
        } else if let Some(last) = last
            && runs.is_one_off()
        {
            Self(Severity::Off, last.state())
        } else {
            Self(Severity::Off, "paused")
        }
    }

    /// Names the state of the last update, if the service has had one.
    pub(crate) fn of_update(service: &ServiceSummary) -> Option<Self> {
        Some(match service.update.as_ref()?.state() {
            UpdateState::Unknown => return None,
            UpdateState::Updating if service.has_canaries => Self(Severity::Busy, "canary"),
            UpdateState::Updating => Self(Severity::Busy, "updating"),
            UpdateState::Paused => Self(Severity::Warning, "update paused"),
            UpdateState::Completed => Self(Severity::Good, "updated"),
            UpdateState::RollbackStarted => Self(Severity::Busy, "rolling back"),
            UpdateState::RollbackPaused => Self(Severity::Warning, "rollback paused"),
            UpdateState::RollbackCompleted => Self(Severity::Warning, "rolled back"),
        })
    }

    pub(crate) fn of_node(node: &NodeSummary) -> Self {
        let health = Self::of_node_status(node);
        match node.conditions().first() {
            Some(worst) if !health.is_problem() => {
                let severity =
                    if worst.kind.is_warning() { Severity::Warning } else { Severity::Bad };
                Self(severity, worst.kind.phrase())
            }
            Some(_) | None => health,
        }
    }

    /// Returns the health of a node by what the managers of every release report.
    fn of_node_status(node: &NodeSummary) -> Self {
        match (node.status.as_ref().map(|it| it.state()).unwrap_or_default(), &*node.availability) {
            (State::Down, _) => Self(Severity::Bad, "down"),
            (State::Unknown | State::Disconnected, _) => Self(Severity::Warning, "not responding"),
            _ if !node.disk_error.is_empty() => Self(Severity::Bad, "disk error"),
            (State::Ready, "drain") if node.tasks > 0 => Self(Severity::Busy, "draining"),
            (State::Ready, "drain") => Self(Severity::Off, "drained"),
            (State::Ready, "pause") => Self(Severity::Off, "paused"),
            (State::Ready, _) => Self(Severity::Good, "ready"),
        }
    }

    /// Returns the health of a task. The label is the task's state, except for a task that is lost, is being stopped
    /// ("stopping") or is starting in place of a failed task ("restarting").
    pub(crate) fn of_task(task: &TaskSummary) -> Self {
        let state = task.state();
        let severity = match state {
            TaskState::Failed | TaskState::Rejected | TaskState::Orphaned => Severity::Bad,
            TaskState::Complete | TaskState::Shutdown | TaskState::Remove => Severity::Off,
            _ if task.is_lost => return Self(Severity::Bad, "lost"),
            _ if task.desired_state() >= TaskState::Shutdown => {
                return Self(Severity::Off, "stopping");
            }
            TaskState::Running => Severity::Good,
            _ if task.follows_failure => return Self(Severity::Bad, "restarting"),
            _ if !task.error.is_empty() => Severity::Warning,
            TaskState::New
            | TaskState::Pending
            | TaskState::Assigned
            | TaskState::Accepted
            | TaskState::Preparing
            | TaskState::Ready
            | TaskState::Starting => Severity::Busy,
        };
        Self(severity, state.as_str_name())
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::UpdateStatus;

    use super::*;

    #[test]
    fn service_that_runs_between_its_crashes_is_a_problem() {
        let service =
            ServiceSummary { desired: 1, running: 1, keeps_restarting: true, ..Default::default() };
        assert_eq!(Health::of_service(&service), Health(Severity::Warning, "restarting"));
    }

    #[test]
    fn service_is_named_by_what_matters_most() {
        use UpdateState::{Completed, Paused, Unknown, Updating};
        for (is_job, [running, waiting, completed], error, state, expected) in [
            (false, [2, 0, 0], "earlier", Completed, "healthy"),
            (false, [0, 2, 0], "", Unknown, "starting"),
            (false, [0, 0, 0], "", Unknown, "down"),
            (false, [0, 2, 0], "exit", Updating, "down"),
            (false, [1, 1, 0], "exit", Updating, "updating"),
            (false, [1, 1, 0], "exit", Paused, "degraded"),
            (false, [2, 0, 0], "", Paused, "update paused"),
            (true, [0, 0, 2], "earlier", Unknown, "completed"),
            (true, [0, 0, 1], "exit", Unknown, "failing"),
            (true, [0, 1, 1], "", Unknown, "waiting"),
            (true, [1, 0, 1], "", Unknown, "running"),
        ] {
            let update = Some(UpdateStatus { state: state.into(), ..Default::default() });
            let service = ServiceSummary {
                is_job,
                desired: 2,
                running,
                waiting,
                completed,
                error: error.into(),
                update,
                ..Default::default()
            };
            assert_eq!(Health::of_service(&service).1, expected, "{service:?}");
        }
    }
}
