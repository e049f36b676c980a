//! The logs of all tasks that one subscription selects, as one stream.

use std::{
    collections::{BTreeMap, BTreeSet},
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
    wire::{LogContext, LogSelector, LogSubscriptionOptions, PublishLogsMessage, Task},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout_at},
};

use super::{
    logic::{is_selected, log_options, skipped_lines},
    task_log::{self, LogItem, LogPosition, LogSource, SentLogs, WantedLines},
};
use crate::agent::traits::{Controller, LogOptions};

/// Lines are sent together until they have this size.
const BATCH_BYTES: usize = 64 << 10;

/// How long a line waits for others. An engine delivers its lines one by one, so the next one is never ready at once.
const BATCH_TIME: Duration = Duration::from_millis(5);

/// How long the log of a removed task is still read, because `run --rm` removes a task right after its last lines.
const LAST_LINES_TIME: Duration = Duration::from_millis(500);

/// The controllers of the tasks of this node, for logs and exec. Clones share them.
#[derive(Clone, Default)]
pub(in crate::agent) struct TaskControllers(Rc<watch::Sender<BTreeMap<TaskId, LogSource>>>);

impl TaskControllers {
    /// Adds a task, or replaces its controller.
    pub(in crate::agent) fn insert(&self, task: &Task, controller: Rc<dyn Controller>) {
        let context = LogContext {
            service_id: task.service_id.clone(),
            node_id: task.node_id.clone(),
            task_id: task.id.clone(),
        };
        let source = LogSource { context, controller };
        self.0.send_modify(|tasks| drop(tasks.insert(task.id.as_str().into(), source)));
    }

    /// Returns the controller of a task.
    pub(in crate::agent) fn controller(&self, task: &TaskId) -> Option<Rc<dyn Controller>> {
        self.0.borrow().get(task).map(|source| source.controller.clone())
    }

    /// Removes a task. Its logs end.
    pub(in crate::agent) fn remove(&self, task: &TaskId) {
        self.0.send_modify(|tasks| drop(tasks.remove(task)));
    }
}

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
        let wanted = log_options(&options);
        let (tasks, opened, logs) = (sources.0.subscribe(), BTreeSet::new(), SelectAll::new());
        let returned = positions(&sent);
        let mut selected = Self { selector, options, tasks, opened, sent, returned, logs };
        selected.open_tasks(wanted);
        selected
    }

    /// Waits for the next lines and warnings. Returns `None` when all logs have ended. With `follow`
    /// that never happens, because other tasks may start.
    pub(super) async fn next(&mut self) -> Option<PublishLogsMessage> {
        let follows = self.options.follow;
        while follows || !self.logs.is_empty() {
            tokio::select! {
                biased;
                changed = self.tasks.changed(), if follows => {
                    changed.ok()?;
                    // All lines of a task that starts later are new.
                    self.open_tasks(LogOptions { tail: None, ..log_options(&self.options) });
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
        let deadline = Instant::now() + BATCH_TIME;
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
            next = timeout_at(deadline, self.logs.next()).await.ok().flatten();
        }

        self.returned = positions(&self.sent);
        batch
    }

    /// Opens the logs of selected tasks that are new.
    fn open_tasks(&mut self, options: LogOptions) {
        let tasks = self.tasks.borrow_and_update();
        self.opened.retain(|task| tasks.contains_key(task));
        self.sent.borrow_mut().retain(|task, _| tasks.contains_key(task));
        let new = tasks.iter().filter(|(id, source)| {
            is_selected(&self.selector, &source.context) && !self.opened.contains(*id)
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
            let lines = task_log::read(source, wanted, sent);
            self.logs.push(lines.take_until(removed).boxed_local());
            self.opened.insert(id);
        }
    }
}

fn positions(sent: &SentLogs) -> BTreeMap<TaskId, LogPosition> {
    sent.borrow().iter().map(|(task, position)| (task.clone(), position.get())).collect()
}
