//! The agent's handle on one task.

use std::{future::ready, rc::Rc};

use actors_agent::agent::traits::{
    Controller, ExecStreams, ExecutorError, FinalOutput, LogLine, LogOptions, StreamCopy,
};
use futures_util::{StreamExt, TryStreamExt, future::LocalBoxFuture, stream::LocalBoxStream};
use prost_types::Timestamp;
use protocol::{
    swarm::{ExecStart, TerminalSize},
    wire,
};

use super::{
    attach::{attach, kill_program},
    exec::TaskExec,
    forwarding::TaskForwarding,
    logs::TaskLogs,
    task_process::TaskProcess,
};

type ProcessOperation = LocalBoxFuture<'static, Result<(), ExecutorError>>;

/// Forwards each operation to the process, which continues if the operation is cancelled.
pub(super) struct ProcessController {
    process: Rc<TaskProcess>,
    ports: Option<wire::PortStatus>,
    forwarding: Option<Rc<TaskForwarding>>,
    logs: TaskLogs,
    exec: TaskExec,
}

impl ProcessController {
    pub(super) fn new(
        process: TaskProcess,
        ports: Option<wire::PortStatus>,
        forwarding: Option<TaskForwarding>,
        logs: TaskLogs,
        exec: TaskExec,
    ) -> Self {
        Self { process: Rc::new(process), ports, forwarding: forwarding.map(Rc::new), logs, exec }
    }

    /// Runs an operation while the task takes connections.
    fn while_open(&self, operation: ProcessOperation) -> ProcessOperation {
        let Some(forwarding) = self.forwarding.clone() else { return operation };
        Box::pin(async move { forwarding.while_open(operation).await })
    }

    /// Runs an operation whose success means that the task has ended.
    fn then_close(&self, operation: ProcessOperation) -> ProcessOperation {
        let Some(forwarding) = self.forwarding.clone() else { return operation };
        Box::pin(async move { operation.await.inspect(|()| forwarding.close()) })
    }

    /// Runs an operation that stops the task, after its connections have ended.
    fn after_drain(&self, operation: ProcessOperation) -> ProcessOperation {
        let Some(forwarding) = self.forwarding.clone() else { return operation };
        Box::pin(async move {
            forwarding.drain().await;
            let result = operation.await;
            forwarding.close();
            result
        })
    }
}

impl Controller for ProcessController {
    fn update(&self, _: &wire::Task) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        // A task's spec never changes, and its other fields do not affect a process.
        Box::pin(async { Ok(()) })
    }

    fn prepare(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        self.while_open(self.logs.wake_after(async move { process.prepare().await }))
    }

    fn start(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        self.while_open(
            self.logs.wake_after(async move { process.end_failed(process.start().await).await }),
        )
    }

    fn wait(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        let waiting =
            self.logs.wake_after(async move { process.end_failed(process.wait().await).await });
        self.then_close(self.while_open(waiting))
    }

    fn shutdown(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        self.after_drain(self.logs.wake_after(async move { process.shutdown().await }))
    }

    fn kill(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let killed = kill_program(&self.process);
        Box::pin(ready(killed.map_err(|error| ExecutorError::Temporary(error.to_string()))))
    }

    fn remove(&self) -> LocalBoxFuture<'static, Result<(), ExecutorError>> {
        let process = self.process.clone();
        self.after_drain(self.logs.wake_after(async move { process.remove().await }))
    }

    fn container_status(&self) -> Option<wire::ContainerStatus> {
        Some(self.process.status())
    }

    /// Returns the ports of the task, with the addresses of the relays through which other nodes reach them.
    fn port_status(&self) -> Option<wire::PortStatus> {
        let Some(relays) = self.forwarding.as_ref().and_then(|forwarding| forwarding.relays())
        else {
            return self.ports.clone();
        };

        let mut status = self.ports.clone().unwrap_or_default();
        if let Some(address) = relays.published_ports {
            status.relay = address.to_string();
        }
        if let Some(address) = relays.http_routes {
            status.http_relay = address.to_string();
        }
        Some(status)
    }

    fn logs(&self, options: LogOptions) -> LocalBoxStream<'static, Result<LogLine, ExecutorError>> {
        self.logs.read(options)
    }

    fn log_loss(&self) -> LocalBoxFuture<'static, Option<Timestamp>> {
        self.logs.loss()
    }

    fn final_output(&self) -> LocalBoxFuture<'static, Option<FinalOutput>> {
        let stopping = self.shutdown();
        let loss = self.logs.loss();
        let lines = self.logs.read(LogOptions::everything()).map_err(|error| error.to_string());

        Box::pin(async move {
            // The removal tries again, and reports the error.
            stopping.await.ok();
            Some(FinalOutput { lost_until: loss.await, lines: lines.boxed_local() })
        })
    }

    fn exec(
        &self,
        start: ExecStart,
        streams: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<i32, ExecutorError>> {
        Box::pin(self.exec.clone().run(start, streams))
    }

    fn attach(
        &self,
        terminal: Option<TerminalSize>,
        streams: ExecStreams,
    ) -> LocalBoxFuture<'static, Result<StreamCopy, ExecutorError>> {
        Box::pin(ready(attach(&self.process, terminal, streams)))
    }
}
