//! The logs of all tasks that one subscription selects, as one stream.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use futures_util::{
    FutureExt, StreamExt,
    stream::{LocalBoxStream, SelectAll},
};
use prost::Message;
use protocol::{
    id::TaskId,
    wire::{LogContext, LogSelector, LogSubscriptionOptions, PublishLogsMessage, Task},
};
use tokio::sync::watch;

use super::{
    logic::{is_selected, log_options, skipped_lines},
    task_log::{self, LogItem, LogSource, SentLogs, WantedLines},
};
use crate::agent::traits::{Controller, LogOptions};

/// Lines are sent together until they have this size.
const BATCH_BYTES: usize = 64 << 10;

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
    logs: SelectAll<LocalBoxStream<'static, LogItem>>,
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
        let mut selected = Self { selector, options, tasks, opened, sent, logs };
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
                lines = next_lines(&mut self.logs), if !self.logs.is_empty() => {
                    if !lines.messages.is_empty() || !lines.warnings.is_empty() {
                        return Some(lines);
                    }
                }
            }
        }
        None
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
            let removed =
                async move { tasks.wait_for(|tasks| !tasks.contains_key(&task)).await.is_ok() };
            let sent = self.sent.borrow_mut().entry(id.clone()).or_default().clone();
            let lines = task_log::read(source, wanted, sent);
            self.logs.push(lines.take_until(removed).boxed_local());
            self.opened.insert(id);
        }
    }
}

/// Waits for a line or a warning, and returns it with those that can be read without waiting.
async fn next_lines(logs: &mut SelectAll<LocalBoxStream<'static, LogItem>>) -> PublishLogsMessage {
    let (mut lines, mut bytes) = (PublishLogsMessage::default(), 0);
    let mut next = logs.next().await;
    while let Some(item) = next {
        bytes += item.as_ref().map_or_else(String::len, Message::encoded_len);
        match item {
            Ok(line) => lines.messages.push(line),
            Err(warning) => lines.warnings.push(warning),
        }
        if bytes >= BATCH_BYTES {
            break;
        }
        next = logs.next().now_or_never().flatten();
    }
    lines
}
