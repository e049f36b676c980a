//! The lines that the tasks of a service have written.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use protocol::{
    swarm::ListTaskSummariesRequest,
    wire::{LogSelector, LogSubscriptionOptions},
};
use swarm_client::{Client, Error, human::shortened, logs::LogReader};
use tokio::{sync::watch, time::sleep};

use super::{
    REFRESH_INTERVAL, in_time,
    lines::{TaskLine, TaskLines},
    shared::Publisher,
};

const LINES_MAX: usize = 150;
const LINE_CHARS_MAX: usize = 500;

/// How many of the last lines of each task a search reads.
const SEARCHED_LINES_MAX: usize = 10_000;

/// The most tasks, ended ones included, of a service that is followed as a whole.
const SERVICE_TASKS_MAX: u64 = 250;

/// Of a larger service, only this many tasks are followed.
const TASKS_MAX: u32 = 50;

/// How often the followed tasks are selected again.
const SELECTION_INTERVAL: Duration = Duration::from_secs(15);

/// Selects lines from the logs of a service.
#[derive(Clone, Debug)]
pub(crate) struct LogFilter {
    pub(crate) service_id: String,
    /// The only task to read, or `None` for all tasks of the service.
    pub(crate) task_id: Option<String>,
    /// The words that each line must contain.
    pub(crate) search: String,
}

impl LogFilter {
    /// Selects all tasks that the filter asks for, however many they are.
    fn full_selector(&self) -> LogSelector {
        match &self.task_id {
            Some(id) => LogSelector { task_ids: vec![id.clone()], ..Default::default() },
            None => {
                LogSelector { service_ids: vec![self.service_id.clone()], ..Default::default() }
            }
        }
    }

    /// Opens all matching lines that the nodes have kept. Fails for a service that is too large to
    /// be read as a whole.
    pub(crate) async fn all_lines(&self, client: Client) -> Result<TaskLines, Error> {
        let selector = in_time(bounded_selector(client.clone(), self)).await?;
        let leaves_tasks_out = selector != self.full_selector();
        if leaves_tasks_out {
            return Err(Error::usage(format!(
                "The service has more than {SERVICE_TASKS_MAX} tasks. \
                 Select one, or use swarmctl service logs."
            )));
        }

        let reader = LogReader::new(selector, LogSubscriptionOptions::default());
        Ok(TaskLines::new(client, reader, &self.search))
    }

    /// Returns the options with which a page follows the logs. A search begins further back,
    /// because few lines may match.
    fn follow_options(&self) -> LogSubscriptionOptions {
        let old_lines = if self.search.is_empty() { LINES_MAX } else { SEARCHED_LINES_MAX };
        // In the API, -1 asks for no old line, -2 for one, and so on.
        let tail = -1 - old_lines as i64;
        LogSubscriptionOptions { follow: true, tail, ..Default::default() }
    }
}

/// The last lines, which a page shows.
#[derive(Clone, Default)]
pub(crate) struct LogTail {
    /// In the order of their times.
    pub(crate) lines: VecDeque<TaskLine>,
    /// Which lines are missing.
    pub(crate) warning: Option<String>,
}

impl LogTail {
    /// Inserts a line by its time, because nodes send independently, and keeps only the newest
    /// lines.
    fn add(&mut self, mut line: TaskLine) {
        line.text = shortened(&line.text, LINE_CHARS_MAX);

        let time = |line: &TaskLine| line.time.map(|time| (time.seconds, time.nanos));
        let position = self.lines.partition_point(|other| time(other) <= time(&line));
        self.lines.insert(position, line);

        self.lines.drain(..self.lines.len().saturating_sub(LINES_MAX));
    }
}

/// Keeps publishing the last log lines that match a filter. Reading starts over when the dashboard switches to
/// another manager, when other tasks are selected, and after an error, which the page shows as a warning.
pub(super) async fn follow(
    mut clients: watch::Receiver<Client>,
    filter: LogFilter,
    publisher: Publisher<LogTail>,
) {
    loop {
        let client = clients.borrow_and_update().clone();
        let outcome = tokio::select! {
            biased;
            _ = clients.changed() => Ok(()),
            outcome = read(client, &filter, &publisher) => outcome,
        };

        if let Err(error) = outcome {
            publisher.send_modify(|tail| {
                Arc::make_mut(tail.get_or_insert_default()).warning = Some(error.to_string())
            });
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

/// Selects the tasks whose logs are read. Normally these are all tasks that the filter asks for. A service with
/// more than `SERVICE_TASKS_MAX` tasks is limited to its first `TASKS_MAX`, which bounds the load that a page
/// causes.
async fn bounded_selector(mut client: Client, filter: &LogFilter) -> Result<LogSelector, Error> {
    if filter.task_id.is_some() {
        return Ok(filter.full_selector());
    }

    let request = ListTaskSummariesRequest {
        service_id: filter.service_id.clone(),
        limit: TASKS_MAX,
        with_history: true,
        ..Default::default()
    };
    let listed = client.summaries.list_task_summaries(request).await?.into_inner();
    if listed.total <= SERVICE_TASKS_MAX {
        return Ok(filter.full_selector());
    }

    let task_ids = listed.tasks.into_iter().map(|task| task.id).collect();
    Ok(LogSelector { task_ids, ..Default::default() })
}

/// Publishes the lines of the selected tasks, until their logs end or other tasks have to be
/// followed.
async fn read(
    client: Client,
    filter: &LogFilter,
    publisher: &Publisher<LogTail>,
) -> Result<(), Error> {
    let selector = bounded_selector(client.clone(), filter).await?;

    tokio::select! {
        biased;
        outcome = until_selection_changes(&client, filter, &selector) => outcome,
        outcome = publish_lines(&client, filter, &selector, publisher) => outcome,
    }
}

/// Returns once the filter selects other tasks than `current`, as after an update of a large
/// service.
async fn until_selection_changes(
    client: &Client,
    filter: &LogFilter,
    current: &LogSelector,
) -> Result<(), Error> {
    loop {
        sleep(SELECTION_INTERVAL).await;
        if bounded_selector(client.clone(), filter).await? != *current {
            return Ok(());
        }
    }
}

/// Follows the logs of the selected tasks, and publishes the last lines for open pages after each batch. For a
/// large service, `selector` has fewer tasks than the filter asks for, and a warning says so.
async fn publish_lines(
    client: &Client,
    filter: &LogFilter,
    selector: &LogSelector,
    publisher: &Publisher<LogTail>,
) -> Result<(), Error> {
    let mut tail = LogTail::default();
    if *selector != filter.full_selector() {
        tail.warning = Some(format!("Only the first {TASKS_MAX} tasks are shown."));
    }

    let reader = LogReader::new(selector.clone(), filter.follow_options());
    let mut source = TaskLines::new(client.clone(), reader, &filter.search);
    while let Some(lines) = source.next().await? {
        for line in lines {
            tail.add(line);
        }
        if let Some(newest) = source.reader.take_warnings().pop() {
            tail.warning = Some(newest);
        }
        publisher.send_replace(Some(Arc::new(tail.clone())));
    }
    Ok(())
}
