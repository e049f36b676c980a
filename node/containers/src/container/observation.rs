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
    pause::control_group::ControlGroup,
};

/// What a freeze that the engine does not know means for a task. No event tells its end.
pub(super) enum FreezeEffect {
    /// The pause of a backup ends by itself, so the status of the task reports neither it nor the checks that it fails.
    Excused,
    /// The container is frozen although no backup needs that. The status has this remark.
    Reported(String),
}

/// What the engine has shown of the container so far.
#[derive(Default)]
pub(super) struct Observation {
    /// The container at the last look.
    pub(super) last: RefCell<Option<ObservedContainer>>,
    /// The ID of the container that the task has created or taken over, until the first look.
    pub(super) created_id: Rc<Cell<Option<String>>>,
    /// Whether a look has found that the container has started. Followed logs wait for it.
    pub(super) has_started: watch::Sender<bool>,
    pub(super) freeze: RefCell<Option<FreezeEffect>>,
}

impl Observation {
    /// Returns what the status says about a container that is frozen outside a backup.
    pub(super) fn frozen_remark(&self) -> Option<String> {
        match self.freeze.borrow().as_ref()? {
            FreezeEffect::Excused => None,
            FreezeEffect::Reported(remark) => Some(remark.clone()),
        }
    }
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

        let mut container = ObservedContainer::look(&self.node.engine, &id).await?;
        if self.has_successor() {
            return Ok(None);
        }

        let effect = container.as_mut().and_then(|found| self.judge_freeze(found));
        self.observation.freeze.replace(effect);

        let container =
            container.map(|found| self.after_takeover(self.node.health.with_early_pass(found)));
        if container.is_some() {
            self.observation.last.borrow_mut().clone_from(&container);
            if !self.node.ended_tasks.borrow().contains_key(&self.task.id) {
                self.node.config.api.set_container(&self.task.id, Some(&id));
            }
        }
        if let Some(running) = container.as_ref().filter(|found| found.is_running()) {
            self.record_process(running);
        }
        if container.as_ref().is_some_and(|found| found.phase != ContainerPhase::Created) {
            self.observation.has_started.send_if_modified(|had| !mem::replace(had, true));
        }
        Ok(container)
    }

    /// Returns what a freeze means for the task, and takes back the failed checks that a backup has caused.
    fn judge_freeze(&self, container: &mut ObservedContainer) -> Option<FreezeEffect> {
        if !container.is_running() || container.settings.is_paused {
            return None;
        }

        if self.has_failed_checks_in_pause(container) {
            container.phase = ContainerPhase::Starting;
            container.failed_checks = None;
            return Some(FreezeEffect::Excused);
        }
        if self.node.pauses.is_ongoing(&container.status.container_id) {
            return Some(FreezeEffect::Excused);
        }

        let group = ControlGroup::find(&container.status).ok().filter(ControlGroup::is_frozen)?;
        Some(FreezeEffect::Reported(group.frozen_remark()))
    }

    /// Whether the container has turned unhealthy by checks that a pause may have failed.
    fn has_failed_checks_in_pause(&self, container: &ObservedContainer) -> bool {
        let is_unhealthy = matches!(container.phase, ContainerPhase::Unhealthy(_));
        let was_unhealthy = self.unhealthy.remark().is_some();
        if !is_unhealthy || was_unhealthy {
            return false;
        }

        let id = &container.status.container_id;
        let since = container.check.as_ref().and_then(|check| check.schedule.judged_since);
        since.is_some_and(|since| self.node.pauses.explains_failures(id, since))
    }
}
