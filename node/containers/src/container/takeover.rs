//! Lets a task take over the stopped container of its predecessor, which the leader names in the task's assignment.
//!
//! The predecessor may run until the task starts. So the preparation does nothing, and the start either takes the
//! container over or creates a new one.

use std::cell::{Cell, RefCell};

use actors_agent::agent::traits::ExecutorError;
use network::ContainerSetup;
use protocol::wire;

use super::{TaskContainer, destroyed, start_failure};
use crate::{
    cleanup::containers_of_task,
    observed_container::{ContainerPhase, ObservedContainer},
    plan::{ContainerPlan, INGRESS_LABEL},
};

/// What the last assignment of a task says about the tasks before and after it.
#[derive(Default)]
pub(super) struct Handover {
    /// The ID of the task whose container this one should take over.
    predecessor: RefCell<Option<String>>,
    /// Whether the task ends with its whole service, whose next start takes the container over.
    is_service_stopped: Cell<bool>,
    /// Whether any assignment has named a predecessor. The task may then reach its start without a container.
    was_offered: Cell<bool>,
}

impl Handover {
    pub(super) fn new(task: &wire::Task) -> Self {
        let handover = Self::default();
        handover.update(task);
        handover
    }

    pub(super) fn update(&self, task: &wire::Task) {
        let named = match &task.restart_permit {
            Some(permit) => &permit.takes_over_task_id,
            None => &task.job_predecessor_id,
        };

        if named.is_empty() {
            self.predecessor.take();
        } else {
            self.predecessor.replace(Some(named.clone()));
            self.was_offered.set(true);
        }
        self.is_service_stopped.set(task.is_stopped_with_service());
    }

    pub(super) fn is_service_stopped(&self) -> bool {
        self.is_service_stopped.get()
    }

    fn predecessor(&self) -> Option<String> {
        self.predecessor.borrow().clone()
    }
}

impl TaskContainer {
    /// Creates the container and what it needs, unless the task is to take one over.
    pub(crate) async fn prepare(&self) -> Result<(), ExecutorError> {
        let is_taken_over = self.node.takeovers.contains(&self.task.id);
        let awaits_takeover = self.handover.predecessor().is_some() && !self.may_exist();

        if is_taken_over || awaits_takeover {
            return Ok(());
        }
        self.prepare_own_container().await
    }

    /// Gives a container to a task of a project that starts without one. Fails if the task has had one.
    pub(super) async fn acquire_container(&self) -> Result<ObservedContainer, ExecutorError> {
        let has_had_container =
            self.observation.last.borrow().is_some() || self.node.takeovers.contains(&self.task.id);
        let may_lack_container = self.runs.has_permit.get() || self.handover.was_offered.get();
        if !may_lack_container || has_had_container {
            return Err(destroyed());
        }

        let is_taken_over = match self.handover.predecessor().filter(|_| !self.may_exist()) {
            Some(predecessor) => self.take_over(&predecessor).await?,
            None => false,
        };
        if !is_taken_over {
            match self.prepare_own_container().await {
                Ok(()) | Err(ExecutorError::AlreadyPrepared) => {}
                Err(error) => return Err(error),
            }
        }
        self.look().await?.ok_or_else(destroyed)
    }

    /// Takes over the container of a task. Returns false if that container is gone, or cannot serve this task.
    async fn take_over(&self, predecessor: &str) -> Result<bool, ExecutorError> {
        // The labels also lead to a clone, such as Watchtower leaves in place of the container.
        let known_id = self.node.ended_tasks.borrow().get(predecessor).cloned().flatten();
        let found_id = match known_id {
            Some(id) => Some(id),
            None => containers_of_task(&self.node, predecessor).await?.pop(),
        };
        let Some(id) = found_id else { return Ok(false) };
        let Some(container) = ObservedContainer::look(&self.node.engine, &id).await? else {
            return Ok(false);
        };
        if container.is_running() {
            let text = "waiting for the container of the previous task to stop";
            return Err(ExecutorError::Temporary(text.to_owned()));
        }

        let plan = self.plan(&self.overlays().routers(None).await?).await?;
        // A takeover connects the container again. Engines below API 1.54 then ignore a MAC address.
        let would_lose_mac_address = plan.has_mac_address();
        let creator = self.node.takeovers.creator(predecessor);
        let is_usable = matches!(container.phase, ContainerPhase::Ended(_))
            && !would_lose_mac_address
            && !start_failure::is_damaged(&container)
            && container.has_ingress == has_ingress(&plan)
            && self.namespace_owner_of(&container)
                == self.running_namespace_owner().await?.as_deref();

        // The removal of a task copies its log, forgets it, and would go on to remove its container.
        let is_being_removed = self.node.closing_tasks.borrow().contains(predecessor)
            || !self.node.tasks.borrow().contains(predecessor);
        if !is_usable || is_being_removed {
            return Ok(false);
        }

        // A copy into the stopped container may have left placeholders, which must not stand in for the secrets.
        self.delete_own_files(&creator);

        self.node.takeovers.record(&self.task.id, predecessor, &container).map_err(|error| {
            ExecutorError::Temporary(format!("cannot record the takeover of a container: {error}"))
        })?;
        self.node.images.pulled.end_user(predecessor);
        self.observation.created_id.set(Some(id));
        Ok(true)
    }

    /// Gives the container the name of this task, unless it already has that name or the one of Compose.
    pub(super) async fn rename_after_task(&self, container: &ObservedContainer, name: &str) {
        let has_name = container.settings.name == name
            || self.task.compose_name().as_ref() == Some(&container.settings.name);
        if has_name {
            return;
        }

        if let Err(error) = self.rename(&container.status.container_id, name).await {
            tracing::warn!(task_id = self.task.id, name, %error, "container not renamed");
        }
    }

    /// Returns a container as this task sees it. One that it has taken over has the task's address, and counts as new
    /// until the task has started it.
    pub(super) fn after_takeover(&self, mut container: ObservedContainer) -> ObservedContainer {
        if !self.node.takeovers.contains(&self.task.id) {
            return container;
        }

        if let Some(ingress) =
            ContainerSetup::of(&self.task).ingress.filter(|_| container.has_ingress)
        {
            container.ports.get_or_insert_default().relay = ingress.address.to_string();
        }
        if self.node.takeovers.awaits_start(&self.task.id, &container) {
            container.phase = ContainerPhase::Created;
            container.failed_checks = None;
        }
        container
    }
}

fn has_ingress(plan: &ContainerPlan) -> bool {
    plan.body.labels.as_ref().is_some_and(|labels| labels.contains_key(INGRESS_LABEL))
}
