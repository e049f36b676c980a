//! Connects the program of a task to a client: its input directly, and its output through the task's shim.

use std::{future::pending, io, os::fd::OwnedFd, rc::Rc};

use actors_agent::agent::traits::{ExecControl, ExecStreams, ExecutorError, StreamCopy};
use futures_util::{FutureExt, future::join};
use nix::{
    sys::signal::{Signal, kill, killpg},
    unistd::Pid,
};
use node_shim::{AttachedStreams, FrameKind, Started};
use protocol::swarm::{ExecOutput, TerminalSize, exec_output::Output};
use tokio::{
    io::{AsyncRead, AsyncReadExt, BufReader},
    net::unix::pipe::{Receiver, Sender},
    sync::mpsc,
};

use super::{
    exec::{copy_input, open_pseudoterminal, resize},
    task_process::TaskProcess,
    unable,
};

/// Creates the streams with which `process` will start.
pub(super) fn attach(
    process: &Rc<TaskProcess>,
    terminal: Option<TerminalSize>,
    client: ExecStreams,
) -> Result<StreamCopy, ExecutorError> {
    if process.has_begun()? {
        return Err(ExecutorError::AlreadyStarted);
    }

    let (own, inherited) = TaskStreams::create(terminal).map_err(|error| unable(&error))?;
    process.attached.replace(Some(inherited));
    Ok(Box::pin(own.copy(client, process.clone())))
}

/// Kills the main process and its group. The shim then records the exit, and kills all other processes.
pub(super) fn kill_program(process: &TaskProcess) -> io::Result<()> {
    let started = process.directory.read::<Started>().map_err(io::Error::other)?;
    let Some(main) = started.and_then(|started| started.main) else { return Ok(()) };

    if main.open()?.is_some() {
        // A process that has only just started has no group of its own yet.
        let pid = Pid::from_raw(main.pid);
        killpg(pid, Signal::SIGKILL).or_else(|_| kill(pid, Signal::SIGKILL))?;
    }
    Ok(())
}

/// Kills a program whose input would otherwise end early, as it does when the daemon stops.
struct InputGuard {
    /// `None` if the program may run on.
    reader: Option<Rc<TaskProcess>>,
}

impl InputGuard {
    fn spare(mut self) {
        self.reader = None;
    }
}

impl Drop for InputGuard {
    fn drop(&mut self) {
        if let Some(process) = &self.reader {
            kill_program(process).ok();
        }
    }
}

/// The daemon's ends of the streams of a task.
struct TaskStreams {
    input: Sender,
    frames: Receiver,
    terminal: Option<OwnedFd>,
}

impl TaskStreams {
    /// Also returns the ends that the shim inherits.
    fn create(terminal: Option<TerminalSize>) -> io::Result<(Self, AttachedStreams)> {
        let (frames, frames_end) = io::pipe()?;
        let frames = Receiver::from_owned_fd(frames.into())?;
        let frames_end = frames_end.into();

        if let Some(size) = terminal {
            let (master, path) = open_pseudoterminal(size)?;
            let input = Sender::from_owned_fd_unchecked(master.try_clone()?)?;
            let own = Self { input, frames, terminal: Some(master.try_clone()?) };
            return Ok((
                own,
                AttachedStreams { input: master, frames: frames_end, terminal: Some(path) },
            ));
        }

        let (input_end, input) = io::pipe()?;
        let own = Self { input: Sender::from_owned_fd(input.into())?, frames, terminal: None };
        Ok((own, AttachedStreams { input: input_end.into(), frames: frames_end, terminal: None }))
    }

    async fn copy(
        self,
        client: ExecStreams,
        process: Rc<TaskProcess>,
    ) -> Result<(), ExecutorError> {
        let Self { mut input, frames, terminal } = self;
        let ExecStreams { stdin, mut controls, output } = client;
        let reader = terminal.is_none().then_some(process);
        let written = async move {
            // A local value is dropped before the captured `input`.
            let guard = InputGuard { reader };
            copy_input(stdin, &mut input).await;
            guard.spare();
            drop(input);
        };
        let resized = async {
            while let Some(control) = controls.recv().await {
                if let (ExecControl::Resize(size), Some(terminal)) = (control, &terminal) {
                    resize(terminal, size).ok();
                }
            }
        };

        let copied = tokio::select! {
            biased;
            never = join(written, resized).then(|_| pending()) => never,
            copied = copy_frames(BufReader::new(frames), &output) => copied,
        };
        copied.map_err(|_| {
            ExecutorError::Failed("the task was ended before its last output was read".to_owned())
        })
    }
}

/// Sends the output at the pace of the client. Fails unless the shim marks it as complete.
async fn copy_frames(
    mut frames: impl AsyncRead + Unpin,
    output: &mpsc::Sender<ExecOutput>,
) -> io::Result<()> {
    loop {
        let kind = FrameKind::of(frames.read_u8().await?).ok_or(io::ErrorKind::InvalidData)?;
        let mut data = vec![0; frames.read_u16().await?.into()];
        frames.read_exact(&mut data).await?;

        let message = match kind {
            FrameKind::End => return Ok(()),
            FrameKind::Stdout => Output::Stdout(data.into()),
            FrameKind::Stderr => Output::Stderr(data.into()),
        };
        output.send(message.into()).await.ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_is_complete_only_with_its_last_frame() {
        let frames = b"\x01\0\x02ab\x02\0\x01c\0\0\0";
        for length in 0..=frames.len() {
            let (output, _) = mpsc::channel(1);
            let copied = copy_frames(&frames[..length], &output).await;
            assert_eq!(copied.is_ok(), length == frames.len(), "{length}");
        }
    }
}
