//! Reads what a node reports about the restarts of a container (`docs/internals/design/lasting-containers.md`).

use std::time::Duration;

use prost_types::Timestamp;

use crate::{
    objects::{Task, TaskState, unix_nanos},
    swarm::{ContainerExit, ContainerRestarts, container_exit::Cause, container_restarts::Phase},
    wire,
};

/// Returns the time between two readings of a clock, or zero if the clock was set back.
pub fn time_between(earlier: &Timestamp, later: &Timestamp) -> Duration {
    let nanos = unix_nanos(later).saturating_sub(unix_nanos(earlier));
    Duration::from_nanos(nanos.try_into().unwrap_or_default())
}

impl ContainerRestarts {
    /// Whether the container has ended, and is not ready again.
    pub fn is_in_progress(&self) -> bool {
        self.phase() != Phase::Ready
    }

    /// Whether an operator has stopped the container through its engine, and no one has started it since.
    pub fn is_stopped_outside(&self) -> bool {
        let last_cause = self.last_exit.as_ref().map(ContainerExit::cause);
        self.phase() == Phase::Waiting && last_cause == Some(Cause::OutsideStop)
    }

    /// Returns the time from the first to the last exit of the present series of crashes.
    pub fn crash_loop_duration(&self) -> Duration {
        let last = self.last_exit.as_ref().and_then(|exit| exit.at);
        match self.crashing_since.zip(last) {
            Some((first, last)) => time_between(&first, &last),
            None => Duration::ZERO,
        }
    }
}

impl ContainerExit {
    /// Returns the error, or says that there was none.
    pub fn describe(&self) -> &str {
        if self.error.is_empty() { "the container has exited with 0" } else { &self.error }
    }

    /// Returns for how long the container had been ready.
    pub fn ready_time(&self) -> Duration {
        self.ready_for.and_then(|time| time.try_into().ok()).unwrap_or_default()
    }
}

impl wire::TaskStatus {
    /// Returns the record of a task whose node may restart it.
    pub fn restarts(&self) -> Option<&ContainerRestarts> {
        self.container()?.restarts.as_deref()
    }

    /// Whether the task goes on although its container has ended, and is not ready again.
    pub fn is_restarting(&self) -> bool {
        self.state() <= wire::TaskState::Running
            && self.restarts().is_some_and(ContainerRestarts::is_in_progress)
    }
}

impl wire::Task {
    /// Whether the task goes on, but an operator has stopped its container through the engine.
    pub fn is_stopped_outside(&self) -> bool {
        let is_restarting = self.status.as_ref().is_some_and(wire::TaskStatus::is_restarting);
        is_restarting && self.restarts().is_some_and(ContainerRestarts::is_stopped_outside)
    }

    /// Returns the record of a task whose node may restart it.
    pub fn restarts(&self) -> Option<&ContainerRestarts> {
        self.status.as_ref()?.restarts()
    }

    /// Returns the first end of the container that was its own fault, and led to a restart.
    pub fn first_crash(&self) -> Option<&ContainerExit> {
        self.restarts()?.first_crash.as_ref()
    }
}

impl Task {
    /// Returns the record of a task whose node may restart it.
    pub fn restarts(&self) -> Option<&ContainerRestarts> {
        self.status.container.as_ref()?.restarts.as_deref()
    }

    /// Returns how often the node has restarted the container.
    pub fn restart_count(&self) -> u64 {
        self.restarts().map_or(0, |restarts| restarts.count)
    }

    /// Returns the first end of the container that was its own fault, and led to a restart.
    pub fn first_crash(&self) -> Option<&ContainerExit> {
        self.restarts()?.first_crash.as_ref()
    }

    /// Whether the task goes on although its container has ended, and is not ready again.
    pub fn is_restarting(&self) -> bool {
        self.status.state <= TaskState::RUNNING
            && self.restarts().is_some_and(ContainerRestarts::is_in_progress)
    }

    /// Whether the task goes on, but an operator has stopped its container through the engine.
    pub fn is_stopped_outside(&self) -> bool {
        self.is_restarting() && self.restarts().is_some_and(ContainerRestarts::is_stopped_outside)
    }

    /// Returns when the task last became ready, in nanoseconds since 1970; 0 if it never has.
    pub fn ready_since(&self) -> i64 {
        let after_restart = self
            .restarts()
            .filter(|restarts| restarts.count > 0)
            .and_then(|restarts| restarts.ready_since);
        after_restart.as_ref().map_or(self.running_since, unix_nanos)
    }

    /// Whether the task is RUNNING, and its node is neither stopping nor restarting the container.
    pub fn is_running(&self) -> bool {
        self.status.state == TaskState::RUNNING
            && !self.is_restarting()
            && !self.is_being_stopped_by_node()
    }
}
