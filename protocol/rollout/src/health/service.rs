//! The condition of a service, from the conditions of its tasks and the state of its update.

use protocol::{
    swarm::{JobRun, JobRuns, ServiceCondition, ServiceSummary, job_run::Outcome},
    wire::{Service, ServiceSpec, restart_policy::RestartCondition, update_status::UpdateState},
};

/// How good a condition is. The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Bad,
    Warning,
    Busy,
    Good,
    Off,
}

impl Severity {
    /// Returns the name for programs and style sheets.
    pub fn name(self) -> &'static str {
        match self {
            Self::Bad => "bad",
            Self::Warning => "warning",
            Self::Busy => "busy",
            Self::Good => "good",
            Self::Off => "off",
        }
    }

    /// Whether an operator should look.
    pub fn is_problem(self) -> bool {
        self <= Self::Warning
    }
}

/// Judges a service by the counts of its tasks. The first case that applies wins.
pub fn service_condition(service: &ServiceSummary) -> ServiceCondition {
    if let Some(runs) = &service.runs {
        condition_of_runs(runs)
    } else if service.is_stopped {
        ServiceCondition::ScaledToZero
    } else if service.desired == 0 && service.is_autoscaled() {
        ServiceCondition::Asleep
    } else if service.finished >= service.desired.max(1) && service.running == 0 {
        ServiceCondition::Completed
    } else if service.desired == 0 && service.is_global {
        ServiceCondition::NoSuitableNode
    } else if service.is_job {
        condition_of_job(service)
    } else if service.desired == 0 {
        ServiceCondition::ScaledToZero
    } else {
        condition_of_server(service)
    }
}

fn condition_of_server(service: &ServiceSummary) -> ServiceCondition {
    use ServiceCondition::{Canary, RollingBack, Updated, Updating};

    let ServiceSummary { desired, running, waiting, .. } = *service;
    let is_starting = running + waiting >= desired && service.error.is_empty();
    let is_only_unhealthy = service.unhealthy > 0 && running + service.unhealthy >= desired;

    match condition_of_update(service) {
        _ if is_only_unhealthy => ServiceCondition::Unhealthy,
        _ if running == 0 && !is_starting => ServiceCondition::Down,
        Some(Canary | Updating | RollingBack) if service.unreached > 0 => {
            ServiceCondition::UpdateBlocked
        }
        Some(in_progress @ (Canary | Updating | RollingBack)) => in_progress,
        _ if running < desired && !is_starting => ServiceCondition::Degraded,
        Some(unsuccessful) if unsuccessful != Updated => unsuccessful,
        _ if service.keeps_restarting => ServiceCondition::Restarting,
        _ if running < desired => ServiceCondition::Starting,
        _ => ServiceCondition::Healthy,
    }
}

fn condition_of_job(job: &ServiceSummary) -> ServiceCondition {
    if job.completed >= job.desired {
        ServiceCondition::Completed
    } else if job.running > 0 {
        ServiceCondition::JobRunning
    } else if job.error.is_empty() {
        ServiceCondition::JobWaiting
    } else {
        ServiceCondition::JobFailing
    }
}

/// Judges a scheduled or one-off job, which has no tasks between its runs. A failed run stays visible while the next
/// run is active.
fn condition_of_runs(runs: &JobRuns) -> ServiceCondition {
    let last_outcome = runs.results.first().map(JobRun::outcome);

    if matches!(last_outcome, Some(Outcome::Failed | Outcome::Missed)) {
        ServiceCondition::RunFailed
    } else if runs.active.as_ref().is_some_and(JobRun::is_blocked) {
        ServiceCondition::RunBlocked
    } else if runs.active.is_some() {
        ServiceCondition::JobRunning
    } else if runs.next_due().is_some() {
        ServiceCondition::Scheduled
    } else if last_outcome.is_some() && runs.is_one_off() {
        ServiceCondition::RunEnded
    } else {
        ServiceCondition::SchedulePaused
    }
}

fn condition_of_update(service: &ServiceSummary) -> Option<ServiceCondition> {
    Some(match service.update.as_ref()?.state() {
        UpdateState::Unknown => return None,
        UpdateState::Updating if service.has_canaries => ServiceCondition::Canary,
        UpdateState::Updating => ServiceCondition::Updating,
        UpdateState::Paused => ServiceCondition::UpdatePaused,
        UpdateState::Completed => ServiceCondition::Updated,
        UpdateState::RollbackStarted => ServiceCondition::RollingBack,
        UpdateState::RollbackPaused => ServiceCondition::RollbackPaused,
        UpdateState::RollbackCompleted => ServiceCondition::RolledBack,
    })
}

/// The condition of a service, for people.
#[derive(Clone, Copy, Debug)]
pub struct ServiceHealth {
    pub severity: Severity,
    /// A word or two, such as `degraded`.
    pub label: &'static str,
}

impl ServiceHealth {
    /// Reads the verdict in a summary. If the summary has none yet, the same function decides here.
    pub fn of(service: &ServiceSummary) -> Self {
        let is_judged = service.condition() != ServiceCondition::Unjudged;
        let condition = if is_judged { service.condition() } else { service_condition(service) };

        Self::describe(condition, service)
    }

    /// Describes only the last update of a service, if it has had one.
    pub fn of_update(service: &ServiceSummary) -> Option<Self> {
        condition_of_update(service).map(|condition| Self::describe(condition, service))
    }

    /// Returns the severity and the label, such as `degraded`, that users see for a condition. For a job whose last
    /// run has failed or ended, the label is the state of that run, which is read from `service`.
    fn describe(condition: ServiceCondition, service: &ServiceSummary) -> Self {
        let last_run = service.runs.as_ref().and_then(|runs| runs.results.first());
        let state_of_run = last_run.map_or("", JobRun::state);

        let (severity, label) = match condition {
            ServiceCondition::Down => (Severity::Bad, "down"),
            ServiceCondition::Unhealthy => (Severity::Bad, "unhealthy"),
            ServiceCondition::JobFailing => (Severity::Bad, "failing"),
            ServiceCondition::RunBlocked => (Severity::Bad, "blocked"),
            ServiceCondition::RunFailed => (Severity::Bad, state_of_run),
            ServiceCondition::Unjudged => (Severity::Warning, "unknown"),
            ServiceCondition::Degraded => (Severity::Warning, "degraded"),
            ServiceCondition::Restarting => (Severity::Warning, "restarting"),
            ServiceCondition::NoSuitableNode => (Severity::Warning, "no suitable node"),
            ServiceCondition::UpdateBlocked => (Severity::Warning, "update blocked"),
            ServiceCondition::UpdatePaused => (Severity::Warning, "update paused"),
            ServiceCondition::RollbackPaused => (Severity::Warning, "rollback paused"),
            ServiceCondition::RolledBack => (Severity::Warning, "rolled back"),
            ServiceCondition::Starting => (Severity::Busy, "starting"),
            ServiceCondition::JobWaiting => (Severity::Busy, "waiting"),
            ServiceCondition::JobRunning => (Severity::Busy, "running"),
            ServiceCondition::Canary => (Severity::Busy, "canary"),
            ServiceCondition::Updating => (Severity::Busy, "updating"),
            ServiceCondition::RollingBack => (Severity::Busy, "rolling back"),
            ServiceCondition::Healthy => (Severity::Good, "healthy"),
            ServiceCondition::Asleep => (Severity::Good, "asleep"),
            ServiceCondition::Completed => (Severity::Good, "completed"),
            ServiceCondition::Scheduled => (Severity::Good, "scheduled"),
            ServiceCondition::Updated => (Severity::Good, "updated"),
            ServiceCondition::ScaledToZero => (Severity::Off, "scaled to 0"),
            ServiceCondition::SchedulePaused => (Severity::Off, "paused"),
            ServiceCondition::RunEnded => (Severity::Off, state_of_run),
        };

        Self { severity, label }
    }
}

/// Whether a service is no job, but its restart policy does not replace tasks that exit with 0. Compose files declare
/// steps such as migrations in this way.
pub fn runs_once(spec: &ServiceSpec) -> bool {
    let restart = spec.task.as_ref().and_then(|task| task.restart);
    !spec.is_job() && restart.is_some_and(|restart| restart.condition() != RestartCondition::Any)
}

/// Whether a failure has paused the last update of a service. Only another update ends that pause, and every wait for
/// the service fails until then. An update that a user has paused does not count.
pub fn has_failed_update(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| {
        let is_paused = matches!(status.state(), UpdateState::Paused | UpdateState::RollbackPaused);
        is_paused && !status.is_paused_by_user()
    })
}

#[cfg(test)]
mod tests {
    use protocol::wire::UpdateStatus;

    use super::*;

    #[test]
    fn service_that_runs_between_its_crashes_is_a_problem() {
        let service =
            ServiceSummary { desired: 1, running: 1, keeps_restarting: true, ..Default::default() };
        assert_eq!(service_condition(&service), ServiceCondition::Restarting);
    }

    #[test]
    fn service_whose_container_is_kept_is_unhealthy_and_not_down() {
        let service = ServiceSummary { desired: 1, unhealthy: 1, ..Default::default() };

        let health = ServiceHealth::of(&service);

        assert_eq!(health.label, "unhealthy");
        assert!(health.severity.is_problem());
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
            assert_eq!(ServiceHealth::of(&service).label, expected, "{service:?}");
        }
    }

    #[test]
    fn update_whose_new_task_listens_elsewhere_is_a_problem() {
        let update =
            Some(UpdateStatus { state: UpdateState::Updating.into(), ..Default::default() });
        let service =
            ServiceSummary { desired: 1, running: 1, unreached: 1, update, ..Default::default() };

        assert!(ServiceHealth::of(&service).severity.is_problem());
    }

    #[test]
    fn migration_that_has_exited_with_zero_is_no_problem() {
        let service = ServiceSummary { desired: 1, finished: 1, ..Default::default() };

        assert_eq!(service_condition(&service), ServiceCondition::Completed);
    }
}
