//! Stops a container that runs and does not work, although its task should run.
//!
//! A stop can take the whole grace period, and the status of a task changes only when a step ends. So one step
//! announces the stop, and the next step carries it out.

use std::cell::{Cell, RefCell};

use actors_agent::agent::traits::ExecutorError;
use protocol::swarm::StopReason;

use super::TaskContainer;
use crate::observed_container::ObservedContainer;

/// The stop of the present run on which this node has decided.
#[derive(Default)]
pub(super) struct OwnStop {
    /// It outlasts the stop, because the exit is reported with it.
    reason: Cell<StopReason>,
    /// The error with which the run ends, until the container has stopped.
    pending: RefCell<Option<ExecutorError>>,
}

impl OwnStop {
    pub(super) fn reason(&self) -> StopReason {
        self.reason.get()
    }

    pub(super) fn is_pending(&self) -> bool {
        self.pending.borrow().is_some()
    }

    /// Forgets the stop of the last run.
    pub(super) fn reset(&self) {
        self.reason.take();
        self.pending.take();
    }
}

impl TaskContainer {
    /// Takes the container out of the traffic, and returns the temporary error that announces its stop.
    pub(super) async fn announce_stop(
        &self,
        container: &ObservedContainer,
        reason: StopReason,
        error: ExecutorError,
    ) -> Result<(), ExecutorError> {
        self.overlays().withdraw(container).await;

        let phrase = reason.phrase().unwrap_or_default();
        tracing::warn!(task_id = self.task.id, reason = phrase, %error, "stopping a container");
        let announcement = format!("{phrase}, so the cluster stops it: {error}");

        self.unhealthy.clear();
        self.own_stop.reason.set(reason);
        self.own_stop.pending.replace(Some(error));
        Err(ExecutorError::Temporary(announcement))
    }

    /// Carries out an announced stop, and returns its error. Succeeds if there is none.
    pub(super) async fn finish_announced_stop(&self) -> Result<(), ExecutorError> {
        let Some(error) = self.own_stop.pending.borrow().clone() else { return Ok(()) };

        self.stop().await?;
        self.own_stop.pending.take();
        Err(error)
    }
}
