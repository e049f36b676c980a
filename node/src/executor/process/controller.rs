//! The agent's handle on one task.

use std::rc::Rc;

use actors::agent::port::{Controller, ExecutorError, LogLine, LogOptions};
use futures_util::{future::LocalBoxFuture, stream::LocalBoxStream};
use protocol::wire;

use super::{logs::TaskLogs, task_process::TaskProcess};

/// Forwards each operation to the process, which continues if the operation is cancelled.
pub(super) struct ProcessController {
    process: Rc<TaskProcess>,
    ports: Option<wire::PortStatus>,
    logs: TaskLogs,
}

impl ProcessController {
    pub(super) fn new(
        process: TaskProcess,
        ports: Option<wire::PortStatus>,
        logs: TaskLogs,
    ) -> Self {
        Self { process: Rc::new(process), ports, logs }
    }
}

impl Controller for ProcessController {
    fn update(&self, _: &wire::Task) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        // A task's spec never changes, and its other fields do not affect a process.
        Box::pin(async { Ok(()) })
    }

    fn prepare(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        Box::pin(async move { process.prepare().await })
    }

    fn start(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        Box::pin(async move { process.delete_files_on_failure(process.start().await).await })
    }

    fn wait(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        Box::pin(async move { process.delete_files_on_failure(process.wait().await).await })
    }

    fn shutdown(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        Box::pin(async move { process.shutdown().await })
    }

    fn remove(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        Box::pin(async move { process.remove().await })
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        Some(self.process.status())
    }

    fn port_status(&self) -> Option<wire::PortStatus> {
        self.ports.clone()
    }

    fn logs(&self, options: LogOptions) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        self.logs.read(options)
    }
}
