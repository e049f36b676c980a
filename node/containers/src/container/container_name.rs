//! Gives the container of a project's task the name that it would have under Compose, such as `shop-web-1`.
//!
//! Each container is created under the name of its task, because earlier ones stay for their logs. It then takes the
//! name from the earlier container that has it, and never from one of another stack or another program.

use bollard::{Docker, query_parameters::RenameContainerOptionsBuilder};
use protocol::reason::describe_taken_name;
use serde_json::Value;

use super::TaskContainer;
use crate::{
    CALL_TIMEOUT,
    engine::EngineError,
    engine::answers::text,
    look_up,
    observed_container::{ContainerPhase, ObservedContainer},
    plan::{NAME_LABEL, NODE_LABEL, OWNER, OWNER_LABEL, SERVICE_LABEL},
};

const STACK_LABEL: &str = "com.docker.stack.namespace";

/// What a container can do about another one that has its name.
enum NameClaim {
    /// The other one gets back the name with which it was created.
    Take,
    /// The other one is of the same service, and is the current one.
    Wait,
    Refused,
}

impl TaskContainer {
    /// Renames the container if its name is due. Returns a remark for the task's status if it cannot have its
    /// `container_name`. The task runs all the same, and that name resolves in its networks.
    ///
    /// A default name that is taken causes no remark: the stopped containers of Compose keep theirs after a migration.
    pub(super) async fn claim_name(&self, own: &ObservedContainer) -> Option<String> {
        let name = self.task.compose_name().filter(|name| own.settings.name != *name)?;
        let is_requested = self.task.container_name().is_some();
        if !is_requested && own.settings.is_renamed_by_operator(&self.task) {
            return None;
        }

        match self.try_claim(own, &name).await {
            Ok(NameClaim::Take | NameClaim::Wait) => None,
            Ok(NameClaim::Refused) => is_requested.then(|| describe_taken_name(&name)),
            Err(error) => {
                tracing::warn!(task_id = self.task.id, name, %error, "container not renamed");
                None
            }
        }
    }

    async fn try_claim(
        &self,
        own: &ObservedContainer,
        name: &str,
    ) -> Result<NameClaim, EngineError> {
        if let Some(holder) = self.holder_of(name).await? {
            let claim = self.claim_against(own, &holder);
            if !matches!(claim, NameClaim::Take) {
                return Ok(claim);
            }
            self.rename(text(&holder["Id"]), text(&holder["Config"]["Labels"][NAME_LABEL])).await?;
        }

        self.rename(&own.status.container_id, name).await?;
        Ok(NameClaim::Take)
    }

    /// Inspects the container with a name.
    async fn holder_of(&self, name: &str) -> Result<Option<Value>, EngineError> {
        let target = format!("/containers/{name}/json");
        let found = look_up(&self.node.engine, &target).await?;

        // A name such as `db` also finds a container whose ID begins with it.
        Ok(found.filter(|found| text(&found["Name"]).trim_start_matches('/') == name))
    }

    fn claim_against(&self, own: &ObservedContainer, holder: &Value) -> NameClaim {
        let labels = &holder["Config"]["Labels"];
        let is_ours =
            labels[OWNER_LABEL] == OWNER && labels[NODE_LABEL] == self.node.config.node_id;
        let own_stack =
            self.task.container().and_then(|container| container.labels.get(STACK_LABEL));
        if !is_ours || labels[STACK_LABEL].as_str() != own_stack.map(String::as_str) {
            return NameClaim::Refused;
        }

        let holder = ObservedContainer::new(holder);
        if !holder.is_running() {
            return NameClaim::Take;
        }
        let service = self.task.service_annotations.as_ref().map_or("", |service| &service.name);
        if labels[SERVICE_LABEL] != service {
            return NameClaim::Refused;
        }

        // In the order start-first, the name passes on when the new task is healthy.
        let succeeds_holder = own.phase == ContainerPhase::Running && own.created > holder.created;
        if succeeds_holder { NameClaim::Take } else { NameClaim::Wait }
    }

    pub(super) async fn rename(&self, id: &str, name: &str) -> Result<(), EngineError> {
        let options = RenameContainerOptionsBuilder::new().name(name).build();
        let rename = |docker: Docker| async move { docker.rename_container(id, options).await };
        self.node.engine.call(CALL_TIMEOUT, rename).await
    }
}
