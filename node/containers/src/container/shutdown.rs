//! Stops the container of a task.

use std::{cell::Cell, time::Duration};

use actors_agent::agent::traits::ExecutorError;
use protocol::swarm::StopManner;
use tokio::time::Instant;

use super::TaskContainer;
use crate::observed_container::ObservedContainer;

/// How long a requested manner lasts, because its client may die before it has stopped the service.
const REQUEST_LIFETIME: Duration = Duration::from_secs(60);

/// What the attempts of one shutdown share.
#[derive(Default)]
pub(super) struct ShutdownState {
    /// How a client wants the container to be stopped, and since when.
    requested_manner: Cell<Option<(StopManner, Instant)>>,
    /// Whether an attempt has waited for the connections.
    is_drained: Cell<bool>,
}

impl ShutdownState {
    pub(super) fn request_manner(&self, manner: StopManner) {
        self.requested_manner.set(Some((manner, Instant::now())));
    }

    fn manner(&self) -> StopManner {
        let recent =
            self.requested_manner.get().filter(|(_, since)| since.elapsed() < REQUEST_LIFETIME);
        recent.map(|(manner, _)| manner).unwrap_or_default()
    }
}

impl TaskContainer {
    /// Stops the container after its connections have ended. A failed hook fails the task, but prevents no stop.
    pub(super) async fn shutdown_on_engine(&self) -> Result<(), ExecutorError> {
        self.unfinished.finish().await;

        let is_running =
            self.observation.last.borrow().as_ref().is_some_and(ObservedContainer::is_running);
        if is_running {
            let reason = "its task has been told to end";
            tracing::info!(task_id = self.task.id, reason, "stopping a container");
        }

        let prepared = self.prepare_stop().await;
        if let Err(ExecutorError::Temporary(_)) = prepared {
            return prepared;
        }
        self.stop().await?;

        self.end();
        prepared
    }

    /// Lets the container finish its connections, and runs its hooks.
    async fn prepare_stop(&self) -> Result<(), ExecutorError> {
        if self.shutdown.manner().is_kill {
            // This fails if the container has ended. The stop that follows deals with any other failure.
            self.send_signal("KILL".to_owned()).await.ok();
            return Ok(());
        }

        if !self.task.networks.is_empty()
            && let Ok(Some(container)) = self.look().await
            && !self.shutdown.is_drained.get()
        {
            self.overlays().drain(&container).await;
            self.shutdown.is_drained.set(true);
        }

        self.run_pre_stop().await
    }

    /// Kills the container. No failure is final, because the container would run on.
    pub(crate) async fn kill(&self) -> Result<(), ExecutorError> {
        let Err(error) = self.send_signal("KILL".to_owned()).await else { return Ok(()) };

        match self.look().await {
            Ok(found) if !found.as_ref().is_some_and(ObservedContainer::is_running) => Ok(()),
            Ok(_) | Err(_) => Err(ExecutorError::Temporary(error.to_string())),
        }
    }

    /// Stops the container. No failure is final, because the container would run on.
    pub(super) async fn stop(&self) -> Result<(), ExecutorError> {
        let stop = async || {
            let Some(container) = self.look().await? else { return Ok(()) };
            if container.is_running() {
                // A frozen program cannot handle its stop signal, so the engine would kill it after the grace period.
                self.node.pauses.await_end(&container.status.container_id).await;
            }

            match self.shutdown.manner().grace_seconds {
                Some(seconds) if container.is_running() => {
                    container.stop_within(&self.node.engine, seconds).await?
                }
                Some(_) | None => container.stop(&self.node.engine).await?,
            }
            // The task's status contains the exit code.
            self.look().await.map(drop)
        };
        let stopped = self.node.persist(stop).await;
        stopped.map_err(|error| ExecutorError::Temporary(error.to_string()))
    }
}
