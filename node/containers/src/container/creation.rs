//! The requests that create a container and connect it to its networks.

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    models::{EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest},
    query_parameters::CreateContainerOptionsBuilder,
};
use tokio::time::Instant;

use super::{TaskContainer, start_failure};
use crate::{
    engine::EngineError, engine::answers::accepted, engine::unfinished_request::CHANGE_TIMEOUT,
    networks::NetworkGuard, observed_container::ObservedContainer, plan::ContainerPlan,
};

impl TaskContainer {
    /// Returns when the pull of the container's image last advanced.
    pub(crate) fn advanced_at(&self) -> Option<Instant> {
        self.node.images.advanced_at(&self.task.container()?.image)
    }

    /// Whether this daemon or an earlier one may have asked the engine to create the container.
    pub(crate) fn may_exist(&self) -> bool {
        self.node.records.contains(&self.creator())
    }

    /// Connects a container that has yet to start to the networks that its creation has left out. Repetitions change nothing.
    pub(super) async fn join_networks(
        &self,
        id: &str,
        plan: &ContainerPlan,
    ) -> Result<(), ExecutorError> {
        for (network, endpoint) in &plan.further_endpoints {
            self.connect_to(network, id, endpoint).await?;
        }
        Ok(())
    }

    /// Connects a container again, because it refers to networks by IDs, which change when they are created again. A
    /// new task also has new addresses.
    pub(super) async fn rejoin_networks(
        &self,
        id: &str,
        plan: &ContainerPlan,
    ) -> Result<(), ExecutorError> {
        let is_created = |name: &str| plan.networks.iter().any(|network| network.name == name);

        self.connect_again(id, plan, is_created).await
    }

    /// Connects a container again to the networks of the engine's users, who may have created them again at any time.
    pub(super) async fn rejoin_external_networks(
        &self,
        id: &str,
        plan: &ContainerPlan,
    ) -> Result<(), ExecutorError> {
        self.connect_again(id, plan, |name| plan.external_networks.contains(name)).await
    }

    async fn connect_again(
        &self,
        id: &str,
        plan: &ContainerPlan,
        is_selected: impl Fn(&str) -> bool,
    ) -> Result<(), ExecutorError> {
        let configs = plan.body.networking_config.iter();
        let initial = configs.flat_map(|config| config.endpoints_config.iter().flatten());

        for (network, endpoint) in
            initial.chain(&plan.further_endpoints).filter(|(name, _)| is_selected(name))
        {
            // This fails if an interrupted call has disconnected the container already.
            let request = NetworkDisconnectRequest { container: id.to_owned(), force: Some(true) };
            let disconnect =
                |docker: Docker| async move { docker.disconnect_network(network, request).await };
            self.node.engine.call(CHANGE_TIMEOUT, disconnect).await.ok();

            self.connect_to(network, id, endpoint).await?;
        }
        Ok(())
    }

    async fn connect_to(
        &self,
        network: &str,
        id: &str,
        endpoint: &EndpointSettings,
    ) -> Result<(), EngineError> {
        let endpoint_config = Some(endpoint.clone());
        let request = NetworkConnectRequest { container: id.to_owned(), endpoint_config };
        let connect =
            |docker: Docker| async move { docker.connect_network(network, request).await };

        self.node.engine.call(CHANGE_TIMEOUT, connect).await
    }

    /// Asks the engine to create the container, and remembers its ID. `networks` are kept until the engine has answered.
    pub(super) async fn send_create(
        &self,
        plan: &ContainerPlan,
        networks: Option<NetworkGuard>,
    ) -> Result<(), EngineError> {
        let mut body = Box::new(plan.body.clone());
        self.node.log_rotation.apply(&mut body).await?;

        let options = CreateContainerOptionsBuilder::new().name(&plan.name).build();
        let created_id = self.observation.created_id.clone();
        let create = move |docker: Docker| async move {
            let created = docker.create_container(Some(options), *body).await;
            drop(networks);
            let id = created.as_ref().ok().map(|answer| answer.id.clone());
            created_id.set(id.filter(|id| !id.is_empty()));
            accepted(created)
        };
        self.unfinished.send(&self.node.engine, create).await
    }

    pub(super) async fn send_start(
        &self,
        id: String,
        networks: Option<NetworkGuard>,
    ) -> Result<(), ExecutorError> {
        self.guard.take();
        self.forget_process();
        self.runs.begin();

        let start = move |docker: Docker| async move {
            let started = docker.start_container(&id, None).await;
            drop(networks);
            started.map(drop)
        };

        if let Err(error) = self.unfinished.send(&self.node.engine, start).await {
            // The task's status contains the exit code.
            self.look().await?;
            return Err(start_error(error));
        }
        Ok(())
    }

    /// Decides what it means that a container has the name already.
    pub(super) async fn explain_conflict(
        &self,
        name: &str,
        conflict: &EngineError,
    ) -> Result<(), ExecutorError> {
        if self.look().await?.is_some() {
            return Err(ExecutorError::AlreadyPrepared);
        }
        match ObservedContainer::look(&self.node.engine, name).await? {
            // It is not ours. `remove` leaves it alone, too.
            Some(_) => Err(ExecutorError::Failed(conflict.to_string())),
            // The engine is still creating it for an earlier daemon, or deleting it.
            None => Err(ExecutorError::Temporary(conflict.to_string())),
        }
    }
}

fn start_error(error: EngineError) -> ExecutorError {
    let error = ExecutorError::from(error);
    if let ExecutorError::Failed(text) = &error {
        return ExecutorError::Failed(start_failure::describe(text));
    }
    error
}
