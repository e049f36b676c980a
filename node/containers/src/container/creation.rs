//! The requests that create and start a container.

use actors_agent::agent::traits::ExecutorError;
use bollard::{Docker, query_parameters::CreateContainerOptionsBuilder};
use tokio::time::Instant;

use super::{TaskContainer, start_failure};
use crate::{
    engine::EngineError, engine::answers::accepted, networks::NetworkGuard,
    observed_container::ObservedContainer, plan::ContainerPlan,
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
