//! The agent's handle on one task.

use std::rc::Rc;

use actors::agent::port::{Controller, ExecStreams, ExecutorError, LogLine, LogOptions};
use futures_util::{future::LocalBoxFuture, stream::LocalBoxStream};
use protocol::{swarm::ExecStart, wire};

use super::{exec::TaskExec, logs::TaskLogs, task_process::TaskProcess};

/// Forwards each operation to the process, which continues if the operation is cancelled.
pub(super) struct ProcessController {
    process: Rc<TaskProcess>,
    ports: Option<wire::PortStatus>,
    logs: TaskLogs,
    exec: TaskExec,
}

impl ProcessController {
    pub(super) fn new(
        process: TaskProcess,
        ports: Option<wire::PortStatus>,
        logs: TaskLogs,
        exec: TaskExec,
    ) -> Self {
        Self { process: Rc::new(process), ports, logs, exec }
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
        Box::pin(async move { process.end_failed(process.start().await).await })
    }

    fn wait(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        Box::pin(async move { process.end_failed(process.wait().await).await })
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

    fn exec(
        &self,
        start: ExecStart,
        streams: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<i32, ExecutorError>> {
        Box::pin(self.exec.clone().run(start, streams))
    }
}
