//! Connects a stopped container to the networks of its plan. Repetitions change nothing.

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    models::{EndpointSettings, NetworkConnectRequest, NetworkDisconnectRequest},
};

use super::TaskContainer;
use crate::{
    engine::{EngineError, unfinished_request::CHANGE_TIMEOUT},
    networks::EnsuredNetworks,
    observed_container::ObservedContainer,
    plan::{ContainerPlan, is_gateway},
};

impl TaskContainer {
    /// Makes the connections that the container lacks, and renews the outdated ones. A container refers to networks by IDs,
    /// which change when they are created again, and a new task may have new addresses.
    pub(super) async fn join_networks(
        &self,
        container: &ObservedContainer,
        plan: &ContainerPlan,
        networks: &EnsuredNetworks,
    ) -> Result<(), ExecutorError> {
        let id = &container.status.container_id;
        let Some(observed) = &container.settings.endpoints else {
            for (name, wanted) in &plan.further_endpoints {
                self.connect_to(name, id, wanted).await?;
            }
            return Ok(());
        };

        let planned = Vec::from_iter(plan.initial_endpoints().chain(&plan.further_endpoints));
        for name in observed.0.keys().filter(|name| self.is_auxiliary_network(name)) {
            if planned.iter().all(|(planned, _)| *planned != name) {
                self.disconnect_from(name, id).await?;
            }
        }

        for (name, wanted) in planned {
            let Some(endpoint) = observed.0.get(name) else {
                self.connect_to(name, id, wanted).await?;
                continue;
            };

            let is_current = match networks.id_of(name) {
                Some(network_id) => endpoint.is_current(wanted, network_id),
                // The engine's users may have created their networks again at any time.
                None => !plan.external_networks.contains(name),
            };
            if !is_current {
                self.disconnect_from(name, id).await?;
                self.connect_to(name, id, wanted).await?;
            }
        }
        Ok(())
    }

    /// Whether a network is one that no spec names. An earlier run may have needed it.
    fn is_auxiliary_network(&self, name: &str) -> bool {
        let ingress = self.overlays().setup(None).ingress;
        is_gateway(name) || ingress.is_some_and(|ingress| ingress.network_name == name)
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

    /// Disconnects a container, even from a network that is gone.
    async fn disconnect_from(&self, network: &str, id: &str) -> Result<(), EngineError> {
        let request = NetworkDisconnectRequest { container: id.to_owned(), force: Some(true) };
        let disconnect =
            |docker: Docker| async move { docker.disconnect_network(network, request).await };

        match self.node.engine.call(CHANGE_TIMEOUT, disconnect).await {
            // An interrupted call may have disconnected the container already.
            Err(EngineError::Refused { .. }) => Ok(()),
            disconnected => disconnected,
        }
    }
}
