//! The agent's handle on a task that is a container.

use std::{rc::Rc, time::Duration};

use actors_agent::agent::traits::{
    Controller, ExecStreams, ExecutorError, FinalOutput, LogLine, LogOptions, StreamCopy,
};
use futures_util::{future::LocalBoxFuture, stream::LocalBoxStream};
use prost_types::Timestamp;
use protocol::{
    swarm::{ExecStart, TerminalSize, container_exit::Cause},
    wire,
};
use tokio::time::Instant;

use super::container::TaskContainer;

/// Forwards each operation to the container.
pub(super) struct DockerController(pub(super) Rc<TaskContainer>);

impl Controller for DockerController {
    fn update(&self, task: &wire::Task) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        // A task's spec never changes. Only what the leader adds to its assignment affects a container.
        self.0.follow_assignment(task);
        Box::pin(async { Ok(()) })
    }

    fn pull(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move { container.pull().await })
    }

    fn prepare(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move { container.after_preparation(container.prepare().await) })
    }

    fn advanced_at(&self) -> Option<Instant> {
        self.0.advanced_at()
    }

    fn may_have_container(&self) -> bool {
        self.0.may_exist()
    }

    fn start(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move {
            let start = async { container.end_on_failure(container.start().await) };
            container.save_journals_after(Box::pin(container.watching_folders(start))).await
        })
    }

    fn wait(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move {
            container.note_used_places();
            let wait = container.watching_folders(container.wait());
            container.save_journals_after(Box::pin(wait)).await
        })
    }

    fn exit_cause(&self) -> Option<Cause> {
        self.0.exit_cause()
    }

    fn time_since_exit(&self) -> Duration {
        self.0.time_since_exit()
    }

    fn hold(&self) {
        self.0.keep_stopped();
    }

    fn await_outside_start(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move { container.await_outside_start().await })
    }

    fn await_last_process(&self) -> LocalBoxFuture<'static, ()> {
        let container = self.0.clone();
        Box::pin(async move { container.await_last_process().await })
    }

    fn restart(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move { container.restart().await })
    }

    fn shutdown(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move {
            let stopped = container.shutdown().await;
            container.observe_folders_after_run().await;
            container.note_used_places();
            container.save_journals().await?;
            stopped
        })
    }

    fn kill(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move { container.kill().await })
    }

    fn remove(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move { container.remove().await })
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        self.0.container_status()
    }

    fn obstacle(&self) -> Option<String> {
        self.0.route_obstacle()
    }

    fn port_status(&self) -> Option<wire::PortStatus> {
        self.0.port_status()
    }

    fn logs(&self, options: LogOptions) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        self.0.logs(options)
    }

    fn log_loss(&self) -> LocalBoxFuture<'static, Option<Timestamp>> {
        let container = self.0.clone();
        Box::pin(async move { container.log_loss().await })
    }

    fn final_output(&self) -> LocalBoxFuture<'static, Option<FinalOutput>> {
        let container = self.0.clone();
        Box::pin(async move { container.final_output().await })
    }

    fn exec(
        &self,
        start: ExecStart,
        streams: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<i32, ExecutorError>> {
        let container = self.0.clone();
        Box::pin(async move { container.exec(start, streams).await })
    }

    fn attach(
        &self,
        terminal: Option<TerminalSize>,
        streams: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<StreamCopy, ExecutorError>> {
        Box::pin(self.0.clone().attach(terminal, streams))
    }
}
