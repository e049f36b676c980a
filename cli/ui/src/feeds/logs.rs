//! The last lines that the tasks of a service have written.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use protocol::{
    swarm::ListTaskSummariesRequest,
    wire::{LogMessage, LogSelector, LogSubscriptionOptions},
};
use swarm_client::{Client, Error, logs::LogReader};
use tokio::{sync::watch, time::sleep};

use super::{Publisher, REFRESH_INTERVAL};

const LINES_MAX: usize = 150;
const LINE_BYTES_MAX: usize = 500;

/// The most tasks, ended ones included, of a service that is followed as a whole.
const SERVICE_TASKS_MAX: u64 = 250;

/// Of a larger service, only this many tasks are followed.
const TASKS_MAX: u32 = 50;

/// How often the followed tasks are selected again.
const SELECTION_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Clone, Default)]
pub(crate) struct LogTail {
    /// In the order of their times.
    pub(crate) lines: VecDeque<LogMessage>,
    /// Which lines are missing.
    pub(crate) warning: Option<String>,
}

impl LogTail {
    fn add(&mut self, mut line: LogMessage) {
        let kept = &line.data[..line.data.len().min(LINE_BYTES_MAX)];
        let mark = if kept.len() < line.data.len() { "..." } else { "" };
        line.data = [kept, mark.as_bytes()].concat().into();
        let time = |line: &LogMessage| line.timestamp.map(|it| (it.seconds, it.nanos));
        self.lines.insert(self.lines.partition_point(|other| time(other) <= time(&line)), line);
        self.lines.drain(..self.lines.len().saturating_sub(LINES_MAX));
    }
}

pub(super) async fn follow(
    mut clients: watch::Receiver<Client>,
    service_id: String,
    publisher: Publisher<LogTail>,
) {
    loop {
        let client = clients.borrow_and_update().clone();
        let outcome = tokio::select! {
            biased;
            _ = clients.changed() => Ok(()),
            outcome = Box::pin(read(client, &service_id, &publisher)) => outcome,
        };
        if let Err(error) = outcome {
            publisher.send_modify(|tail| {
                Arc::make_mut(tail.get_or_insert_default()).warning = Some(error.to_string())
            });
        }
        sleep(REFRESH_INTERVAL).await;
    }
}

async fn select(mut client: Client, service_id: &str) -> Result<LogSelector, Error> {
    let request = ListTaskSummariesRequest {
        service_id: service_id.to_owned(),
        limit: TASKS_MAX,
        with_history: true,
        ..Default::default()
    };
    let listed = client.summaries.list_task_summaries(request).await?.into_inner();
    Ok(match listed.total > SERVICE_TASKS_MAX {
        true => LogSelector {
            task_ids: listed.tasks.into_iter().map(|task| task.id).collect(),
            ..Default::default()
        },
        false => LogSelector { service_ids: vec![service_id.to_owned()], ..Default::default() },
    })
}

/// Returns when other tasks have to be followed.
async fn read(
    client: Client,
    service_id: &str,
    publisher: &Publisher<LogTail>,
) -> Result<(), Error> {
    let selector = select(client.clone(), service_id).await?;
    let reselected = async {
        loop {
            sleep(SELECTION_INTERVAL).await;
            if select(client.clone(), service_id).await? != selector {
                return Ok(());
            }
        }
    };
    let copied = async {
        let warning = selector
            .service_ids
            .is_empty()
            .then(|| format!("Only the first {TASKS_MAX} tasks are shown."));
        let (mut tail, mut client) = (LogTail { lines: VecDeque::new(), warning }, client.clone());
        let options = LogSubscriptionOptions {
            follow: true,
            tail: -1 - LINES_MAX as i64,
            ..Default::default()
        };
        let mut reader = LogReader::new(selector.clone(), options);
        while let Some(lines) = reader.next(&mut client).await? {
            lines.into_iter().for_each(|line| tail.add(line));
            tail.warning = reader.take_warnings().pop().or(tail.warning);
            publisher.send_replace(Some(Arc::new(tail.clone())));
        }
        Ok(())
    };
    tokio::select! {
        biased;
        outcome = reselected => outcome,
        outcome = copied => outcome,
    }
}
