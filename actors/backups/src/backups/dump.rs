//! Runs the command of a dump in a task, and passes on its output.

use std::time::Duration;

use actors_sessions::exec;
use actors_state::store::View;
use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::{
    id::NodeId,
    swarm::{ExecOutput, ExecStart, exec_input::Input, exec_output::Output},
};
use tokio::time::{Instant, timeout_at};

use super::{
    context::{BackupContext, Error},
    logic::{plan::PlannedDump, refused},
    traits::{BackupError, ByteStream},
};

/// How much of the end of its error output a failed dump shows.
const ERROR_BYTES_MAX: usize = 500;

/// Where a dump can run.
pub(super) enum DumpSite {
    Task(String),
    /// The service is stopped on purpose, so its last dump is still right.
    Stopped,
}

pub(super) fn find_site(view: &View, dump: &PlannedDump) -> Result<DumpSite, Error> {
    let name = &dump.service;
    let service = view.service_named(name).ok_or_else(|| refused(format!("{name} is removed")))?;
    if service.spec.replicas() == Some(0) {
        return Ok(DumpSite::Stopped);
    }

    let running = view.tasks_of_service(&service.id).filter(|task| task.is_running());
    let suitable = running.filter(|task| dump.slot.is_none_or(|slot| task.slot == slot));
    match suitable.min_by_key(|task| task.slot) {
        Some(task) => Ok(DumpSite::Task(task.id.to_string())),
        None => Err(refused(format!("{name} has no running task for the dump"))),
    }
}

/// A command that is running.
struct RunningDump {
    messages: BoxStream<'static, Result<ExecOutput, exec::Error>>,
    limit: Duration,
    deadline: Instant,
    has_output: bool,
    last_errors: Vec<u8>,
}

impl BackupContext {
    /// Returns the output of a command. It ends with an error unless the command succeeds in time, and prints something.
    pub(super) async fn start_dump(
        &self,
        leader: NodeId,
        task_id: String,
        command: Vec<String>,
        limit: Duration,
    ) -> Result<ByteStream, Error> {
        let start = Input::Start(ExecStart { task_id, command, ..Default::default() });
        let end_of_input = Input::Stdin(Bytes::new());
        // The end of the requests would kill the command.
        let requests = stream::iter([start.into(), end_of_input.into()]).chain(stream::pending());
        let messages = self.broker.run(leader, requests.boxed()).await.map_err(refused)?;

        let deadline = Instant::now() + limit;
        let dump =
            RunningDump { messages, limit, deadline, has_output: false, last_errors: Vec::new() };
        let output = stream::try_unfold(dump, async |mut dump| {
            let data = dump.next_output().await.map_err(BackupError)?;
            Ok(data.map(|data| (data, dump)))
        });
        Ok(output.boxed())
    }
}

impl RunningDump {
    /// Returns `None` once the command has succeeded.
    async fn next_output(&mut self) -> Result<Option<Bytes>, String> {
        loop {
            let Some(output) = self.next_message().await?.output else { continue };
            if let Output::Stdout(data) = output {
                self.has_output |= !data.is_empty();
                return Ok(Some(data));
            } else if let Output::Stderr(data) = output {
                self.last_errors.extend_from_slice(&data);
                self.last_errors.drain(..self.last_errors.len().saturating_sub(ERROR_BYTES_MAX));
            } else if let Output::Failure(cause) = output {
                return Err(format!("the dump could not run: {cause}"));
            } else if let Output::ExitCode(code) = output {
                return self.judge_exit(code).map(|()| None);
            }
        }
    }

    async fn next_message(&mut self) -> Result<ExecOutput, String> {
        let message = timeout_at(self.deadline, self.messages.next()).await;

        // A command that never pauses would never reach the timeout.
        match message.ok().filter(|_| Instant::now() < self.deadline) {
            Some(Some(Ok(message))) => Ok(message),
            Some(Some(Err(error))) => Err(format!("the dump was cut off: {error}")),
            Some(None) => Err("the dump was cut off".to_owned()),
            None => Err(format!(
                "the dump has taken more than {:?}: `swarmctl backup update` sets that limit",
                self.limit
            )),
        }
    }

    fn judge_exit(&self, code: i32) -> Result<(), String> {
        let errors = String::from_utf8_lossy(&self.last_errors);
        let details = match errors.trim() {
            "" => String::new(),
            errors => format!(": {errors}"),
        };

        match code {
            0 if self.has_output => Ok(()),
            0 => Err(format!("the command of the dump has printed nothing{details}")),
            _ => Err(format!("the command of the dump has exited with code {code}{details}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how a dump with these messages ends.
    async fn outcome(outputs: Vec<Output>) -> Result<(), String> {
        let messages = outputs.into_iter().map(|output| Ok(output.into()));
        let limit = Duration::from_secs(60);
        let mut dump = RunningDump {
            messages: stream::iter(messages).chain(stream::pending()).boxed(),
            limit,
            deadline: Instant::now() + limit,
            has_output: false,
            last_errors: Vec::new(),
        };

        while dump.next_output().await?.is_some() {}
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn dump_needs_output_and_a_success_in_time() {
        let rows = || Output::Stdout("rows".into());

        assert_eq!(outcome(vec![rows(), Output::ExitCode(0)]).await, Ok(()));
        assert!(outcome(vec![Output::ExitCode(0)]).await.unwrap_err().contains("printed nothing"));
        assert!(outcome(vec![rows()]).await.unwrap_err().contains("more than 60s"));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_dump_quotes_only_the_end_of_any_error_output() {
        let noise = Output::Stderr(vec![0xff; 100_000].into());
        let cause = Output::Stderr("no such database".into());

        let error = outcome(vec![noise, cause, Output::ExitCode(1)]).await.unwrap_err();

        assert!(error.ends_with("no such database") && error.len() < 4 * ERROR_BYTES_MAX);
    }
}
