//! Runs a command in a task that is a process: starts a shim for it, and connects its pipes or its terminal
//! to the client.

use std::{
    fs::OpenOptions,
    future::pending,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::OpenOptionsExt,
    },
    path::PathBuf,
    rc::Rc,
    sync::Arc,
    thread,
    time::Duration,
};

use actors_agent::agent::traits::{ExecControl, ExecStreams, ExecutorError};
use bytes::Bytes;
use futures_util::{
    FutureExt, StreamExt,
    future::{self, join3},
    stream::LocalBoxStream,
};
use nix::{
    fcntl::OFlag,
    pty::{grantpt, posix_openpt, ptsname_r, unlockpt},
};
use node_shim::{STOP_REQUEST, TaskDirectory};
use protocol::{
    exec::DATA_BYTES_MAX,
    swarm::{ExecOutput, ExecStart, TerminalSize, exec_output::Output},
};
use rustix::{
    io::Errno,
    process::{Signal, WaitId, WaitIdOptions, pidfd_send_signal, waitid},
    termios::{Winsize, tcsetwinsize},
};
use tokio::{
    io::AsyncWriteExt,
    net::unix::pipe::{Receiver, Sender},
    sync::{Mutex, mpsc, oneshot},
    time::sleep,
};

use super::Shared;

/// How long an output may stay open and silent after the end of the command, which may have passed it to a
/// process of the task.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs commands in one task.
#[derive(Clone)]
pub(super) struct TaskExec {
    pub(super) directory: TaskDirectory,
    pub(super) shared: Rc<Shared>,
}

impl TaskExec {
    /// Runs a command to its end, and returns its exit code.
    pub(super) async fn run(
        self,
        start: ExecStart,
        streams: ExecStreams,
    ) -> Result<i32, ExecutorError> {
        if start.operation.is_some() {
            let text = "this needs a container: use `swarmctl exec` with `tar` or `kill`";
            return Err(ExecutorError::Failed(text.to_owned()));
        }
        if start.has_settings() {
            let text =
                "--user, --workdir and --env need a container: use `env` or `su` in the command";
            return Err(ExecutorError::Failed(text.to_owned()));
        }

        let failed = |error: io::Error| ExecutorError::Failed(format!("exec failed: {error}"));
        node_shim::main_process(&self.directory)
            .map_err(failed)?
            .ok_or_else(ExecutorError::not_running)?;
        let (ends, inherited) = start.terminal.map_or_else(pipes, terminal).map_err(failed)?;
        let term = start.terminal.map(|_| start.term.as_str());
        let program = &self.shared.config.program;
        let pid = node_shim::spawn_exec(program, &self.directory, &start.command, term, &inherited);
        drop(inherited);
        let CommandStreams { input, stdout, stderr, terminal } = ends;
        let input = Arc::new(Mutex::new(Some(input)));
        let (shim, ended) =
            pid.and_then(|pid| ExecShim::watch(pid, input.clone())).map_err(failed)?;

        let (ExecStreams { stdin, mut controls, output }, ended) = (streams, ended.shared());
        let read = |from, kind| copy_output(from, kind, &output, &ended);
        let finished =
            join3(ended.clone(), read(Some(stdout), Output::Stdout), read(stderr, Output::Stderr));
        let controlled = async {
            while let Some(control) = controls.recv().await {
                match (control, &terminal) {
                    (ExecControl::Signal(number), _) => shim.signal(Signal::from_named_raw(number)),
                    (ExecControl::Resize(size), Some(terminal)) => drop(resize(terminal, size)),
                    (ExecControl::Resize(_), None) => {}
                }
            }
        };
        let written = async {
            let mut input = input.lock().await;
            copy_input(stdin, input.as_mut().expect("only this future closes the input")).await;
            // This closes a pipe. A terminal stays open.
            *input = None;
        };
        let code = tokio::select! {
            biased;
            () = controlled => None,
            () = written.then(|()| pending()) => None,
            (code, (), ()) = finished => code.ok(),
        };
        code.ok_or_else(|| failed(io::Error::other("the exit code is unknown")))
    }
}

/// The shim of a command. Dropping it kills the command.
struct ExecShim(OwnedFd);

impl ExecShim {
    /// Opens a child that has just been spawned. The receiver gets its exit code.
    ///
    /// `input` is kept until the child has ended. A command that is being killed would otherwise see the end of its
    /// input first, and could act on a part of it.
    fn watch(
        pid: i32,
        input: Arc<Mutex<Option<Sender>>>,
    ) -> io::Result<(Self, oneshot::Receiver<i32>)> {
        let shim = Self(node_shim::open(pid)?.ok_or(Errno::SRCH)?);
        let (process, (end, ended)) = (shim.0.try_clone()?, oneshot::channel());
        // A thread, because the shim must also be reaped after its session was dropped.
        thread::Builder::new().name("exec".to_owned()).spawn(move || {
            let wait = || waitid(WaitId::PidFd(process.as_fd()), WaitIdOptions::EXITED);
            let Ok(Some(status)) = rustix::io::retry_on_intr(wait) else { return };
            drop(input);
            let signal = status.terminating_signal().map(|signal| 128 + signal);
            if let Some(code) = status.exit_status().or(signal) {
                end.send(code).ok();
            }
        })?;
        Ok((shim, ended))
    }

    fn signal(&self, signal: Option<Signal>) {
        if let Some(signal) = signal {
            pidfd_send_signal(&self.0, signal).ok();
        }
    }
}

impl Drop for ExecShim {
    fn drop(&mut self) {
        self.signal(Some(STOP_REQUEST));
    }
}

/// The daemon's ends of the standard streams of a command.
struct CommandStreams {
    input: Sender,
    stdout: Receiver,
    /// None with a terminal, which has one output.
    stderr: Option<Receiver>,
    terminal: Option<OwnedFd>,
}

/// Creates three pipes. Also returns the ends that the command inherits.
fn pipes() -> io::Result<(CommandStreams, [OwnedFd; 3])> {
    let ((stdin_end, input), (stdout, stdout_end)) = (io::pipe()?, io::pipe()?);
    let (stderr, stderr_end) = io::pipe()?;
    let ends = CommandStreams {
        input: Sender::from_owned_fd(input.into())?,
        stdout: Receiver::from_owned_fd(stdout.into())?,
        stderr: Some(Receiver::from_owned_fd(stderr.into())?),
        terminal: None,
    };
    Ok((ends, [stdin_end.into(), stdout_end.into(), stderr_end.into()]))
}

/// Creates a pseudoterminal. Also returns the ends that the command inherits.
fn terminal(size: TerminalSize) -> io::Result<(CommandStreams, [OwnedFd; 3])> {
    let (own, path) = open_pseudoterminal(size)?;
    let mut options = OpenOptions::new();
    options.read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits());
    let other = OwnedFd::from(options.open(path)?);
    let ends = CommandStreams {
        input: Sender::from_owned_fd_unchecked(own.try_clone()?)?,
        stdout: Receiver::from_owned_fd_unchecked(own.try_clone()?)?,
        stderr: None,
        terminal: Some(own),
    };
    Ok((ends, [other.try_clone()?, other.try_clone()?, other]))
}

/// Creates a pseudoterminal. Returns its master, and the path of the end for a program.
pub(super) fn open_pseudoterminal(size: TerminalSize) -> io::Result<(OwnedFd, PathBuf)> {
    // `openpty` would let other children of the daemon inherit both ends.
    let master =
        posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)?;
    grantpt(&master)?;
    unlockpt(&master)?;
    let path = ptsname_r(&master)?.into();

    let master = master.as_fd().try_clone_to_owned()?;
    resize(&master, size)?;
    Ok((master, path))
}

pub(super) fn resize(terminal: &OwnedFd, size: TerminalSize) -> io::Result<()> {
    let [ws_row, ws_col] =
        [size.rows, size.columns].map(|count| u16::try_from(count).unwrap_or(u16::MAX));
    Ok(tcsetwinsize(terminal, Winsize { ws_row, ws_col, ws_xpixel: 0, ws_ypixel: 0 })?)
}

/// Writes the input until it ends, or the command closes its pipe.
pub(super) async fn copy_input(mut stdin: LocalBoxStream<'static, Bytes>, input: &mut Sender) {
    while let Some(data) = stdin.next().await {
        if input.write_all(&data).await.is_err() {
            return;
        }
    }
}

/// Sends one output to its end, at the pace of the client.
async fn copy_output(
    from: Option<Receiver>,
    kind: fn(Bytes) -> Output,
    output: &mpsc::Sender<ExecOutput>,
    ended: &future::Shared<oneshot::Receiver<i32>>,
) {
    let Some(from) = from else { return };
    let mut buffer = vec![0; DATA_BYTES_MAX];
    loop {
        tokio::select! {
            biased;
            Ok(()) = from.readable() => {}
            () = ended.clone().then(|_| sleep(OUTPUT_TIMEOUT)) => return,
        }
        match from.try_read(&mut buffer) {
            Ok(count) if count > 0 => {
                let data = Bytes::copy_from_slice(&buffer[..count]);
                output.send(kind(data).into()).await.ok();
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // A terminal ends with an error.
            Ok(_) | Err(_) => return,
        }
    }
}
