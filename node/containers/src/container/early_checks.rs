//! Checks the health of a project's container early and often, because the engine waits a whole interval for its first
//! check. The engine does not learn of these checks, so their failures do not count.

use std::{cell::Cell, future::pending, time::Duration};

use bollard::models::ExecConfig;
use node_os::blocking::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::{TaskContainer, unattended::run_unattended};
use crate::{
    observed_container::health_history::ContainerData,
    observed_container::{ContainerPhase, ObservedContainer},
};

/// For how long after a start a container is checked early.
const EARLY_PERIOD: Duration = Duration::from_secs(120);

/// The pause between two checks is this fraction of the time since the start, and at least as long as the last check.
const PAUSE_DIVISOR: u32 = 8;
const PAUSE_MIN: Duration = Duration::from_millis(50);

/// How long a look at the data may take. A file server can hang.
const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct EarlyChecks {
    /// When the present run began, while it may be checked early.
    since: Cell<Option<Instant>>,
    /// Whether the history has the health of the present run.
    is_recorded: Cell<bool>,
}

impl TaskContainer {
    /// Decides whether the next run is checked early. That precedes its start, which would fill an empty volume.
    pub(super) async fn plan_early_checks(&self, container: &ObservedContainer) {
        let data = self.examine_data(container).await;
        let health = &self.node.health;
        let is_safe =
            data.is_some_and(|data| health.needs_no_initialisation(&self.task.service_id, data));

        self.early_checks.since.set(is_safe.then(Instant::now));
        self.early_checks.is_recorded.set(false);
    }

    /// Remembers the data of a healthy container for its successors.
    pub(super) async fn record_health(&self, container: &ObservedContainer) {
        let is_healthy =
            container.phase == ContainerPhase::Running && !container.settings.is_paused;
        if !is_healthy || self.early_checks.is_recorded.get() {
            return;
        }

        if let Some(data) = self.examine_data(container).await {
            self.node.health.record_healthy(&self.task.service_id, data);
        }
        self.early_checks.is_recorded.set(true);
    }

    /// Resolves when a starting container has passed an early check, and otherwise never.
    pub(super) async fn early_pass(&self, container: &ObservedContainer) {
        while let Some(check) = &container.check
            && let Some(since) = self.early_checks.since.get()
            && since.elapsed() < EARLY_PERIOD
        {
            sleep(PAUSE_MIN.max(since.elapsed() / PAUSE_DIVISOR)).await;

            // The engine cannot end a command. So none follows one that hangs, or that this future abandons.
            self.early_checks.since.take();
            let began = Instant::now();
            let config = ExecConfig { cmd: Some(check.command.clone()), ..ExecConfig::default() };
            let run = run_unattended(&self.node.engine, &container.status.container_id, config);
            match timeout(check.timeout, run).await {
                Ok(Ok(())) => return self.node.health.record_early_pass(container),
                Ok(Err(_)) => self.early_checks.since.set(Some(since)),
                Err(_) => break,
            }
            sleep(began.elapsed()).await;
        }
        pending().await
    }

    /// Returns `None` for a container that is never checked early.
    async fn examine_data(&self, container: &ObservedContainer) -> Option<ContainerData> {
        let check = container.check.as_ref()?;
        let requested = self.task.container()?.healthcheck.as_ref();
        let has_own_pace = requested.is_some_and(|requested| requested.start_interval.is_some());

        let is_left_to_engine = has_own_pace || check.has_data_in_memory || check.is_behind_traefik;
        if !self.task.is_of_project() || is_left_to_engine {
            return None;
        }

        let sources = check.data_sources.clone();
        let examination = spawn_blocking(move || ContainerData::examine(&sources));
        timeout(EXAMINATION_TIMEOUT, examination).await.ok()?.ok()?
    }
}
