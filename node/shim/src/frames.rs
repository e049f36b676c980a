//! Copies the output of a task to the daemon in frames: a [`FrameKind`], a big-endian `u16` length, and the bytes.

use std::{
    fs::File,
    io::{self, ErrorKind, Write},
    os::fd::{AsFd, OwnedFd},
};

use nix::poll::{PollFd, PollFlags};
use rustix::io::ioctl_fionbio;

use super::output::Stream;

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

/// The frames on their way to the daemon. Writing never blocks, because the shim must be able to stop its task.
pub(super) struct OutputCopy {
    pipe: File,
    unsent: Vec<u8>,
}

impl OutputCopy {
    pub(super) fn new(pipe: OwnedFd) -> io::Result<Self> {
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
