//! Runs a command in a task's container, through the exec API of the engine.
//!
//! That API can neither signal nor kill a command. The daemon does both itself, if the command is a
//! process of this machine that it may signal.

use std::{fs, future::pending, pin::Pin, rc::Rc, time::Duration};

use actors_agent::agent::traits::{ExecControl, ExecStreams, ExecutorError};
use bollard::{
    Docker,
    container::LogOutput,
    errors::Error,
    exec::{ResizeExecOptions, StartExecOptions, StartExecResults},
    models::{ExecConfig, ExecInspectResponse},
};
use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt, stream::LocalBoxStream};
use node_shim::Stat;
use protocol::swarm::{ExecStart, TerminalSize, exec_output::Output};
use rustix::process::{Signal, pidfd_send_signal};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    time::{sleep, timeout},
};

use crate::{
    CALL_TIMEOUT, NodeEngine,
    cleanup::containers_of_task,
    engine::answers,
    engine::{Engine, EngineError},
    read,
    streams::exact_output::copy_output,
};

/// How often to look whether a command has started, or has ended after its output.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The keys at which the engine disconnects from a terminal. It always has some, and holds back the
/// first one, so these are keys that no user types.
pub(crate) const DETACH_KEYS: &str = "ctrl-@,ctrl-_,ctrl-@,ctrl-^";

/// How engines say that a program does not exist. Their exit code is 126 for every failed start.
const NOT_FOUND_TEXTS: [&str; 2] = ["executable file not found", "no such file or directory"];
const NOT_FOUND: i64 = 127;

/// What the client is told instead of a signal.
const NO_SIGNALS: &str = "exec: signal not delivered: swarmd cannot reach the processes of its \
                          Docker engine; Ctrl-\\ leaves the command running\n";

/// Runs a command to its end, and returns its exit code.
pub(crate) async fn run_command(
    node: &NodeEngine,
    task_id: &str,
    start: ExecStart,
    streams: ExecStreams,
) -> Result<i32, ExecutorError> {
    let container = containers_of_task(node, task_id).await?.pop();
    let container = container.ok_or_else(ExecutorError::not_running)?;
    let (engine, terminal) = (&*node.engine, start.terminal);
    let name = &container;
    let create = |docker: Docker| async move { docker.create_exec(name, config(start)).await };
    let id = &engine.call(CALL_TIMEOUT, create).await?.id;
    // A task of its own, so that the command is also killed if the session ends while it starts.
    let command = start_command(node.engine.clone(), id.clone(), container, terminal.is_some());
    let starting = actix_rt::spawn(command);
    let started = starting.await.map_err(|error| ExecutorError::Failed(error.to_string()))?;
    // `processes` is dropped first, so that a command is killed before it sees the end of input that was cut off.
    let StartedCommand { frames, mut input, processes } = started?;
    // Older engines ignore the size with which a command is created. Input must not overtake it.
    if let Some(size) = terminal {
        resize(engine, id, size).await;
    }

    let ExecStreams { stdin, mut controls, output } = streams;
    let controlled = async {
        while let Some(control) = controls.recv().await {
            match control {
                ExecControl::Resize(size) => resize(engine, id, size).await,
                ExecControl::Signal(number) => {
                    if !Signal::from_named_raw(number).is_some_and(|it| processes.signal(it)) {
                        output.try_send(Output::Stderr(NO_SIGNALS.into()).into()).ok();
                    }
                }
            }
        }
    };
    let finished = async {
        let is_running =
            async || Ok(await_state(engine, id, |_| true).await?.running == Some(true));
        // The engine explains a failed start on standard output, which may go to a file.
        let frames = frames.map_ok(|frame| match processes.session {
            0 => LogOutput::StdErr { message: frame.into_bytes() },
            _ => frame,
        });
        let last = copy_output(frames, engine.address(), is_running, &output).await?;
        if processes.session == 0 && says_not_found(&last) {
            return Ok(Some(NOT_FOUND));
        }
        let state = await_state(engine, id, |state| state.running != Some(true)).await;
        Ok::<_, ExecutorError>(state?.exit_code)
    };
    let code = tokio::select! {
        biased;
        () = controlled => None,
        () = copy_input(stdin, &mut input, terminal.is_some()).then(|()| pending()) => None,
        code = finished => code?.and_then(|code| i32::try_from(code).ok()),
    };
    code.ok_or_else(|| ExecutorError::Failed("the engine has no exit code".to_owned()))
}

/// A command that the engine has started, or has failed to.
struct StartedCommand {
    frames: Pin<Box<dyn Stream<Item = Result<LogOutput, Error>> + Send>>,
    input: Pin<Box<dyn AsyncWrite + Send>>,
    processes: ExecProcesses,
}

async fn start_command(
    engine: Rc<Engine>,
    id: String,
    container: String,
    has_terminal: bool,
) -> Result<StartedCommand, ExecutorError> {
    let id = &id;
    // The output of a terminal has no frames.
    let options = StartExecOptions { tty: has_terminal, ..StartExecOptions::default() };
    let begin = |docker: Docker| async move { docker.start_exec(id, Some(options)).await };
    let StartExecResults::Attached { output: frames, input } =
        engine.call(CALL_TIMEOUT, begin).await?
    else {
        return Err(ExecutorError::Failed("the engine has detached from the command".to_owned()));
    };
    let has_started =
        |state: &ExecInspectResponse| state.pid > Some(0) || state.exit_code.is_some();
    // Without its PID, nothing could kill the command.
    let state = timeout(CALL_TIMEOUT, async {
        loop {
            match await_state(&engine, id, has_started).await {
                Err(EngineError::Unreachable { .. }) => sleep(POLL_INTERVAL).await,
                state => return state,
            }
        }
    });
    let late = |_| ExecutorError::Failed("the engine did not start the command".to_owned());
    let pid = state.await.map_err(late)??.pid.and_then(|pid| i32::try_from(pid).ok());
    let processes = ExecProcesses { session: pid.unwrap_or_default(), container };
    Ok(StartedCommand { frames, input, processes })
}

/// The engine adds the environment of the container, and its user and directory unless the client names others.
fn config(start: ExecStart) -> ExecConfig {
    let mut env = Vec::from_iter(start.terminal.map(|_| format!("TERM={}", start.term)));
    env.extend(start.env);

    ExecConfig {
        attach_stdin: Some(true),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        tty: Some(start.terminal.is_some()),
        console_size: start.terminal.map(|size| vec![size.rows as usize, size.columns as usize]),
        detach_keys: Some(DETACH_KEYS.to_owned()),
        env: (!env.is_empty()).then_some(env),
        user: Some(start.user).filter(|user| !user.is_empty()),
        working_dir: Some(start.directory).filter(|directory| !directory.is_empty()),
        cmd: Some(start.command),
        ..ExecConfig::default()
    }
}

pub(crate) async fn await_state(
    engine: &Engine,
    id: &str,
    is_reached: impl Fn(&ExecInspectResponse) -> bool,
) -> Result<ExecInspectResponse, EngineError> {
    let target = format!("/exec/{id}/json");
    loop {
        let answer = read(engine, |docker| answers::get(docker, &target)).await?;
        let state = ExecInspectResponse {
            running: answer["Running"].as_bool(),
            pid: answer["Pid"].as_i64(),
            exit_code: answer["ExitCode"].as_i64(),
            ..ExecInspectResponse::default()
        };
        if is_reached(&state) {
            return Ok(state);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// A failure is only logged, because the command may just have ended.
async fn resize(engine: &Engine, id: &str, size: TerminalSize) {
    let [height, width] =
        [size.rows, size.columns].map(|count| u16::try_from(count).unwrap_or(u16::MAX));
    let size = ResizeExecOptions { height, width };
    let call = |docker: Docker| async move { docker.resize_exec(id, size).await };

    if let Err(error) = engine.call(CALL_TIMEOUT, call).await {
        tracing::info!(%error, "terminal of a command not resized");
    }
}

/// Writes the input until it ends, or the engine closes the connection.
pub(crate) async fn copy_input(
    mut stdin: LocalBoxStream<'static, Bytes>,
    input: &mut Pin<Box<dyn AsyncWrite + Send>>,
    has_terminal: bool,
) {
    while let Some(data) = stdin.next().await {
        if input.write_all(&data).await.is_err() {
            return;
        }
    }
    // With a terminal, the engine would end the output, too.
    if !has_terminal {
        input.shutdown().await.ok();
    }
}

fn says_not_found(output: &[u8]) -> bool {
    let output = output.to_ascii_lowercase();
    let mut texts = NOT_FOUND_TEXTS.into_iter().map(str::as_bytes);
    texts.any(|text| output.windows(text.len()).any(|part| part == text))
}

/// The processes of a command: those in the session that it leads. Dropping this value kills them.
pub(crate) struct ExecProcesses {
    /// The PID that the engine names; 0 if the command did not start.
    session: i32,
    container: String,
}

impl ExecProcesses {
    /// The processes of the container's own program, whose main process also leads a session.
    pub(crate) fn of_program(container_id: &str, pid: i32) -> Self {
        Self { session: pid, container: container_id.to_owned() }
    }

    /// Lets the processes run on.
    pub(crate) fn spare(mut self) {
        self.session = 0;
    }

    /// Returns whether a process has received the signal.
    fn signal(&self, signal: Signal) -> bool {
        let mut is_delivered = false;
        for stat in node_shim::processes().unwrap_or_default() {
            // Checked again after it was opened, because its PID may have been reused.
            if self.contains(&stat)
                && let Ok(Some(process)) = node_shim::open(stat.pid)
                && Stat::of(stat.pid).is_ok_and(|stat| self.contains(&stat))
            {
                is_delivered |= pidfd_send_signal(process, signal).is_ok();
            }
        }
        is_delivered
    }

    /// The PID of an engine on another machine, or in another namespace, is that of an unrelated
    /// process here. Only the control groups of a container have its ID in their name.
    fn contains(&self, stat: &Stat) -> bool {
        let groups = || fs::read_to_string(format!("/proc/{}/cgroup", stat.pid));
        self.session > 0
            && stat.session == self.session
            && groups().is_ok_and(|groups| groups.contains(&self.container))
    }
}

impl Drop for ExecProcesses {
    fn drop(&mut self) {
        if self.session > 0 {
            self.signal(Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::mem::ManuallyDrop;

    use super::*;

    #[test]
    fn process_outside_the_container_is_not_the_command() {
        let own = Stat::of(i32::try_from(std::process::id()).unwrap()).unwrap();
        let stat = Stat { session: 7, ..own };
        // Not dropped, so that nothing is signalled. Every list of control groups contains a slash.
        let of = |session, container: &str| {
            ManuallyDrop::new(ExecProcesses { session, container: container.to_owned() })
        };
        assert!(of(7, "/").contains(&stat));
        assert!(!of(7, "4f1c0de5a7b2").contains(&stat));
        assert!(!of(8, "/").contains(&stat));
    }
}
