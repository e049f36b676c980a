//! Starts a container again that has ended. The agent decides whether and when.

use std::fs;

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    models::{NetworkConnectRequest, NetworkDisconnectRequest},
};
use protocol::{compose_project::is_of_project, swarm::container_exit::Cause, wire};

use super::{TaskContainer, destroyed, runs::KnownRun, stray_writers};
use crate::{
    CALL_TIMEOUT,
    observed_container::{ContainerPhase, ObservedContainer},
    plan::ContainerPlan,
    unfinished_request::CHANGE_TIMEOUT,
};

/// Who has begun the present run of a container.
#[derive(PartialEq, Eq)]
pub(super) enum RunOrigin {
    Cluster,
    /// An operator, or a restart policy of the engine.
    Outside,
}

impl TaskContainer {
    pub(crate) fn set_permit(&self, task: &wire::Task) {
        self.runs.has_permit.set(task.restart_permit.is_some());
        self.unhealthy.update(task);
    }

    pub(crate) fn exit_cause(&self) -> Option<Cause> {
        self.runs.exit_cause()
    }

    pub(super) fn is_of_project(&self) -> bool {
        self.task.service_annotations.as_ref().is_some_and(is_of_project)
    }

    /// Notes what a look shows of the present run.
    pub(super) async fn observe_run(
        &self,
        container: &ObservedContainer,
    ) -> Result<RunOrigin, ExecutorError> {
        if matches!(container.phase, ContainerPhase::Ended(_)) {
            self.observe_exit(container);
        }
        if !container.is_running() {
            return Ok(RunOrigin::Cluster);
        }

        if container.has_ended_before {
            match self.runs.present.get() {
                _ if !self.is_of_project() => return Ok(RunOrigin::Outside),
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

        self.runs.present.set(KnownRun::Seen(container.started));
        Ok(RunOrigin::Cluster)
    }

    /// Records the cause of an exit. A stop by an operator gets none, and so ends the task.
    fn observe_exit(&self, container: &ObservedContainer) {
        let history = self.event_history();
        if history.has_ended_with_engine(self.is_expected_to_finish()) {
            self.runs.set_exit_cause(Cause::Interruption);
        } else if !history.is_stopped_within(container.grace_period.saturating_add(CALL_TIMEOUT)) {
            self.runs.set_exit_cause(Cause::Crash);
        }
    }

    /// Follows the end of the container. Its files stay if the agent may restart it.
    pub(super) fn end_run(&self) {
        if self.exit_cause().is_some() { self.keep_stopped() } else { self.end() }
    }

    /// Deletes a mounted file, so that the engine refuses `docker compose start` for the container of an ended task.
    pub(super) fn forbid_starts(&self) {
        self.runs.record_end_of_task();
        if self.is_of_project() {
            fs::remove_file(self.node.records.hosts_path(&self.task.id)).ok();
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
            Box::pin(self.start_again(&container)).await?;
        }

        self.target_wait.reset();
        self.own_stop.reset();
        self.runs.record_restart();
        Ok(())
    }

    async fn start_again(&self, container: &ObservedContainer) -> Result<(), ExecutorError> {
        let id = &container.status.container_id;
        let routers = self.overlays().routers(Some(container)).await?;
        let mut plan = self.plan(&routers).await?;

        stray_writers::check(&self.node, &self.task).await?;
        for mount in plan.body.host_config.iter().flat_map(|host| host.mounts.iter().flatten()) {
            self.await_source(mount).await?;
        }
        self.await_same_owner(container, &mut plan).await?;

        let networks = self
            .node
            .networks
            .ensure(&self.node.engine, &self.node.config.node_id, &plan.networks)
            .await?;
        if self.exit_cause() != Some(Cause::Crash) {
            Box::pin(self.restore_surroundings(container, &plan)).await?;
        }

        Box::pin(self.plan_early_checks(container)).await;
        self.guard.take();
        self.forget_process();
        self.overlays().set_name_sources(None).await;
        self.send_start(id.clone(), networks).await
    }

    /// Provides what a reboot takes from a container: its secrets, files that were not synced, and its networks.
    async fn restore_surroundings(
        &self,
        container: &ObservedContainer,
        plan: &ContainerPlan,
    ) -> Result<(), ExecutorError> {
        let id = &container.status.container_id;

        self.write_files(plan).await?;
        self.hand_over_private_files(container, plan).await?;
        self.name_file_mounts(plan).await?;
        self.write_hosts(id, &plan.body).await?;

        self.rejoin_networks(id, plan).await
    }

    /// Connects a container again, because it refers to networks by IDs, which change when they are created again.
    async fn rejoin_networks(&self, id: &str, plan: &ContainerPlan) -> Result<(), ExecutorError> {
        let engine = &self.node.engine;
        let first = plan
            .body
            .networking_config
            .iter()
            .flat_map(|config| config.endpoints_config.iter().flatten());
        let is_created = |name: &str| plan.networks.iter().any(|network| network.name == name);

        for (network, endpoint) in
            first.chain(&plan.further_endpoints).filter(|(name, _)| is_created(name))
        {
            // This fails if an interrupted call has disconnected the container already.
            let request = NetworkDisconnectRequest { container: id.to_owned(), force: Some(true) };
            let disconnect =
                |docker: Docker| async move { docker.disconnect_network(network, request).await };
            engine.call(CHANGE_TIMEOUT, disconnect).await.ok();

            let request = NetworkConnectRequest {
                container: id.to_owned(),
                endpoint_config: Some(endpoint.clone()),
            };
            let connect =
                |docker: Docker| async move { docker.connect_network(network, request).await };
            engine.call(CHANGE_TIMEOUT, connect).await?;
        }
        Ok(())
    }
}
