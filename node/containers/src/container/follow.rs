//! Follows a started container through its engine, until it runs or has ended.
//!
//! Its steps are boxed, because every running container keeps one of these futures.

use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

use actors_agent::agent::traits::ExecutorError;
use node_task_inputs::values::INTERRUPTED;
use protocol::{
    compose_project::first_health_timeout,
    reason::{self, StatusReason},
    swarm::{StopReason, container_exit::Cause},
};
use tokio::time::timeout;

use super::{TaskContainer, destroyed, restart::RunOrigin};
use crate::{
    observed_container::manual_changes::PAUSED,
    observed_container::{ContainerPhase, ObservedContainer},
};

/// How often to look at a container without an event, so that a lost one is not missed for ever.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(300);

/// The same during and after a freeze, whose end causes no event.
const FROZEN_LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The error of a task whose container has exited with 0 because its engine stopped.
const ENGINE_STOPPED: &str = "task: interrupted by a stop of its Docker engine";

/// What the status of a running task says beside its state.
#[derive(Default)]
pub(super) struct StatusRemarks {
    /// The text that the status shows. Unknown if an earlier daemon has started the task.
    pub(super) shown: RefCell<Option<String>>,
    facts: RefCell<ReportedFacts>,
    /// Says which sent folders have not got the version of this task.
    pub(super) about_folders: RefCell<Vec<String>>,
    /// Whether the status has said that the container waits for its first health check.
    has_reported_start: Cell<bool>,
}

/// What the status has beside its text, and what can change while the container runs.
#[derive(Clone, Default, PartialEq)]
struct ReportedFacts {
    name: String,
    listening_ports: Vec<u32>,
}

/// What becomes of a container whose health checks fail.
enum CheckVerdict {
    /// It has just started, and gets more time.
    AwaitHealth,
    Stop,
    KeepRunning,
}

impl TaskContainer {
    /// Waits until the container has ended or, if `until_running`, until it runs and is ready.
    pub(super) async fn follow(&self, until_running: bool) -> Result<(), ExecutorError> {
        let known = self.container_status();
        let mut events =
            known.and_then(|status| self.node.events.subscribe_before_look(&status.container_id));

        loop {
            let container = self.look().await?.ok_or_else(destroyed)?;

            // The next steps can wait or return, and a `docker stop` during them must not look like a crash.
            let subscribe = || self.node.events.subscribe(&container.status.container_id);
            if container.is_running() {
                self.history
                    .borrow_mut()
                    .get_or_insert_with(subscribe)
                    .record_running(container.has_ended_before);
            }

            if Box::pin(self.observe_run(&container)).await? == RunOrigin::Outside {
                let error = ExecutorError::Failed(
                    "the container was restarted outside of swarmd".to_owned(),
                );
                // `docker restart` counts as a stop and a start by the operator.
                if self.obeys_operator(&container) {
                    self.runs.set_exit_cause(Cause::OutsideStop);
                    return Err(error);
                }
                return self.announce_stop(&container, StopReason::OutsideStart, error).await;
            }

            match container.phase {
                ContainerPhase::Running | ContainerPhase::Starting => {
                    self.unhealthy.clear();
                    self.search_hidden_listeners(&container);
                    Box::pin(self.record_health(&container)).await;
                    Box::pin(self.check_manual_changes(&container, until_running)).await?;
                    if until_running && container.phase == ContainerPhase::Running {
                        Box::pin(self.await_member_ports(&container)).await?;
                        return Box::pin(self.await_route_target(&container)).await;
                    }
                    if until_running && self.take_unreported_start() {
                        return Err(ExecutorError::InProgress(
                            "waiting for its health check".into(),
                        ));
                    }
                }
                ContainerPhase::Unhealthy(ref error) => {
                    Box::pin(self.handle_failed_checks(&container, error, until_running)).await?;
                }
                // With nothing to wait for, it has been running.
                ContainerPhase::Ended(_) if until_running && !self.must_get_ready(&container) => {
                    return Ok(());
                }
                ContainerPhase::Ended(ref result) => return self.result_of_run(&container, result),
                // An engine that crashes can forget that it has started a container.
                ContainerPhase::Created | ContainerPhase::Removing => return Err(destroyed()),
            }

            let changed =
                timeout(self.look_interval(), events.get_or_insert_with(subscribe).changed());
            let loss = tokio::select! {
                biased;
                _ = changed => continue,
                () = Box::pin(self.early_pass(&container)), if until_running => continue,
                () = Box::pin(self.change_of_routes(&container)), if !until_running => continue,
                () = Box::pin(self.change_of_member_ports()), if !until_running => continue,
                loss = self.lost_connection(&container) => loss,
            };

            // An engine also removes the interfaces of a container that has ended.
            if self.look().await?.is_some_and(|now| now.status.pid != 0) {
                return self.announce_stop(&container, StopReason::Disconnected, loss).await;
            }
        }
    }

    fn look_interval(&self) -> Duration {
        let is_affected_by_freeze = self.observation.freeze.borrow().is_some();
        if is_affected_by_freeze { FROZEN_LOOK_INTERVAL } else { LOOK_INTERVAL }
    }

    /// Returns true once for the task of a project, so that its status shows its process before the first health check.
    /// `up --detach` and dependent services wait for that.
    fn take_unreported_start(&self) -> bool {
        let is_first_start = self.task.is_of_project() && !self.runs.has_restarted();

        is_first_start && !self.remarks.has_reported_start.replace(true)
    }

    /// Stops or keeps a container whose health checks fail. Succeeds if it runs on, and its status already says so.
    /// After a temporary error, the status shows that error, and the agent repeats the step.
    async fn handle_failed_checks(
        &self,
        container: &ObservedContainer,
        error: &ExecutorError,
        is_starting: bool,
    ) -> Result<(), ExecutorError> {
        match self.judge_failed_checks(container, is_starting) {
            CheckVerdict::AwaitHealth => {
                Err(ExecutorError::Temporary(reason::describe(StatusReason::HealthCheck, error)))
            }
            CheckVerdict::Stop => {
                self.runs.set_exit_cause(Cause::Crash);
                self.announce_stop(container, StopReason::Unhealthy, error.clone()).await
            }
            // The task stays in its start, because it has not been ready yet.
            CheckVerdict::KeepRunning if is_starting => {
                Err(ExecutorError::Temporary(self.unhealthy.record_failure(error)))
            }
            CheckVerdict::KeepRunning => {
                self.unhealthy.record_failure(error);
                self.search_hidden_listeners(container);
                self.check_manual_changes(container, is_starting).await
            }
        }
    }

    /// Decides what becomes of a container whose health checks fail.
    fn judge_failed_checks(
        &self,
        container: &ObservedContainer,
        is_starting: bool,
    ) -> CheckVerdict {
        if is_starting && self.may_still_become_healthy(container) {
            return CheckVerdict::AwaitHealth;
        }

        // A successor that has never been healthy gives way to its predecessor, which still serves.
        let is_first_start = is_starting && !self.runs.has_restarted();
        let is_failed_successor = is_first_start && self.unhealthy.is_dispensable();

        if is_failed_successor || !self.unhealthy.keeps(container) {
            CheckVerdict::Stop
        } else {
            CheckVerdict::KeepRunning
        }
    }

    /// Waits until the container has lost one of its networks or its API socket, and returns the error.
    async fn lost_connection(&self, container: &ObservedContainer) -> ExecutorError {
        let overlays = self.overlays();
        let api_socket = self.api_socket();
        tokio::select! {
            biased;
            error = overlays.disconnection(container) => error,
            error = api_socket.loss() => error,
            error = Box::pin(self.loss_of_shared_namespace(container)) => error,
        }
    }

    /// Whether a started container has yet to pass a health check, to listen for its routes or its group, or to survive a
    /// restart.
    fn must_get_ready(&self, container: &ObservedContainer) -> bool {
        let must_listen = !self.route_targets().is_empty() || self.member_ports.awaits_any();

        container.has_health_check || self.runs.has_restarted() || must_listen
    }

    /// Whether a container that has never been healthy may run on although its checks fail.
    fn may_still_become_healthy(&self, container: &ObservedContainer) -> bool {
        let timeout = first_health_timeout(&self.task.facts());
        container.age_at_failed_check.is_some_and(|age| age < timeout)
    }

    /// Returns the error of the health checks if they have stopped the container, and otherwise the `exit` of its program.
    /// An exit with 0 is an error too if the machine or the engine has caused it.
    fn result_of_run(
        &self,
        container: &ObservedContainer,
        exit: &Result<(), ExecutorError>,
    ) -> Result<(), ExecutorError> {
        // It has been stopped for its failed checks, perhaps by an earlier daemon.
        if let Some(error) = &container.failed_checks
            && !self.unhealthy.keeps(container)
        {
            return Err(error.clone());
        }

        match exit {
            Err(error) => Err(error.clone()),
            Ok(()) => self.check_completion(container),
        }
    }

    /// Fails for a container that has exited with 0 only because its machine or its engine stopped.
    fn check_completion(&self, container: &ObservedContainer) -> Result<(), ExecutorError> {
        if self.is_interrupted(container) {
            return Err(ExecutorError::Failed(INTERRUPTED.into()));
        }
        if self.history_of_run(container).has_ended_with_engine(self.is_expected_to_finish()) {
            return Err(ExecutorError::Failed(ENGINE_STOPPED.into()));
        }
        Ok(())
    }

    /// Whether a shutdown of the machine has ended the container.
    fn is_interrupted(&self, container: &ObservedContainer) -> bool {
        let Some(lifetime) = &container.lifetime else { return false };
        self.node.records.is_interrupted(lifetime)
    }

    /// Corrects what an operator has changed in a running container, or fails it. Returns `InProgress`
    /// if the task's status shows other changes than the container has.
    async fn check_manual_changes(
        &self,
        container: &ObservedContainer,
        is_starting: bool,
    ) -> Result<(), ExecutorError> {
        let (settings, has_ingress) = (&container.settings, container.has_ingress);
        if let Some(error) = settings.disconnection(&self.task, has_ingress) {
            return self.announce_stop(container, StopReason::Disconnected, error).await;
        }
        self.overlays().set_name_sources(Some(container)).await;
        container.remove_restart_policy(&self.node.engine).await;
        let name_remark = Box::pin(self.claim_name(container)).await;
        let facts = ReportedFacts {
            name: settings.name.clone(),
            listening_ports: self.member_ports.listening(),
        };
        let has_same_facts = self.remarks.facts.replace(facts.clone()) == facts;
        if is_starting {
            let paused = ExecutorError::Temporary(PAUSED.to_owned());
            return if settings.is_paused { Err(paused) } else { Ok(()) };
        }
        let node = self.node.description().await.unwrap_or_default();
        // The obstacle comes first, because managers recognize it by the beginning of the error.
        let mut remarks = Vec::from_iter(Box::pin(self.known_route_obstacle(container)).await);
        remarks.extend(self.unhealthy.remark());
        remarks.extend(self.observation.frozen_remark());
        remarks.push(settings.describe(&self.task, &node, has_ingress));
        remarks.extend(settings.describe_lost_mac_address(&self.task));
        remarks.extend(name_remark);
        remarks.extend(self.project_folders.remarks());
        remarks.extend(self.remarks.about_folders.borrow().iter().cloned());
        remarks.retain(|remark| !remark.is_empty());

        let changes = remarks.join("; ");
        match self.remarks.shown.replace(Some(changes.clone())) {
            Some(shown) if shown == changes && has_same_facts => Ok(()),
            Some(_) | None => Err(ExecutorError::InProgress("started".to_owned())),
        }
    }
}
