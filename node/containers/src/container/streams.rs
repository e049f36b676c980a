//! Connects clients to a container: to a further command, or to the program of a run.

use std::{future::pending, rc::Rc};

use actors_agent::agent::traits::{ExecControl, ExecStreams, ExecutorError, StreamCopy};
use bollard::{
    Docker,
    models::{ContainerCreateBody, HostConfigLogConfig},
    query_parameters::ResizeContainerTTYOptions,
};
use futures_util::{FutureExt, future::join};
use protocol::{
    swarm::{ExecStart, TerminalSize},
    wire::ContainerSpec,
};

use super::operations::FileOwner;
use super::{TaskContainer, destroyed};
use crate::{
    CALL_TIMEOUT,
    engine::EngineError,
    engine::answers,
    observed_container::ContainerPhase,
    read,
    streams::attach_connection::AttachConnection,
    streams::exact_output::copy_output,
    streams::exec::{ExecProcesses, copy_input, run_command},
};

impl TaskContainer {
    pub(crate) async fn exec(
        &self,
        start: ExecStart,
        streams: ExecStreams,
    ) -> Result<i32, ExecutorError> {
        match start.operation {
            Some(operation) => {
                let owner =
                    if start.gives_files_to_user { FileOwner::User } else { FileOwner::OfArchive };
                Box::pin(self.operate(operation, owner, streams)).await.map(|()| 0)
            }
            None => run_command(&self.node, &self.task.id, start, streams).await,
        }
    }

    /// Gives the container of a run the input, the terminal and the log that a client needs.
    pub(super) async fn open_streams(
        &self,
        body: &mut ContainerCreateBody,
    ) -> Result<(), EngineError> {
        let Some(streams) = self.task.container().and_then(ContainerSpec::run_streams) else {
            return Ok(());
        };
        body.tty = Some(streams.terminal);
        body.open_stdin = Some(true);
        body.stdin_once = Some(true);

        let info = self.node.engine.startup_info().await?;
        let log = body.host_config.get_or_insert_default().log_config.get_or_insert_default();
        adapt_log(log, answers::text(&info["LoggingDriver"]));
        Ok(())
    }

    /// Connects to the streams of the container before it starts.
    pub(crate) async fn attach(
        self: Rc<Self>,
        terminal: Option<TerminalSize>,
        client: ExecStreams,
    ) -> Result<StreamCopy, ExecutorError> {
        let (id, connection) = loop {
            match self.connect(terminal.is_some()).await {
                Err(ExecutorError::Temporary(_)) => self.node.await_engine().await,
                connected => break connected?,
            }
        };
        Ok(Box::pin(async move { self.copy_streams(&id, terminal, connection, client).await }))
    }

    /// Returns the ID of the container, and the connection to its streams.
    async fn connect(
        &self,
        has_terminal: bool,
    ) -> Result<(String, AttachConnection), ExecutorError> {
        let container = self.look().await?.ok_or_else(destroyed)?;
        if container.phase != ContainerPhase::Created {
            return Err(ExecutorError::AlreadyStarted);
        }

        let id = container.status.container_id;
        let connection = AttachConnection::open(&self.node.engine, &id, has_terminal).await?;
        Ok((id, connection))
    }

    async fn copy_streams(
        &self,
        id: &str,
        terminal: Option<TerminalSize>,
        connection: AttachConnection,
        client: ExecStreams,
    ) -> Result<(), ExecutorError> {
        let AttachConnection { frames, mut input } = connection;
        let ExecStreams { stdin, mut controls, output } = client;
        let resized = async {
            while let Some(control) = controls.recv().await {
                if let ExecControl::Resize(size) = control {
                    self.resize(id, size).await;
                }
            }
        };
        let written = async {
            // Only a container that runs can be resized. Input must not overtake the size.
            self.observation
                .has_started
                .subscribe()
                .wait_for(|has_started| *has_started)
                .await
                .ok();
            if let Some(size) = terminal {
                self.resize(id, size).await;
                copy_input(stdin, &mut input, true).await;
                return;
            }

            // The engine ends the input when this connection closes. So a daemon that stops kills the program first.
            let pid = self.container_status().map_or(0, |status| status.pid);
            let readers = ExecProcesses::of_program(id, pid);
            copy_input(stdin, &mut input, false).await;
            readers.spare();
        };

        let is_running = async || self.is_running(id).await;
        let copied = tokio::select! {
            biased;
            never = join(written, resized).then(|_| pending()) => never,
            copied = copy_output(frames, self.node.engine.address(), is_running, &output) => copied,
        };
        copied.map(drop)
    }

    /// Whether the program runs or has yet to start, so that its output cannot be complete.
    async fn is_running(&self, id: &str) -> Result<bool, EngineError> {
        let target = format!("/containers/{id}/json");
        let answer = read(&self.node.engine, |docker| answers::get(docker, &target)).await?;
        Ok(answer["State"]["Running"] == true || answer["State"]["Status"] == "created")
    }

    /// Fails silently, because the container may just have ended.
    async fn resize(&self, id: &str, size: TerminalSize) {
        let [h, w] =
            [size.rows, size.columns].map(|count| u16::try_from(count).unwrap_or(u16::MAX).into());
        let size = ResizeContainerTTYOptions { h, w };
        let resize = |docker: Docker| async move { docker.resize_container_tty(id, size).await };
        self.node.engine.call(CALL_TIMEOUT, resize).await.ok();
    }
}

/// Adds log options for output that may be a large dump, unless the service sets them.
fn adapt_log(log: &mut HostConfigLogConfig, default_driver: &str) {
    let defaults: &[_] = match log.typ.as_deref().unwrap_or(default_driver) {
        // This driver has no limit of its own, and stores up to six bytes for one.
        "json-file" => &[("max-size", "100m"), ("max-file", "2")],
        "local" | "none" => &[],
        // A slow log server would hold back the output, whose rest the engine discards when the container ends.
        _ => &[("mode", "non-blocking")],
    };

    let options = log.config.get_or_insert_default();
    for &(name, value) in defaults {
        options.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_of_a_run_is_bounded_and_waits_for_no_server() {
        for (driver, option) in [(None, "max-size"), (Some("fluentd"), "mode")] {
            let mut log = HostConfigLogConfig { typ: driver.map(str::to_owned), config: None };
            adapt_log(&mut log, "json-file");
            assert!(log.config.unwrap().contains_key(option), "{driver:?}");
        }
    }
}
