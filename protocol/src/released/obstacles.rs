//! The texts with which the error of a task says what keeps its container from serving.
//!
//! Stored statuses have these texts, and the daemons of the previous release read and write them. So they never change.

use crate::{
    swarm::{ContainerExit, ContainerRestarts, container_restarts::Phase},
    wire::{TaskState, TaskStatus},
};

/// The error of a running task whose container is dead, while only its engine could tell whether it has completed.
pub const EXIT_CODE_AWAITED: &str = "the container has ended, waiting for its exit code";

/// How the error of a starting task begins whose container runs, and has only failed its health checks so far.
pub const NOT_HEALTHY_YET: &str = "not healthy yet";

/// How the error of a task begins whose container listens, but not where its routes lead.
pub const WRONG_TARGET: &str = "the route does not reach the container";

/// What the error of a task says whose container an operator has stopped. For older readers, it follows `Restarting (`.
pub const STOPPED_OUTSIDE: &str = "stopped through Docker: run `swarmctl start`";

const NO_LISTENER: &str = "waiting for the container to listen";
const RESTARTING: &str = "Restarting (";
const RESTARTED: &str = "Restarted (";

/// What separates the summary of a restart from the rest of the error.
const DETAIL_SEPARATOR: &str = "; ";

/// What keeps the container of a task from serving, as its node reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerObstacle {
    /// It has ended, and its node will start it again.
    BetweenStarts,
    /// It runs again, and has yet to pass the checks of a start.
    Restarted,
    /// It is dead, and its engine has yet to tell the exit code.
    Dead,
    /// It has only failed its health checks so far.
    HealthCheck,
    /// It has routes, and has not opened any port yet.
    NoListener,
    /// It listens, but not where its routes lead.
    WrongTarget,
}

impl ContainerObstacle {
    /// Each obstacle with the beginning of its error.
    const BEGINNINGS: [(Self, &str); 6] = [
        (Self::BetweenStarts, RESTARTING),
        (Self::Restarted, RESTARTED),
        (Self::Dead, EXIT_CODE_AWAITED),
        (Self::HealthCheck, NOT_HEALTHY_YET),
        (Self::NoListener, NO_LISTENER),
        (Self::WrongTarget, WRONG_TARGET),
    ];

    /// Returns the obstacle that the error of a task names. `None` for any other error or remark.
    pub fn in_error(error: &str) -> Option<Self> {
        let mut beginnings = Self::BEGINNINGS.into_iter();
        let (obstacle, _) = beginnings.find(|(_, beginning)| error.starts_with(beginning))?;

        Some(obstacle)
    }

    /// Returns the error for [`Self::Dead`].
    pub fn describe_dead() -> String {
        EXIT_CODE_AWAITED.to_owned()
    }

    /// Returns the error for [`Self::HealthCheck`].
    pub fn describe_health_check(failure: impl std::fmt::Display) -> String {
        format!("{NOT_HEALTHY_YET}: {failure}")
    }

    /// Returns the error for [`Self::NoListener`].
    pub fn describe_no_listener(port: u32) -> String {
        format!("{NO_LISTENER} on port {port}")
    }

    /// Returns the error for [`Self::WrongTarget`].
    pub fn describe_wrong_target(cause: impl std::fmt::Display) -> String {
        format!("{WRONG_TARGET}: {cause}")
    }
}

/// Returns the phase of a restart that the error of a task shows, and the rest of the error.
pub fn split_error(error: &str) -> (Phase, &str) {
    let detail = error.split_once(DETAIL_SEPARATOR).map_or("", |(_, detail)| detail);

    match ContainerObstacle::in_error(error) {
        Some(ContainerObstacle::BetweenStarts) => (Phase::Waiting, detail),
        Some(ContainerObstacle::Restarted) => (Phase::Started, detail),
        Some(_) | None => (Phase::Ready, error),
    }
}

impl ContainerRestarts {
    /// Returns the error of the task, such as `Restarting (3), exit 1`. [`split_error`] reads it.
    pub fn error_with(&self, detail: &str) -> String {
        let count = self.count;
        let code = self.last_exit.as_ref().map_or(0, |exit| exit.code);
        let mut summary = match self.phase() {
            Phase::Ready => return detail.to_owned(),
            Phase::Waiting => format!("{RESTARTING}{count}), exit {code}"),
            Phase::Started => format!("{RESTARTED}{count}), not ready yet"),
        };

        let stop_reason = self.last_exit.as_ref().map(ContainerExit::stop_reason);
        if let Some(stop) = stop_reason.unwrap_or_default().describe_past_stop() {
            summary = format!("{summary}, {stop}");
        }
        if self.is_stopped_outside() {
            summary = format!("{summary}, {STOPPED_OUTSIDE}");
        }

        if detail.is_empty() { summary } else { format!("{summary}{DETAIL_SEPARATOR}{detail}") }
    }
}

impl TaskStatus {
    /// Returns the status as its node reports it: during a restart, the error begins with a summary of that restart.
    #[must_use]
    pub fn with_restart_summary(mut self) -> Self {
        if let Some(restarts) = self.restarts().filter(|_| self.state() <= TaskState::Running) {
            self.err = restarts.error_with(&self.err);
        }
        self
    }

    /// Reverts [`Self::with_restart_summary`].
    pub fn remove_restart_summary(&mut self) {
        if self.restarts().is_some() {
            let (_, detail) = split_error(&self.err);
            self.err = detail.to_owned();
        }
    }
}
