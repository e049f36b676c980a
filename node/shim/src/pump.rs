//! Copies the output of a task from its pipes into its output files.

use std::{
    io::{ErrorKind, PipeReader, Read},
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{
    clock,
    frames::OutputCopy,
    output::{Splitter, Stream},
    rotation::OutputFiles,
};

/// The number of bytes per read.
const READ_BYTES: usize = 16 * 1024;

/// The maximum number of reads after the processes of the task have ended: enough to empty the largest pipe
/// that a process without privileges can create, 1 MiB.
const LAST_READS_MAX: usize = 1024 * 1024 / READ_BYTES + 1;

/// The pipes and the output files of one task.
pub(super) struct Pump {
    files: OutputFiles,
    /// The pipes that have not ended.
    pipes: Vec<(PipeReader, Splitter)>,
    /// The way to the client of the task, if it has one.
    copy: Option<OutputCopy>,
}

impl Pump {
    /// Creates a pump. A task with a terminal has no `stderr` of its own.
    pub(super) fn new(files: OutputFiles, stdout: PipeReader, stderr: Option<PipeReader>) -> Self {
        let mut pipes = vec![(stdout, Splitter::new(Stream::Stdout))];
        if let Some(stderr) = stderr {
            pipes.push((stderr, Splitter::new(Stream::Stderr)));
        }
        Self { files, pipes, copy: None }
    }

    /// Also sends the output to a client, which then sets the pace.
    pub(super) fn with_copy(self, copy: OutputCopy) -> Self {
        Self { copy: Some(copy), ..self }
    }

    /// Copies the available output. Returns when output was copied, when one of the `others` can be read, or
    /// after `timeout`.
    pub(super) fn carry<'a>(
        &mut self,
        others: impl Iterator<Item = BorrowedFd<'a>>,
        timeout: Option<Duration>,
    ) {
        // While the client is behind, the pipes are not read.
        let client = self.copy.as_ref().and_then(OutputCopy::awaited);
        let mut waited = if client.is_some() { Vec::new() } else { self.waited().collect() };
        let pipes = waited.len();
        waited.extend(client);
        waited.extend(others.map(|other| PollFd::new(other, PollFlags::POLLIN)));
        if poll(&mut waited, poll_timeout(timeout)).is_ok() {
            let ready = ready(&waited[..pipes]);
            self.read(&ready);
        }
    }

    /// Copies the remaining output after the processes of the task have ended. Another process may have
    /// received a descriptor of a pipe; what it writes later does not belong to the task. Returns what the client
    /// has yet to get.
    pub(super) fn finish(mut self) -> Option<OutputCopy> {
        for _ in 0..LAST_READS_MAX {
            let mut waited: Vec<_> = self.waited().collect();
            let Ok(1..) = poll(&mut waited, PollTimeout::ZERO) else { break };
            let ready = ready(&waited);
            self.read(&ready);
        }
        let at = clock::wall();
        for line in self.pipes.iter_mut().filter_map(|(_, splitter)| splitter.finish(at)) {
            self.files.append(&line);
        }
        self.files.flush();
        self.copy.map(OutputCopy::ended)
    }

    fn waited(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.pipes.iter().map(|(pipe, _)| PollFd::new(pipe.as_fd(), PollFlags::POLLIN))
    }

    /// Reads once from each pipe that is ready, and removes those that have ended.
    fn read(&mut self, ready: &[bool]) {
        let mut bytes = [0; READ_BYTES];
        let mut ready = ready.iter();
        let files = &mut self.files;
        self.pipes.retain_mut(|(pipe, splitter)| {
            if ready.next() != Some(&true) {
                return true;
            }
            match pipe.read(&mut bytes) {
                Ok(count) if count > 0 => {
                    splitter.push(clock::wall(), &bytes[..count], |line| files.append(&line));
                    if let Some(copy) = &mut self.copy {
                        copy.push(splitter.stream(), &bytes[..count]);
                    }
                    true
                }
                Err(error)
                    if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) =>
                {
                    true
                }
                _ => {
                    splitter.finish(clock::wall()).iter().for_each(|line| files.append(line));
                    false
                }
            }
        });
        files.flush();
        if let Some(copy) = &mut self.copy {
            copy.flush();
        }
    }
}

/// Returns which descriptors can be read or have ended.
fn ready(waited: &[PollFd<'_>]) -> Vec<bool> {
    waited.iter().map(|fd| fd.any() == Some(true)).collect()
}

/// Converts a timeout. It is rounded up, so that the time has come when the poll returns.
fn poll_timeout(timeout: Option<Duration>) -> PollTimeout {
    let Some(timeout) = timeout else { return PollTimeout::NONE };
    let milliseconds = timeout.as_nanos().div_ceil(1_000_000);
    PollTimeout::try_from(milliseconds).unwrap_or(PollTimeout::MAX)
}
