//! `task exec`: runs a command in a task, connected to the standard streams of this process.

pub(crate) mod terminal;

use std::{
    cell::Cell,
    convert::Infallible,
    future::pending,
    io::{self, IsTerminal, Read},
    process, thread,
};

use clap::Args;
use protocol::{
    exec::DATA_BYTES_MAX,
    swarm::{
        ExecInput, ExecSignal, ExecStart, exec_client::ExecClient, exec_input::Input,
        exec_output::Output,
    },
};
use swarm_client::Error;
use tokio::{
    sync::{Semaphore, mpsc},
    task::spawn_blocking,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, transport::Channel};

use self::terminal::RawMode;
use crate::{
    signals::{CaughtSignal, Signals},
    text, value,
};

/// The exit code of a process that SIGPIPE ends.
const BROKEN_PIPE: i32 = 141;

/// How long the runtime may take to report a signal that has arrived together with the end of the input.
const SIGNAL_DELAY_MAX: std::time::Duration = std::time::Duration::from_millis(10);

/// The flags that connect a command to the input and the terminal of this process.
#[derive(Args, Clone, Copy, Default)]
pub(crate) struct StreamFlags {
    /// Pass standard input to the command
    #[arg(short, long)]
    pub(crate) interactive: bool,
    /// Give the command a terminal
    #[arg(short, long)]
    pub(crate) tty: bool,
}

impl StreamFlags {
    /// Refuses to send data through a terminal, which would change it.
    pub(crate) fn check(self) -> Result<(), Error> {
        if self.is_raw() && !io::stdin().is_terminal() {
            return Err(Error::usage("standard input is not a terminal: use -i without -t"));
        }
        Ok(())
    }

    /// Whether the keys go to the terminal of the command unchanged.
    fn is_raw(self) -> bool {
        self.interactive && self.tty
    }

    /// Returns the first message of a session with a task, without a command.
    fn start(self, task_id: &str) -> ExecStart {
        ExecStart {
            task_id: task_id.to_owned(),
            terminal: self.tty.then(terminal::size),
            term: terminal::kind(),
            ..Default::default()
        }
    }
}

/// The flags with which a command differs from the program of its container.
#[derive(Args, Clone, Default, PartialEq)]
pub(crate) struct CommandSettings {
    /// User of the command, as NAME or UID[:GID] [default: the container's user]
    #[arg(short, long)]
    user: Option<String>,
    /// Working directory of the command [default: the container's working directory]
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    /// Set an environment variable (NAME=VALUE), or pass on that of this process (NAME)
    #[arg(short, long, value_parser = value::variable)]
    pub(crate) env: Vec<String>,
}

/// The arguments of `task exec`.
#[derive(Args)]
pub(crate) struct ExecArguments {
    #[command(flatten)]
    pub(crate) streams: StreamFlags,
    /// Only `swarmctl exec` has these flags, because it knows the node of the task.
    #[arg(skip)]
    pub(crate) settings: CommandSettings,
    /// Task ID or name (web.1)
    pub(crate) task: String,
    /// The command and its arguments, after --
    #[arg(trailing_var_arg = true)]
    pub(crate) command: Vec<String>,
}

impl ExecArguments {
    /// Refuses what cannot work, before the client connects.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.command.is_empty() {
            return Err(Error::usage("command missing: use TASK -- COMMAND"));
        }
        self.streams.check()
    }
}

/// Runs the command, and ends this process with its exit code. Returns only errors.
pub(crate) async fn run(channel: Channel, arguments: &ExecArguments) -> Result<(), Error> {
    let signals = catch_signals()?;
    let CommandSettings { user, workdir, env } = arguments.settings.clone();
    let start = ExecStart {
        command: arguments.command.clone(),
        user: user.unwrap_or_default(),
        directory: workdir.unwrap_or_default(),
        env,
        ..arguments.streams.start(&arguments.task)
    };
    let (session, requests) = ExecSession::new(arguments.streams, start);

    let explain = |status| failure(status, session.attached.get());
    let code = tokio::select! {
        biased;
        code = session.send_signals(signals) => code,
        code = session.receive(channel, requests, explain) => code?,
        code = session.send_stdin() => code?,
    };
    // The terminal is restored by now. Returning would wait for a write that has no reader.
    process::exit(code)
}

/// Connects this process to the task of a run, until all output is written. The error is a status only if the node
/// has not answered, so that the call can be repeated. Signals are left to the caller.
pub(crate) async fn attach(
    channel: Channel,
    task_id: &str,
    flags: StreamFlags,
) -> Result<(), Error> {
    let signals = catch_signals()?;
    let (session, requests) =
        ExecSession::new(flags, ExecStart { attach: true, ..flags.start(task_id) });

    let explain = |status: Status| {
        let error = Error::from(status);
        if session.attached.get() { Error::Failed(error.to_string()) } else { error }
    };
    let code = tokio::select! {
        biased;
        never = session.send_sizes(signals) => match never {},
        code = session.receive(channel, requests, explain) => code?,
        code = session.send_stdin() => code?,
    };
    if code == BROKEN_PIPE {
        return Err(Error::Failed("the reader has closed the pipe".to_owned()));
    }
    Ok(())
}

fn catch_signals() -> Result<Signals, Error> {
    Signals::catch().map_err(|error| Error::Failed(format!("signals cannot be received: {error}")))
}

/// One call. Each of its three parts may end it, and returns the exit code then.
struct ExecSession {
    flags: StreamFlags,
    sender: mpsc::Sender<ExecInput>,
    /// How many messages of standard input the node has room for.
    credits: Semaphore,
    /// Whether the node has answered.
    attached: Cell<bool>,
    /// Whether a signal has asked for the end of a run.
    is_interrupted: Cell<bool>,
}

impl ExecSession {
    /// Also returns the requests of the call, which begin with `start`.
    fn new(flags: StreamFlags, start: ExecStart) -> (Self, mpsc::Receiver<ExecInput>) {
        let (sender, requests) = mpsc::channel(4);
        sender.try_send(Input::Start(start).into()).expect("a new channel has room");
        let session = Self {
            flags,
            sender,
            credits: Semaphore::new(0),
            attached: false.into(),
            is_interrupted: false.into(),
        };
        (session, requests)
    }

    /// Writes the output of the command until its end. The terminal is in raw mode only while this
    /// future exists.
    async fn receive(
        &self,
        channel: Channel,
        requests: mpsc::Receiver<ExecInput>,
        explain: impl Fn(Status) -> Error,
    ) -> Result<i32, Error> {
        let opened = ExecClient::new(channel).run(ReceiverStream::new(requests)).await;
        let mut outputs = opened.map_err(&explain)?.into_inner();
        let mut _raw = None;
        loop {
            let ended = || Status::unavailable("the manager ended the call");
            let message = outputs.message().await.and_then(|message| message.ok_or_else(ended));
            let written = match message.map_err(&explain)?.output {
                Some(Output::Credits(count)) => {
                    if !self.attached.replace(true) && self.flags.is_raw() {
                        _raw = Some(RawMode::enter()?);
                    }
                    self.credits.add_permits(count as usize);
                    continue;
                }
                // On another thread, so that a slow reader does not delay signals.
                Some(Output::Stdout(data)) => spawn_blocking(move || text::raw::to_stdout(&data)),
                Some(Output::Stderr(data)) => spawn_blocking(move || text::raw::to_stderr(&data)),
                Some(Output::ExitCode(code)) => return Ok(code),
                Some(Output::Failure(reason)) => return Err(Error::Failed(reason)),
                Some(
                    Output::SessionId(_)
                    | Output::Volume(_)
                    | Output::Usage(_)
                    | Output::Proxy(_)
                    | Output::Vitals(_)
                    | Output::Folder(_)
                    | Output::Objects(_)
                    | Output::Original(_)
                    | Output::Pause(_)
                    | Output::Snapshot(_)
                    | Output::Archive(_)
                    | Output::ByteCount(_),
                )
                | None => {
                    continue;
                }
            };
            if !written.await.expect("writing does not panic")? {
                return Ok(BROKEN_PIPE);
            }
        }
    }

    /// Sends standard input and its end, as fast as the command reads it.
    async fn send_stdin(&self) -> Result<i32, Error> {
        let mut parts = None;
        loop {
            self.credits.acquire().await.expect("the semaphore is never closed").forget();
            let part = match self.flags.interactive {
                true => parts.get_or_insert_with(read_stdin).recv().await,
                false => None,
            };
            let failed = |error| Error::Failed(format!("reading standard input: {error}"));
            let data = part.transpose().map_err(failed)?.unwrap_or_default();
            let is_end = data.is_empty();

            // Ctrl-C also ends the writer of a pipe, so the end that follows is not that of the whole input.
            if self.flags.interactive && is_end {
                tokio::time::sleep(SIGNAL_DELAY_MAX).await;
            }
            if self.flags.interactive && self.is_interrupted.get() {
                return pending().await;
            }

            self.send(Input::Stdin(data.into())).await;
            if is_end {
                return pending().await;
            }
        }
    }

    /// Passes on signals and sizes of the terminal, until a signal ends this process.
    async fn send_signals(&self, mut signals: Signals) -> i32 {
        loop {
            let caught = signals.next().await;
            // In raw mode, keys make no signals here, so a signal is meant for this process.
            let is_for_command = self.attached.get() && !self.flags.is_raw();
            match caught {
                CaughtSignal::Resized if self.flags.tty => {
                    self.send(Input::Resize(terminal::size())).await;
                }
                CaughtSignal::Resized => {}
                CaughtSignal::Ending(number) => match ExecSignal::try_from(number) {
                    Ok(_) if is_for_command => self.send(Input::Signal(number)).await,
                    Ok(_) | Err(_) => return 128 + number,
                },
            }
        }
    }

    /// Passes on sizes of the terminal, and only notes signals.
    async fn send_sizes(&self, mut signals: Signals) -> Infallible {
        loop {
            match signals.next().await {
                CaughtSignal::Resized if self.flags.tty => {
                    self.send(Input::Resize(terminal::size())).await;
                }
                CaughtSignal::Resized => {}
                CaughtSignal::Ending(_) => self.is_interrupted.set(true),
            }
        }
    }

    /// If the call has ended, `receive` learns why.
    async fn send(&self, input: Input) {
        self.sender.send(input.into()).await.ok();
    }
}

/// Reads standard input on a thread, because a read cannot be cancelled. The last part is empty.
fn read_stdin() -> mpsc::Receiver<io::Result<Vec<u8>>> {
    let (sender, parts) = mpsc::channel(1);
    thread::spawn(move || {
        let mut buffer = vec![0; DATA_BYTES_MAX];
        loop {
            let part = io::stdin().read(&mut buffer).map(|count| buffer[..count].to_vec());
            let is_last = !part.as_ref().is_ok_and(|part| !part.is_empty());
            if sender.blocking_send(part).is_err() || is_last {
                return;
            }
        }
    });
    parts
}

/// Returns the error of a call that ends without an exit code.
fn failure(status: Status, has_attached: bool) -> Error {
    let is_unknown = status.code() == Code::Unimplemented;
    let error = Error::from(status);
    if is_unknown {
        Error::Failed("this manager or the leader is Docker, which has no exec".to_owned())
    } else if has_attached {
        Error::Failed(format!("exec interrupted, the command may not have finished: {error}"))
    } else {
        error
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_say_whether_the_command_has_started() {
        let text = |status, has_attached| failure(status, has_attached).to_string();
        let of_docker = text(Status::unimplemented("unknown service"), false);
        assert!(of_docker.ends_with("Docker, which has no exec"), "{of_docker}");
        assert_eq!(text(Status::unavailable("no leader"), false), "no leader");
        assert_eq!(
            text(Status::unavailable("no leader"), true),
            "exec interrupted, the command may not have finished: no leader"
        );
    }
}
