//! The logs of all tasks that one subscription selects, as one stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    pin::pin,
    rc::Rc,
    time::Duration,
};

use futures_util::{
    StreamExt,
    stream::{LocalBoxStream, SelectAll},
};
use prost::Message;
use protocol::{
    id::TaskId,
    wire::{LogSelector, LogSubscriptionOptions, PublishLogsMessage},
};
use tokio::{sync::watch, time::sleep};

use super::{
    controllers::TaskControllers,
    logic::{is_selected, log_options, skipped_lines},
    task_log::{self, Archiving, LogItem, LogPosition, LogSource, SentLogs, WantedLines},
};
use crate::agent::traits::{KeptOutput, LogArchive, LogOptions};

/// Lines are sent together until they have this size.
const BATCH_BYTES: usize = 64 << 10;

/// How long a line waits for others. An engine delivers its lines one by one, so the next one is never ready at once.
const BATCH_TIME: Duration = Duration::from_millis(5);

/// How long the log of a removed task is still read, because `run --rm` removes a task right after its last lines.
const LAST_LINES_TIME: Duration = Duration::from_millis(500);

/// The logs that one subscription selects. They are read only when lines are requested.
pub(super) struct SelectedLogs {
    selector: LogSelector,
    options: LogSubscriptionOptions,
    tasks: watch::Receiver<BTreeMap<TaskId, LogSource>>,
    /// The tasks whose log was opened. It may have ended.
    opened: BTreeSet<TaskId>,
    sent: SentLogs,
    /// How far the logs were read at the end of the last batch.
    returned: BTreeMap<TaskId, LogPosition>,
    logs: SelectAll<LocalBoxStream<'static, LogItem>>,
    /// `None` unless the subscription wants the output of removed tasks.
    archive: Option<Rc<dyn LogArchive>>,
    /// That output, until it has ended. It is older, and so comes first.
    kept: Option<LocalBoxStream<'static, LogItem>>,
}

impl Drop for SelectedLogs {
    /// Takes back the lines of an incomplete batch, so that the next session sends them.
    fn drop(&mut self) {
        for (task, position) in self.sent.borrow().iter() {
            position.set(self.returned.get(task).copied().unwrap_or_default());
        }
    }
}

impl SelectedLogs {
    /// Opens the logs behind the lines that were `sent`.
    pub(super) fn open(
        selector: LogSelector,
        options: LogSubscriptionOptions,
        sources: &TaskControllers,
        sent: SentLogs,
    ) -> Self {
        let archive = sources.archive.clone().filter(|_| selector.kept.is_some());
        let mut selected = Self {
            selector,
            options,
            tasks: sources.sources.subscribe(),
            opened: BTreeSet::new(),
            returned: positions(&sent),
            sent,
            logs: SelectAll::new(),
            archive,
            kept: None,
        };

        selected.kept = selected.open_archive();
        selected.open_tasks(selected.wanted_of_each());

        // The client subscribes to the services that appear later by itself.
        selected.selector.kept = None;
        selected
    }

    fn wanted_of_each(&self) -> LogOptions {
        let includes_removed_tasks = self.archive.is_some();

        LogOptions { includes_removed_tasks, ..log_options(&self.options) }
    }

    /// Opens the output of removed tasks, if the subscription wants it.
    fn open_archive(&self) -> Option<LocalBoxStream<'static, LogItem>> {
        let kept = self.archive.as_ref()?.read(self.selector.kept.clone()?, self.wanted_of_each());

        // The archive can have a part of a task that is being removed.
        let mut own_logs = self.tasks.borrow().clone();
        own_logs.retain(|_, source| source.archiving.get() != Archiving::Done);
        let is_new = move |output: &KeptOutput| match output {
            KeptOutput::Line(origin, _) => !own_logs.contains_key(&origin.task_id.as_str().into()),
            KeptOutput::Gap { .. } => true,
        };
        Some(
            kept.filter(move |output| ready(is_new(output)))
                .map(task_log::of_archive)
                .fuse()
                .boxed_local(),
        )
    }

    /// Waits for the next lines and warnings. Returns `None` when all logs have ended. With `follow`
    /// that never happens, because other tasks may start.
    pub(super) async fn next(&mut self) -> Option<PublishLogsMessage> {
        if let Some(kept) = &mut self.kept {
            match kept.next().await {
                Some(first) => return Some(self.complete_batch(first).await),
                None => self.kept = None,
            }
        }

        let follows = self.options.follow;
        while follows || !self.logs.is_empty() {
            tokio::select! {
                biased;
                changed = self.tasks.changed(), if follows => {
                    changed.ok()?;
                    // All lines of a task that starts later are new.
                    self.open_tasks(LogOptions { tail: None, ..self.wanted_of_each() });
                }
                item = self.logs.next(), if !self.logs.is_empty() => {
                    if let Some(first) = item {
                        return Some(self.complete_batch(first).await);
                    }
                }
            }
        }
        None
    }

    /// Returns a line or a warning together with those that follow within a moment.
    async fn complete_batch(&mut self, first: LogItem) -> PublishLogsMessage {
        let mut deadline = pin!(sleep(BATCH_TIME));
        let mut batch = PublishLogsMessage::default();
        let mut bytes = 0;

        let mut next = Some(first);
        while let Some(item) = next {
            bytes += item.as_ref().map_or_else(String::len, Message::encoded_len);
            match item {
                Ok(line) => batch.messages.push(line),
                Err(warning) => batch.warnings.push(warning),
            }

            if bytes >= BATCH_BYTES {
                break;
            }
            next = tokio::select! {
                biased;
                item = self.next_of_batch() => item,
                () = &mut deadline => None,
            };
        }

        self.returned = positions(&self.sent);
        batch
    }

    async fn next_of_batch(&mut self) -> Option<LogItem> {
        match &mut self.kept {
            Some(kept) => kept.next().await,
            None => self.logs.next().await,
        }
    }

    /// Opens the logs of selected tasks that are new.
    fn open_tasks(&mut self, options: LogOptions) {
        let tasks = self.tasks.borrow_and_update();
        self.opened.retain(|task| tasks.contains_key(task));
        self.sent.borrow_mut().retain(|task, _| tasks.contains_key(task));
        let new = tasks.iter().filter(|(id, source)| {
            reads_own_log(&self.selector, source) && !self.opened.contains(*id)
        });
        let new: Vec<_> = new.map(|(id, source)| (id.clone(), source.clone())).collect();
        drop(tasks);
        let wanted = WantedLines { options, skipped: skipped_lines(&self.options) };
        for (id, source) in new {
            let mut tasks = self.tasks.clone();
            let task = id.clone();
            let removed = async move {
                tasks.wait_for(|tasks| !tasks.contains_key(&task)).await.ok();
                sleep(LAST_LINES_TIME).await;
            };
            let sent = self.sent.borrow_mut().entry(id.clone()).or_default().clone();
            let lines = task_log::read(source.clone(), wanted, sent.clone()).take_until(removed);
            let rest = task_log::rest_from_archive(self.archive.clone(), source, options, sent);
            self.logs.push(lines.chain(rest).boxed_local());
            self.opened.insert(id);
        }
    }
}

/// Whether a subscription wants the lines of a task, and does not get them from the archive.
fn reads_own_log(selector: &LogSelector, source: &LogSource) -> bool {
    let is_named = is_selected(selector, &source.origin);
    let wants_kept_log = selector.kept.as_ref().is_some_and(|kept| kept.selects(&source.origin));

    match source.archiving.get() {
        Archiving::Never => is_named,
        // A task whose service is gone stays on its node until it has stopped.
        Archiving::AtRemoval => is_named || wants_kept_log,
        Archiving::Done => is_named && !wants_kept_log,
    }
}

fn positions(sent: &SentLogs) -> BTreeMap<TaskId, LogPosition> {
    sent.borrow().iter().map(|(task, position)| (task.clone(), position.get())).collect()
}
