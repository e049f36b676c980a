//! Stops the container of a task.

use actors_agent::agent::traits::ExecutorError;

use super::TaskContainer;

impl TaskContainer {
    /// Stops the container after its connections have ended. A failed hook fails the task, but prevents no stop.
    pub(super) async fn shutdown_on_engine(&self) -> Result<(), ExecutorError> {
        self.unfinished.finish().await;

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
        if !self.task.networks.is_empty()
            && let Ok(Some(container)) = self.look().await
            && !self.is_drained.get()
        {
            self.overlays().drain(&container).await;
            self.is_drained.set(true);
        }

        Box::pin(self.run_pre_stop()).await
    }

    /// Stops the container. No failure is final, because the container would run on.
    pub(super) async fn stop(&self) -> Result<(), ExecutorError> {
        let stop = async || {
            let Some(container) = self.look().await? else { return Ok(()) };
            container.stop(&self.node.engine).await?;
            // The task's status contains the exit code.
            self.look().await.map(drop)
        };
        let stopped = self.node.persist(stop).await;
        stopped.map_err(|error| ExecutorError::Temporary(error.to_string()))
    }
}
