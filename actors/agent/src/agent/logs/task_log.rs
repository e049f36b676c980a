//! The log of one task, without the lines that were already sent.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    mem,
    rc::Rc,
    time::Duration,
};

use futures_util::{
    StreamExt,
    stream::{self, LocalBoxStream},
};
use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    wire::{LogContext, LogMessage},
};
use tokio::time::sleep;

use crate::agent::traits::{Controller, ExecutorError, LogLine, LogOptions};

/// The delay before a log is opened again that was interrupted.
const REOPEN_DELAY: Duration = Duration::from_secs(1);

/// How far the logs of one subscription were sent, by task. Clones share it.
pub(super) type SentLogs = Rc<RefCell<BTreeMap<TaskId, SentLog>>>;

/// How far the log of one task was sent. Clones share it.
pub(super) type SentLog = Rc<Cell<LogPosition>>;

/// A position in the log of a task: behind a line.
#[derive(Clone, Copy, Default)]
pub(super) struct LogPosition {
    /// The time of the line.
    time: Timestamp,
    /// The number of lines with this time: all that a task writes at once have the same. It is 0 at
    /// the beginning of the log.
    count: usize,
}

impl LogPosition {
    /// Returns the position behind the next line.
    fn after(self, time: Timestamp) -> Self {
        let count = if time == self.time { self.count } else { 0 };
        Self { time, count: count + 1 }
    }
}

/// A task whose log can be read.
#[derive(Clone)]
pub(super) struct LogSource {
    pub(super) context: LogContext,
    pub(super) controller: Rc<dyn Controller>,
}

/// Which lines of a task a subscription wants.
#[derive(Clone, Copy)]
pub(super) struct WantedLines {
    pub(super) options: LogOptions,
    /// How many of the first lines are left out.
    pub(super) skipped: usize,
}

/// A line, or a warning for the client that says why lines are missing.
pub(super) type LogItem = Result<LogMessage, String>;

/// Reads the log of one task.
struct TaskLog {
    source: LogSource,
    wanted: WantedLines,
    sent: SentLog,
    lines: LocalBoxStream<'static, Result<LogLine, ExecutorError>>,
    /// How many of the next lines are left out.
    skipped: usize,
    /// Whether there was a warning about an interruption since the last line.
    has_warned: bool,
}

/// Streams the wanted lines of a task behind those that were sent. A followed log continues there
/// after an interruption, too.
pub(super) fn read(
    source: LogSource,
    wanted: WantedLines,
    sent: SentLog,
) -> LocalBoxStream<'static, LogItem> {
    let lines = stream::empty().boxed_local();
    let mut log = TaskLog { source, wanted, sent, lines, skipped: 0, has_warned: false };
    log.open();
    stream::unfold(log, |mut log| async move { Some((log.next().await?, log)) }).boxed_local()
}

impl TaskLog {
    fn open(&mut self) {
        let WantedLines { mut options, mut skipped } = self.wanted;
        let LogPosition { time, count } = self.sent.get();
        if count > 0 {
            (options.tail, options.since, skipped) = (None, Some(time), count);
        }
        (self.lines, self.skipped) = (self.source.controller.logs(options), skipped);
    }

    async fn next(&mut self) -> Option<LogItem> {
        loop {
            let task_id = &self.source.context.task_id;
            let sent = self.sent.get();
            match self.lines.next().await? {
                // The lines that were sent may have been deleted since.
                Ok(line) if self.skipped > 0 && (sent.count == 0 || line.time == sent.time) => {
                    self.skipped -= 1;
                }
                Ok(line) => {
                    (self.skipped, self.has_warned) = (0, false);
                    self.sent.set(sent.after(line.time));
                    return Some(Ok(message(&self.source.context, line)));
                }
                Err(ExecutorError::InProgress(_)) => self.open(),
                Err(ExecutorError::Temporary(error)) if self.wanted.options.follow => {
                    tracing::debug!(task_id, error, "task log interrupted, retrying");
                    let warning = format!("log of task {task_id} interrupted, retrying: {error}");
                    sleep(REOPEN_DELAY).await;
                    self.open();
                    if !mem::replace(&mut self.has_warned, true) {
                        return Some(Err(warning));
                    }
                }
                Err(error) => {
                    tracing::warn!(task_id, %error, "task log cannot be read");
                    self.lines = stream::empty().boxed_local();
                    return Some(Err(format!("log of task {task_id} cannot be read: {error}")));
                }
            }
        }
    }
}

fn message(context: &LogContext, LogLine { time, stream, data }: LogLine) -> LogMessage {
    LogMessage {
        context: Some(context.clone()),
        timestamp: Some(time),
        stream: stream.into(),
        data,
        attrs: Vec::new(),
    }
}
