//! Tasks that are tried once (`docs/internals/design/lasting-containers.md#the-only-try`).
//!
//! Without `restart`, the files of a project do not say whether a service is a server or a step such as an import, which
//! must not be repeated. So a version of the service is restarted only after it has stayed up once.

use std::time::Duration;

use crate::{
    defaults,
    objects::{Task, TaskState, unix_nanos},
    reason::StatusReason,
    wire::{self, ContainerStatus, Endpoint, TaskSpec},
};

/// How long a program that looks like a server must have been ready to count as one. `up` waits as long before it
/// reports success.
const SERVER_STAYING_TIME: Duration = defaults::UPDATE_MONITOR;

/// The same for any other program, which may be a long import.
const OTHER_STAYING_TIME: Duration = Duration::from_secs(3600);

/// The exit codes after SIGKILL and SIGTERM.
const KILL_CODES: [i32; 2] = [137, 143];

/// Returns how long the program of a task must have been ready to count as a server. `reason` is that of its error.
pub fn staying_time(
    spec: &TaskSpec,
    endpoint: Option<&Endpoint>,
    container: Option<&ContainerStatus>,
    reason: StatusReason,
) -> Duration {
    let has_ports = endpoint.is_some_and(|endpoint| !endpoint.ports.is_empty());
    let is_reachable = has_ports || !spec.http_targets.is_empty();
    let is_checked = container.is_some_and(|status| status.has_health_check);
    // An import that lacks memory would lack it again.
    let was_killed = container.is_some_and(|status| KILL_CODES.contains(&status.exit_code))
        && reason != StatusReason::OutOfMemory;

    if is_reachable || is_checked || was_killed { SERVER_STAYING_TIME } else { OTHER_STAYING_TIME }
}

impl Task {
    /// Whether the program of a task that is tried once has failed before it had stayed up, so that nothing replaces the
    /// task. A program that has never started, or was ended from outside, has not had its try.
    pub fn has_failed_only_try(&self) -> bool {
        if self.status.state != TaskState::FAILED || !self.facts().is_tried_once {
            return false;
        }
        // A node that may restart the container has decided by its own clock.
        if let Some(restarts) = self.restarts() {
            return restarts.has_failed_only_try;
        }

        let container = self.status.container.as_ref();
        let is_ended_from_outside = container.is_some_and(|own| own.is_ended_from_outside);
        let has_failed_by_itself =
            self.status.err.reason().is_program_exit() && !is_ended_from_outside;

        has_failed_by_itself && !self.has_lasted_until(self.reported_at())
    }

    /// Whether the task has shown that its program is a server. One that has completed is none, however long it has run.
    /// `now` is in nanoseconds since 1970.
    pub fn has_stayed_up(&self, now: i64) -> bool {
        if self.status.state == TaskState::COMPLETE || self.has_failed_only_try() {
            return false;
        }
        if self.restarts().is_some_and(|restarts| restarts.has_stayed_up) {
            return true;
        }
        if self.restarts().is_some_and(|restarts| restarts.is_in_progress()) {
            return false;
        }

        let has_ended = self.status.state > TaskState::RUNNING;
        self.has_lasted_until(if has_ended { self.reported_at() } else { now })
    }

    /// Whether the last run had been ready for long enough at a time. That never holds for a job, which is meant to end.
    fn has_lasted_until(&self, time: i64) -> bool {
        if self.job_iteration.is_some() || self.ready_since() == 0 {
            return false;
        }

        let nanos = u64::try_from(time.saturating_sub(self.ready_since())).unwrap_or(0);
        let container = self.status.container.as_deref();
        let endpoint = self.endpoint.as_deref();
        Duration::from_nanos(nanos)
            >= staying_time(&self.spec, endpoint, container, self.status.err.reason())
    }

    fn reported_at(&self) -> i64 {
        self.status.applied_at.as_ref().map_or(0, unix_nanos)
    }
}

impl wire::Task {
    /// Whether the task is restarted only after it has stayed up.
    pub fn is_tried_once(&self) -> bool {
        self.facts().is_tried_once
    }

    /// The same as [`Task::has_failed_only_try`].
    pub fn has_failed_only_try(&self) -> bool {
        self.is_tried_once() && Task::from(self.clone()).has_failed_only_try()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost_types::Timestamp;

    use super::*;
    use crate::{swarm::ContainerRestarts, wire::PortConfig};

    const SECOND: i64 = 1_000_000_000;

    /// Returns a task that is tried once, and whose program has failed after some seconds.
    fn failed_after(seconds: i64) -> Task {
        let mut task = Task { running_since: SECOND, ..Task::default() };
        task.edit_facts(|facts| facts.is_tried_once = true);

        task.status.state = TaskState::FAILED;
        task.status.err = "task: non-zero exit (1)".into();
        task.status.applied_at = Some(Timestamp { seconds: 1 + seconds, nanos: 0 });
        task
    }

    fn with_container(mut task: Task, container: ContainerStatus) -> Task {
        task.status.container = Some(Arc::new(container));
        task
    }

    #[test]
    fn only_an_early_failure_is_final() {
        assert!(failed_after(1).has_failed_only_try());
        assert!(!failed_after(1).has_stayed_up(100 * SECOND));

        assert!(failed_after(3599).has_failed_only_try());

        assert!(!failed_after(3600).has_failed_only_try());
        assert!(failed_after(3600).has_stayed_up(0));
    }

    #[test]
    fn program_that_looks_like_a_server_needs_only_seconds() {
        let endpoint = Endpoint { ports: vec![PortConfig::default()], ..Default::default() };
        let routed = TaskSpec { http_targets: vec![80], ..Default::default() };
        let checked = ContainerStatus { has_health_check: true, ..Default::default() };
        let killed = ContainerStatus { exit_code: 137, ..Default::default() };

        for (seconds, is_final) in [(4, true), (5, false)] {
            for task in [
                Task { endpoint: Some(endpoint.clone().into()), ..failed_after(seconds) },
                Task { spec: routed.clone().into(), ..failed_after(seconds) },
                with_container(failed_after(seconds), checked.clone()),
                with_container(failed_after(seconds), killed.clone()),
            ] {
                assert_eq!(task.has_failed_only_try(), is_final, "{task:?}");
            }
        }
    }

    #[test]
    fn lack_of_memory_is_a_failure_of_the_program() {
        let killed = ContainerStatus { exit_code: 137, ..Default::default() };
        let mut task = with_container(failed_after(60), killed);
        task.status.err = "task: non-zero exit (137): out of memory".into();

        assert!(task.has_failed_only_try());
    }

    #[test]
    fn failure_of_a_job_is_final_at_any_time() {
        let job = Task { job_iteration: Some(Arc::new(1)), ..failed_after(3600) };

        assert!(job.has_failed_only_try());
    }

    #[test]
    fn program_that_has_not_started_or_was_killed_has_not_had_its_try() {
        let mut unstarted = failed_after(0);
        unstarted.status.err = "the port is in use".into();
        let killed = ContainerStatus { is_ended_from_outside: true, ..Default::default() };

        assert!(!unstarted.has_failed_only_try());
        assert!(!with_container(failed_after(1), killed).has_failed_only_try());
    }

    #[test]
    fn verdict_of_the_node_holds_although_its_report_is_late() {
        let restarts = ContainerRestarts { has_failed_only_try: true, ..Default::default() };
        let container = ContainerStatus { restarts: Some(restarts.into()), ..Default::default() };

        assert!(with_container(failed_after(3600), container).has_failed_only_try());
    }

    #[test]
    fn completed_program_is_no_server() {
        let mut completed = failed_after(3600);
        completed.status.state = TaskState::COMPLETE;

        assert!(!completed.has_stayed_up(0));
    }
}
