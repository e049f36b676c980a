//! What the agent needs to keep the output of the tasks that it removes.

use std::rc::Rc;

use bytes::Bytes;
use futures_util::{future::LocalBoxFuture, stream::LocalBoxStream};
use prost_types::Timestamp;
use protocol::{
    swarm::{DiscardLogsRequest, KeptLogSelector, LogOrigin},
    wire::LogStream,
};

/// Which lines of a task's output are wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct LogOptions {
    /// Whether standard output is wanted.
    pub stdout: bool,
    /// Whether standard error is wanted.
    pub stderr: bool,
    /// Whether the stream continues until the task has ended. It then also waits for the start.
    pub follow: bool,
    /// How many of the last lines are wanted. `None` means all.
    pub tail: Option<u64>,
    /// The time of the first wanted line.
    pub since: Option<Timestamp>,
    /// Whether the lines of removed tasks are wanted too. The container of a task has those of the tasks that had it before.
    pub includes_removed_tasks: bool,
}

impl LogOptions {
    /// Returns the options for all that a log has now.
    pub fn everything() -> Self {
        Self { stdout: true, stderr: true, includes_removed_tasks: true, ..Self::default() }
    }

    /// Whether a line is from before the wanted time.
    pub fn is_too_old(&self, time: Timestamp) -> bool {
        let order = |time: Timestamp| (time.seconds, time.nanos);
        self.since.is_some_and(|since| order(time) < order(since))
    }

    /// Whether lines of a stream are wanted.
    pub fn includes(&self, stream: LogStream) -> bool {
        match stream {
            LogStream::Stdout => self.stdout,
            LogStream::Stderr => self.stderr,
            LogStream::Unknown => false,
        }
    }
}

/// A line of a task's output, or a part of a long one.
#[derive(Clone, Debug, PartialEq)]
pub struct LogLine {
    /// When the task wrote the line.
    pub time: Timestamp,
    /// The stream of the line.
    pub stream: LogStream,
    /// The content, with the line break if the line is complete.
    pub data: Bytes,
}

/// The output that the removal of a task is about to delete.
pub struct FinalOutput {
    /// An error ends them, and says why the rest cannot be read.
    pub lines: LocalBoxStream<'static, Result<LogLine, String>>,
    /// The time up to which lines may be gone already.
    pub lost_until: Option<Timestamp>,
}

/// What an archive has for a selector.
#[derive(Clone, Debug, PartialEq)]
pub enum KeptOutput {
    Line(Rc<LogOrigin>, LogLine),
    /// Some lines of a service up to this time may be gone.
    Gap {
        service_name: String,
        until: Timestamp,
    },
}

/// Keeps the output of removed tasks on the disk of a node, for a limited time and within a limited space.
pub trait LogArchive {
    /// Replaces what the archive has of a task, unless there are no lines. It notes a gap for all that it cannot keep.
    fn keep(&self, origin: LogOrigin, output: FinalOutput) -> LocalBoxFuture<'static, ()>;

    /// Streams the gaps in the wanted time, and then the lines of one task after the other.
    fn read(
        &self,
        selector: KeptLogSelector,
        options: LogOptions,
    ) -> LocalBoxStream<'static, KeptOutput>;

    /// An error says what is left.
    fn discard(&self, request: DiscardLogsRequest) -> LocalBoxFuture<'static, Result<(), String>>;
}
