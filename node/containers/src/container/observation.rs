//! Looks at the container of a task, and remembers what it has seen.

use std::{
    cell::{Cell, RefCell},
    mem,
    rc::Rc,
};

use tokio::sync::watch;

use super::TaskContainer;
use crate::{
    cleanup::containers_of_task,
    engine::EngineError,
    observed_container::{ContainerPhase, ObservedContainer},
};

/// What the engine has shown of the container so far.
#[derive(Default)]
pub(super) struct Observation {
    /// The container at the last look.
    pub(super) last: RefCell<Option<ObservedContainer>>,
    /// The ID that the engine has given to the container, until the first look.
    pub(super) created_id: Rc<Cell<Option<String>>>,
    /// Whether a look has found that the container has started. Followed logs wait for it.
    pub(super) has_started: watch::Sender<bool>,
}

impl TaskContainer {
    /// Looks at the container. One whose ID is unknown is found by its labels, since its name may be
    /// that of another version of this daemon.
    pub(super) async fn look(&self) -> Result<Option<ObservedContainer>, EngineError> {
        let known =
            self.observation.last.borrow().as_ref().map(|seen| seen.status.container_id.clone());
        let id = match known.or(self.observation.created_id.take()) {
            Some(id) => Some(id),
            None => containers_of_task(&self.node, &self.task.id).await?.pop(),
        };
        let Some(id) = id else { return Ok(None) };

        let is_in_backup = || self.node.paused_for_backup.borrow().contains(&id);
        let was_in_backup = is_in_backup();
        let mut container = ObservedContainer::look(&self.node.engine, &id).await?;
        if self.has_successor() {
            return Ok(None);
        }

        // The pause of a backup ends by itself, so the status of the task does not report it.
        if let Some(found) = &mut container
            && (was_in_backup || is_in_backup())
        {
            found.settings.is_paused = false;
        }

        let container =
            container.map(|found| self.after_takeover(self.node.health.with_early_pass(found)));
        if container.is_some() {
            self.observation.last.borrow_mut().clone_from(&container);
        }
        if let Some(running) = container.as_ref().filter(|found| found.is_running()) {
            self.record_process(running);
        }
        if container.as_ref().is_some_and(|found| found.phase != ContainerPhase::Created) {
            self.observation.has_started.send_if_modified(|had| !mem::replace(had, true));
        }
        Ok(container)
    }
}
