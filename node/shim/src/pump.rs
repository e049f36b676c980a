//! Copies the output of a task from its pipes into its output files.

use std::{
    io::{self, PipeReader, Read},
    os::fd::{AsFd, BorrowedFd},
    time::Duration,
};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::{
    clock,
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
}

impl Pump {
    pub(super) fn new(files: OutputFiles, stdout: PipeReader, stderr: PipeReader) -> Self {
        let stdout = (stdout, Splitter::new(Stream::Stdout));
        let stderr = (stderr, Splitter::new(Stream::Stderr));
        Self { files, pipes: vec![stdout, stderr] }
    }

    /// Copies the available output. Returns when output was copied, when one of the `others` can be read, or
    /// after `timeout`.
    pub(super) fn carry<'a>(
        &mut self,
        others: impl Iterator<Item = BorrowedFd<'a>>,
        timeout: Option<Duration>,
    ) {
        let mut waited: Vec<_> = self.waited().collect();
        let pipes = waited.len();
        waited.extend(others.map(|other| PollFd::new(other, PollFlags::POLLIN)));
        if poll(&mut waited, poll_timeout(timeout)).is_ok() {
            let ready = ready(&waited[..pipes]);
            self.read(&ready);
        }
    }

    /// Copies the remaining output after the processes of the task have ended. Another process may have
    /// received a descriptor of a pipe; what it writes later does not belong to the task.
    pub(super) fn finish(mut self) {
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
                    true
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => true,
                _ => {
                    splitter.finish(clock::wall()).iter().for_each(|line| files.append(line));
                    false
                }
            }
        });
        files.flush();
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
