//! Leaves a container with data stopped after `docker stop`, as Compose does. Its operator may be restoring its files.

use std::{cell::Cell, fs, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use protocol::{restart_policy::Ending, wire};
use time::OffsetDateTime;
use tokio::time::timeout;

use super::{
    TaskContainer, destroyed, follow::LOOK_INTERVAL, runs::KnownRun, steps::Occasion,
    unhealthy::mounts_data,
};
use crate::{engine::EngineAddress, networks::ids_by_name, observed_container::ObservedContainer};

/// How long after the exit of a container the engine may report that a `docker stop` has caused it.
const STOP_EVENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a reboot starts a container that an operator has stopped. Only `restart: always` asks for that.
pub(super) struct BootPolicy {
    starts_stopped_container: Cell<bool>,
}

impl BootPolicy {
    pub(super) fn new(task: &wire::Task) -> Self {
        let policy = Self { starts_stopped_container: Cell::default() };
        policy.update(task);
        policy
    }

    /// Follows a new assignment of the task.
    pub(super) fn update(&self, task: &wire::Task) {
        let policy = task.spec.as_ref().map(wire::TaskSpec::restart_policy).unwrap_or_default();
        let is_unless_stopped =
            task.compose_service.as_ref().is_some_and(|service| service.is_unless_stopped);

        let is_always = policy.restarts_after(Ending::Completed) && !is_unless_stopped;
        self.starts_stopped_container.set(is_always);
    }
}

impl TaskContainer {
    /// Whether `docker stop` and `docker start` work on the container as under Compose. Any other container is replaced.
    pub(super) fn obeys_operator(&self, container: &ObservedContainer) -> bool {
        let image_volumes = container.status.image_volumes.as_ref();
        let has_image_volumes = image_volumes.is_some_and(|volumes| !volumes.paths.is_empty());

        self.runs.has_permit.get() && (mounts_data(&self.task) || has_image_volumes)
    }

    /// Waits a moment for the event that tells `docker stop` from `docker kill`.
    pub(super) async fn await_stop_event(&self, container: &ObservedContainer) {
        let mut events = self.node.events.subscribe(&container.status.container_id);
        let stop_event = async {
            while !events.history().is_stopped_on_request() {
                events.changed().await;
            }
        };

        timeout(STOP_EVENT_TIMEOUT, stop_event).await.ok();
    }

    /// Waits until the container runs again, or until a reboot ends the stop. Fails if the container is removed.
    pub(crate) async fn await_outside_start(&self) -> Result<(), ExecutorError> {
        self.leave_traffic();

        let mut events = None;
        let mut network_removals = self.node.events.network_removals();
        // A daemon that has just started may have deleted the networks of the container.
        let mut has_inputs = self.runs.present.get() != KnownRun::Nothing;
        let mut last_engine_start = self.engine_start_time();

        loop {
            let container = self.look().await?.ok_or_else(destroyed)?;
            if container.is_running() {
                self.runs.begin();
                return Ok(());
            }

            self.notice_unobserved_run(&container)?;
            if self.boot_policy.starts_stopped_container.get()
                && self.has_engine_restarted(&container)
            {
                return Ok(());
            }

            // Without its secrets and networks, the engine would refuse `docker start`.
            let engine_start = self.engine_start_time();
            if !has_inputs || engine_start != last_engine_start {
                Box::pin(self.run_start_steps(Occasion::Standby, &container)).await?;
                has_inputs = true;
                last_engine_start = engine_start;
            }

            // No failure is final, because a successor would start beside an operator who is restoring files.
            let restored = self.restore_lost_networks(&container).await;
            restored.map_err(|error| ExecutorError::Temporary(error.to_string()))?;

            let subscribe = || self.node.events.subscribe(&container.status.container_id);
            tokio::select! {
                biased;
                _ = network_removals.changed() => {}
                _ = timeout(LOOK_INTERVAL, events.get_or_insert_with(subscribe).changed()) => {}
            }
        }
    }

    /// Connects a stopped container again if the engine has pruned one of its networks, or this node has replaced one.
    async fn restore_lost_networks(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let Some(endpoints) = &container.settings.endpoints else { return Ok(()) };

        if !endpoints.are_all_present(&ids_by_name(&self.node.engine).await?) {
            Box::pin(self.run_start_steps(Occasion::Standby, container)).await?;
        }
        Ok(())
    }

    /// Whether the engine has started since the container ended, as it does in a reboot.
    fn has_engine_restarted(&self, container: &ObservedContainer) -> bool {
        let Some(engine_start) = self.engine_start_time() else { return false };
        container.finished.is_some_and(|exit| engine_start > exit)
    }

    /// Returns when the socket of the engine was created, which happens at each boot. `None` for a remote engine.
    fn engine_start_time(&self) -> Option<OffsetDateTime> {
        let EngineAddress::Unix(socket) = &self.node.config.engine else { return None };
        let created = fs::metadata(socket).and_then(|socket| socket.modified()).ok()?;

        Some(created.into())
    }
}
