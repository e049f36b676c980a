//! The standard streams of a task that has a client. The shim owns the task's ends, so the task outlives the daemon.
//!
//! The shim copies the output to the daemon in frames: a [`FrameKind`], a big-endian `u16` length, and the bytes.

use std::{
    env,
    fs::{File, OpenOptions},
    io::{self, ErrorKind, Write, pipe},
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::OpenOptionsExt,
    },
    path::PathBuf,
    process::{Child, Command},
};

use nix::{
    fcntl::OFlag,
    poll::{PollFd, PollFlags},
};
use rustix::io::ioctl_fionbio;

use super::{ATTACHED, output::Stream, pump::Pump, rotation::OutputFiles};

/// The variable in which a shim gets [`AttachedStreams::terminal`].
pub(super) const TERMINAL_VARIABLE: &str = "SWARM_TERMINAL";

/// What the shim of a task with a client inherits as its standard input and output.
pub struct AttachedStreams {
    /// The reading end of a pipe, or the master of a pseudoterminal.
    pub input: OwnedFd,
    /// The writing end of the pipe for the frames.
    pub frames: OwnedFd,
    /// The path of the program's end, if `input` is a pseudoterminal.
    pub terminal: Option<PathBuf>,
}

/// The first byte of a frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FrameKind {
    /// The output is complete. A shim that is killed sends no such frame.
    End,
    /// Standard output, or the output of a terminal.
    Stdout,
    /// Standard error.
    Stderr,
}

impl FrameKind {
    /// Returns the kind that a byte stands for.
    pub fn of(byte: u8) -> Option<Self> {
        [Self::End, Self::Stdout, Self::Stderr].into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Starts the entry of a task with the [`AttachedStreams`] of this shim.
pub(super) fn spawn_entry(mut entry: Command, files: OutputFiles) -> io::Result<(Child, Pump)> {
    let input = io::stdin().as_fd().try_clone_to_owned()?;
    let copy = OutputCopy::new(io::stdout().as_fd().try_clone_to_owned()?)?;

    let pump = if let Some(path) = env::var_os(TERMINAL_VARIABLE) {
        let terminal = OpenOptions::new()
            .read(true)
            .write(true)
            .custom_flags(OFlag::O_NOCTTY.bits())
            .open(path)?;
        entry.stdin(terminal.try_clone()?).stdout(terminal.try_clone()?).stderr(terminal);
        Pump::new(files, input.into(), None)
    } else {
        let (stdout, stdout_end) = pipe()?;
        let (stderr, stderr_end) = pipe()?;
        entry.stdin(input).stdout(stdout_end).stderr(stderr_end);
        Pump::new(files, stdout, Some(stderr))
    };
    Ok((entry.arg(ATTACHED).spawn()?, pump.with_copy(copy)))
}

/// The frames on their way to the daemon. Writing never blocks, because the shim must be able to stop its task.
pub(super) struct OutputCopy {
    pipe: File,
    unsent: Vec<u8>,
}

impl OutputCopy {
    fn new(pipe: OwnedFd) -> io::Result<Self> {
        ioctl_fionbio(&pipe, true)?;
        Ok(Self { pipe: pipe.into(), unsent: Vec::new() })
    }

    /// Queues the result of one read.
    pub(super) fn push(&mut self, stream: Stream, bytes: &[u8]) {
        let kind = match stream {
            Stream::Stdout => FrameKind::Stdout,
            Stream::Stderr => FrameKind::Stderr,
        };
        self.push_frame(kind, bytes);
    }

    /// Queues the mark that the output is complete.
    pub(super) fn ended(mut self) -> Self {
        self.push_frame(FrameKind::End, &[]);
        self
    }

    fn push_frame(&mut self, kind: FrameKind, bytes: &[u8]) {
        let length = u16::try_from(bytes.len()).expect("a read has at most 16 KiB");
        self.unsent.push(kind as u8);
        self.unsent.extend_from_slice(&length.to_be_bytes());
        self.unsent.extend_from_slice(bytes);
    }

    /// What to wait for before the next `flush`; `None` if everything was sent.
    pub(super) fn awaited(&self) -> Option<PollFd<'_>> {
        (!self.unsent.is_empty()).then(|| PollFd::new(self.pipe.as_fd(), PollFlags::POLLOUT))
    }

    /// Sends as much as the pipe takes. If the daemon is gone, the frames are discarded.
    pub(super) fn flush(&mut self) {
        match self.pipe.write(&self.unsent) {
            Ok(count) => drop(self.unsent.drain(..count)),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => self.unsent.clear(),
            Err(_) => {}
        }
    }
}
