//! `service:NAME` under `network_mode`, `ipc` or `pid`: a container in a namespace of another service's container, its *owner*.
//!
//! The container waits for its owner, and fails when that ends. It never gets another network, through which its
//! traffic could bypass a VPN.

use std::future::pending;

use actors_agent::agent::traits::ExecutorError;
use bollard::query_parameters::ListContainersOptions;
use protocol::{container_option::Namespace, swarm::container_exit::Cause};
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
    /// Puts a new container into the namespaces of its owner, if it has one.
    pub(super) async fn share_namespaces(
        &self,
        plan: &mut ContainerPlan,
    ) -> Result<(), ExecutorError> {
        let Some(id) = self.running_namespace_owner().await? else { return Ok(()) };

        let host = plan.body.host_config.get_or_insert_default();
        for namespace in self.task.instructions().shared_namespaces() {
            let mode = match namespace {
                Namespace::Network => &mut host.network_mode,
                Namespace::Ipc => &mut host.ipc_mode,
                Namespace::Pid => &mut host.pid_mode,
            };
            *mode = Some(format!("container:{id}"));
        }
        Ok(())
    }

    /// Returns the ID of the owner with which a container was created. A container outside the cluster is no owner.
    pub(super) fn namespace_owner_of<'c>(
        &self,
        container: &'c ObservedContainer,
    ) -> Option<&'c str> {
        let namespace = self.task.instructions().shared_namespaces().next()?;
        let (_, id) =
            container.shared_namespaces.iter().find(|(shared, _)| *shared == namespace)?;
        Some(id)
    }

    /// Returns the ID of the container whose namespaces the task shares; `None` if it shares none. Fails with a temporary
    /// error until that container runs.
    pub(super) async fn running_namespace_owner(&self) -> Result<Option<String>, ExecutorError> {
        let Some(service) = self.task.instructions().namespace_owner() else { return Ok(None) };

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
            "waiting for {service} to run on this node, because it shares its {}",
            self.shared_noun()
        )))
    }

    /// Waits until the owner of a container's namespaces has ended, and returns the error.
    pub(super) async fn loss_of_shared_namespace(
        &self,
        container: &ObservedContainer,
    ) -> ExecutorError {
        let Some(id) = self.namespace_owner_of(container) else { return pending().await };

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
        self.lost_namespace()
    }

    /// Waits until the owner runs again. Fails if it has a new container, whose namespaces this one cannot join.
    pub(super) async fn await_same_owner(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let Some(owner) = self.namespace_owner_of(container) else { return Ok(()) };

        let is_same = self.running_namespace_owner().await?.as_deref() == Some(owner);
        if is_same { Ok(()) } else { Err(self.lost_namespace()) }
    }

    fn lost_namespace(&self) -> ExecutorError {
        let service = self.task.instructions().namespace_owner().unwrap_or_default();
        ExecutorError::Failed(format!(
            "the container has lost its {} with the task of {service}",
            self.shared_noun()
        ))
    }

    fn shared_noun(&self) -> &'static str {
        self.task.instructions().shared_namespaces().next().map_or("namespace", Namespace::noun)
    }
}
