//! The log of one task, without the lines that were already sent.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::ready,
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
    swarm::{KeptLogSelector, LogOrigin},
    wire::{LogContext, LogMessage},
};
use tokio::time::sleep;

use crate::agent::traits::{
    Controller, ExecutorError, KeptOutput, LogArchive, LogLine, LogOptions,
};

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
    pub(super) origin: Rc<LogOrigin>,
    pub(super) controller: Rc<dyn Controller>,
    pub(super) archiving: Rc<Cell<Archiving>>,
}

/// Whether the archive has the output of a task.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Archiving {
    /// The output of an attached run is for its client alone, and may be a dump.
    Never,
    AtRemoval,
    /// The log itself is about to be deleted.
    Done,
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
    let warning = stream::once(warn_of_loss(source.clone(), wanted.options)).filter_map(ready);

    let lines = stream::empty().boxed_local();
    let mut log = TaskLog { source, wanted, sent, lines, skipped: 0, has_warned: false };
    log.open();
    let lines = stream::unfold(log, |mut log| async move { Some((log.next().await?, log)) });
    warning.chain(lines).boxed_local()
}

/// Returns a warning if a client wants all lines of some time, and the log may have lost some of them.
async fn warn_of_loss(source: LogSource, options: LogOptions) -> Option<LogItem> {
    if !options.includes_removed_tasks {
        return None;
    }

    let until = source.controller.log_loss().await.filter(|until| !options.is_too_old(*until))?;
    let is_archived = source.archiving.get() == Archiving::Done;
    (!is_archived).then(|| Err(describe_gap(&source.origin.service_name, until)))
}

/// Streams the lines after `sent`, if the task has been removed by the time that its own log ends.
pub(super) fn rest_from_archive(
    archive: Option<Rc<dyn LogArchive>>,
    source: LogSource,
    mut options: LogOptions,
    sent: SentLog,
) -> LocalBoxStream<'static, LogItem> {
    let opening = async move {
        let archive = archive.filter(|_| source.archiving.get() == Archiving::Done)?;
        let LogOrigin { project, service_name, slot, task_id, .. } =
            LogOrigin::clone(&source.origin);
        let LogPosition { time, count } = sent.get();
        if count > 0 {
            options = LogOptions { tail: None, since: Some(time), ..options };
        }

        let selector =
            KeptLogSelector { project, service_names: vec![service_name], slot: Some(slot) };
        let is_own = move |output: &KeptOutput| {
            ready(matches!(output, KeptOutput::Line(origin, _) if origin.task_id == task_id))
        };
        Some(archive.read(selector, options).filter(is_own).skip(count).map(of_archive))
    };

    stream::once(opening).filter_map(ready).flatten().boxed_local()
}

fn describe_gap(service_name: &str, until: Timestamp) -> String {
    format!("lines of {service_name} up to {} may be gone", Timestamp { nanos: 0, ..until })
}

pub(super) fn of_archive(output: KeptOutput) -> LogItem {
    match output {
        KeptOutput::Line(origin, line) => {
            let context =
                LogContext { removed_task_name: origin.task_name(), ..context_of(&origin) };
            Ok(message(context, line))
        }
        KeptOutput::Gap { service_name, until } => Err(describe_gap(&service_name, until)),
    }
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
            let task_id = &self.source.origin.task_id;
            let sent = self.sent.get();
            match self.lines.next().await? {
                // The lines that were sent may have been deleted since.
                Ok(line) if self.skipped > 0 && (sent.count == 0 || line.time == sent.time) => {
                    self.skipped -= 1;
                }
                Ok(line) => {
                    (self.skipped, self.has_warned) = (0, false);
                    self.sent.set(sent.after(line.time));
                    return Some(Ok(message(context_of(&self.source.origin), line)));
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

fn context_of(origin: &LogOrigin) -> LogContext {
    LogContext {
        service_id: origin.service_id.clone(),
        node_id: origin.node_id.clone(),
        task_id: origin.task_id.clone(),
        removed_task_name: String::new(),
    }
}

fn message(context: LogContext, LogLine { time, stream, data }: LogLine) -> LogMessage {
    LogMessage {
        context: Some(context),
        timestamp: Some(time),
        stream: stream.into(),
        data,
        attrs: Vec::new(),
    }
}
