//! `network_mode: service:NAME`: a container in the network of another service's container, its *owner*.
//!
//! The container waits for its owner, and fails when that ends. It never gets another network, through which its
//! traffic could bypass a VPN.

use std::future::pending;

use actors_agent::agent::traits::ExecutorError;
use bollard::query_parameters::ListContainersOptions;
use protocol::swarm::container_exit::Cause;
use tokio::time::timeout;

use super::{TaskContainer, follow::LOOK_INTERVAL};
use crate::{
    cleanup::own_labels,
    engine::answers::{self, text},
    observed_container::{ContainerPhase, ObservedContainer},
    plan::{ContainerPlan, SERVICE_LABEL},
    read,
};

impl TaskContainer {
    /// Puts a new container into the network of its owner, if it has one.
    pub(super) async fn share_network(
        &self,
        plan: &mut ContainerPlan,
    ) -> Result<(), ExecutorError> {
        if let Some(id) = self.running_network_owner().await? {
            plan.body.host_config.get_or_insert_default().network_mode =
                Some(format!("container:{id}"));
        }
        Ok(())
    }

    /// Returns the ID of the container whose network the task shares; `None` if it shares none. Fails with a temporary
    /// error until that container runs.
    pub(super) async fn running_network_owner(&self) -> Result<Option<String>, ExecutorError> {
        let Some(service) = self.task.instructions().network_owner() else { return Ok(None) };

        let mut labels = own_labels(&self.node.config.node_id);
        labels.push(format!("{SERVICE_LABEL}={service}"));
        let filters = Some([("label".to_owned(), labels)].into());
        let options = ListContainersOptions { filters, ..Default::default() };
        // The engine lists only running containers, the newest first.
        let running =
            read(&self.node.engine, |docker| answers::list_containers(docker, options)).await?;

        if let Some(id) = running.first().map(|owner| text(&owner["Id"]))
            && let Some(owner) = ObservedContainer::look(&self.node.engine, id).await?
            && self.node.health.with_early_pass(owner).phase == ContainerPhase::Running
        {
            return Ok(Some(id.to_owned()));
        }
        Err(ExecutorError::Temporary(format!(
            "waiting for {service} to run on this node, because it shares its network"
        )))
    }

    /// Waits until the owner of a container's network has ended, and returns the error.
    pub(super) async fn loss_of_shared_network(
        &self,
        container: &ObservedContainer,
    ) -> ExecutorError {
        let Some(id) = &container.network_owner else { return pending().await };

        let has_restarted =
            |owner: &ObservedContainer| owner.has_ended_before && owner.started > container.started;
        let mut events = self.node.events.subscribe(id);
        loop {
            timeout(LOOK_INTERVAL, events.changed()).await.ok();
            match ObservedContainer::look(&self.node.engine, id).await {
                Ok(Some(owner)) if owner.is_running() && !has_restarted(&owner) => {}
                Ok(_) => break,
                Err(_) => self.node.await_engine().await,
            }
        }

        self.runs.set_exit_cause(Cause::Interruption);
        self.lost_network()
    }

    /// Waits until the owner runs again. Fails if it has a new container, whose network this one cannot join.
    pub(super) async fn await_same_owner(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        if container.network_owner.is_none() {
            return Ok(());
        }

        let is_same = container.network_owner == self.running_network_owner().await?;
        if is_same { Ok(()) } else { Err(self.lost_network()) }
    }

    fn lost_network(&self) -> ExecutorError {
        let service = self.task.instructions().network_owner().unwrap_or_default();
        ExecutorError::Failed(format!(
            "the container has lost its network with the task of {service}"
        ))
    }
}
