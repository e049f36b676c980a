//! Starts a container again that has ended. The agent decides whether and when.

use std::time::Duration;

use actors_agent::agent::traits::ExecutorError;
use actors_runtime::environment::Clock;
use node_os::clock::SystemClock;
use protocol::{
    objects::unix_nanos,
    swarm::{StopReason, container_exit::Cause},
    wire,
};

use super::{TaskContainer, destroyed, runs::KnownRun, steps::Occasion};
use crate::{
    CALL_TIMEOUT,
    engine::event_history::EventHistory,
    observed_container::{ContainerPhase, ObservedContainer},
};

/// The most that is taken off the delay of a restart. Without a limit, an engine whose clock is behind would end all delays.
const TIME_SINCE_EXIT_MAX: Duration = Duration::from_secs(1);

/// Who has begun the present run of a container.
#[derive(PartialEq, Eq)]
pub(super) enum RunOrigin {
    Cluster,
    /// An operator, or a restart policy of the engine.
    Outside,
}

impl TaskContainer {
    pub(crate) fn follow_assignment(&self, task: &wire::Task) {
        self.runs.has_permit.set(task.restart_permit.is_some());
        self.unhealthy.update(task);
        self.handover.update(task);
        self.slot_volumes.update(task);
        self.boot_policy.update(task);
        self.project_folders.update(task);
        self.linked_sources.update(task);
    }

    pub(crate) fn exit_cause(&self) -> Option<Cause> {
        self.runs.exit_cause()
    }

    /// Returns how long ago the container has ended. The engine shows an exit only after it has disconnected the container,
    /// which takes about 0.1 s.
    pub(crate) fn time_since_exit(&self) -> Duration {
        let finished = self.observation.last.borrow().as_ref().and_then(|seen| seen.finished);
        let Some(finished) = finished else { return Duration::ZERO };

        let nanoseconds =
            i128::from(unix_nanos(&SystemClock.now())) - finished.unix_timestamp_nanos();
        let elapsed = Duration::from_nanos(u64::try_from(nanoseconds).unwrap_or(0));
        elapsed.min(TIME_SINCE_EXIT_MAX)
    }

    /// Notes what a look shows of the present run.
    pub(super) async fn observe_run(
        &self,
        container: &ObservedContainer,
    ) -> Result<RunOrigin, ExecutorError> {
        if matches!(container.phase, ContainerPhase::Ended(_)) {
            self.observe_exit(container).await;
        }
        if !container.is_running() {
            return Ok(RunOrigin::Cluster);
        }

        if container.has_ended_before {
            match self.runs.present.get() {
                _ if !self.task.is_of_project() => return Ok(RunOrigin::Outside),
                KnownRun::Seen(started) if started != container.started => {
                    return Ok(RunOrigin::Outside);
                }
                // If an operator has begun this run, it lacks its routes, and the end of the last run has withdrawn it.
                KnownRun::Nothing => {
                    self.overlays().complete(container).await?;
                    self.overlays().resume_traffic();
                }
                KnownRun::Requested | KnownRun::Seen(_) => {}
            }
        }

        // An operator or an earlier release may have started this run.
        if self.runs.present.get() != KnownRun::Seen(container.started) {
            self.expect_journals().await?;
        }
        self.runs.present.set(KnownRun::Seen(container.started));
        Ok(RunOrigin::Cluster)
    }

    /// Returns the events of the run of a container that has ended.
    pub(super) fn history_of_run(&self, container: &ObservedContainer) -> EventHistory {
        match (container.started, container.finished) {
            (Some(started), Some(finished)) => self.event_history().of_run(started, finished),
            (None, _) | (_, None) => self.event_history(),
        }
    }

    /// Records the cause of an exit.
    async fn observe_exit(&self, container: &ObservedContainer) {
        if self.obeys_operator(container) && self.history_of_run(container).is_signalled() {
            self.await_stop_event(container).await;
        }

        match self.cause_of_exit(container) {
            Some(cause) => self.runs.set_exit_cause(cause),
            None => self.runs.is_ended_from_outside.set(self.own_stop.reason() == StopReason::None),
        }
    }

    /// Returns why a container has ended. `None` ends the task: that follows `docker kill`, and `docker stop` of a
    /// container without data.
    fn cause_of_exit(&self, container: &ObservedContainer) -> Option<Cause> {
        let history = self.history_of_run(container);
        if history.has_ended_with_engine(self.is_expected_to_finish()) {
            return Some(Cause::Interruption);
        }
        if history.is_stopped_on_request() && self.obeys_operator(container) {
            return Some(Cause::OutsideStop);
        }

        let stop_time_max = container.grace_period.saturating_add(CALL_TIMEOUT);
        if history.is_stopped_within(stop_time_max) { None } else { Some(Cause::Crash) }
    }

    /// Follows the end of the container. Its files stay if it may run again.
    pub(super) fn end_run(&self) {
        match self.exit_cause() {
            None => self.end(),
            Some(Cause::OutsideStop) => self.leave_traffic(),
            Some(Cause::Crash | Cause::Interruption | Cause::Unobserved) => self.keep_stopped(),
        }
    }

    /// Gives traffic to a container that is ready after a restart.
    pub(super) fn resume_traffic(&self) {
        if self.runs.has_restarted() && self.exit_cause().is_none() {
            self.overlays().resume_traffic();
        }
    }

    /// Starts the container, unless an interrupted call has done so.
    pub(crate) async fn restart(&self) -> Result<(), ExecutorError> {
        self.unfinished.finish().await;
        let container = self.look().await?.ok_or_else(destroyed)?;
        if !container.is_running() {
            if self.has_outdated_journal().await? {
                let text =
                    "a mounted file has changed, so its journal in the container is outdated";
                return Err(ExecutorError::Failed(text.to_owned()));
            }

            let has_crashed = self.exit_cause() == Some(Cause::Crash);
            let occasion = if has_crashed { Occasion::Crash } else { Occasion::Interruption };
            Box::pin(self.run_start_steps(occasion, &container)).await?;
        }

        self.target_wait.reset();
        self.own_stop.reset();
        self.runs.record_restart();
        Ok(())
    }
}
