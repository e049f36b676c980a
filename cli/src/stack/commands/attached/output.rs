//! Prints the output of tasks, including those that appear later.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{FutureExt, StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use protocol::{finding::FindingCode, wire::Task};
use swarm_client::{Client, Error};
use tokio::time::timeout;

use crate::{
    logs::{self, EarlierLines},
    text,
};

/// How long the last lines may take once the containers have ended. A node may not answer.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(10);

/// The readers of the tasks that are shown.
pub(super) struct AttachedOutput {
    /// The tasks from before the deployment, whose earlier lines are not shown.
    earlier_task_ids: BTreeSet<String>,
    shown_task_ids: BTreeSet<String>,
    readers: FuturesUnordered<LocalBoxFuture<'static, Result<(), Error>>>,
}

impl AttachedOutput {
    pub(super) fn new(earlier: &[Task]) -> Self {
        Self {
            earlier_task_ids: earlier.iter().map(|task| task.id.clone()).collect(),
            shown_task_ids: BTreeSet::new(),
            readers: FuturesUnordered::new(),
        }
    }

    /// Begins to read those of some tasks that are not shown yet.
    pub(super) fn show(&mut self, client: &Client, tasks: &[&Task]) {
        let mut earlier_ids = Vec::new();
        let mut new_ids = Vec::new();
        for task in tasks.iter().filter(|task| self.shown_task_ids.insert(task.id.clone())) {
            let is_earlier = self.earlier_task_ids.contains(&task.id);
            let ids = if is_earlier { &mut earlier_ids } else { &mut new_ids };
            ids.push(task.id.clone());
        }

        for (ids, lines) in [(earlier_ids, EarlierLines::Hidden), (new_ids, EarlierLines::Shown)] {
            if !ids.is_empty() {
                self.readers.push(logs::attach(client.clone(), ids, lines).boxed_local());
            }
        }
    }

    /// Prints lines until some other work is done, and returns its result.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = Box::pin(work);

        tokio::select! {
            biased;
            result = &mut work => result,
            () = self.print_all() => work.await,
        }
    }

    /// Prints the last lines of tasks that have ended.
    pub(super) async fn finish(mut self) {
        timeout(LAST_LINES_TIMEOUT, self.print_all()).await.ok();
    }

    /// Lost output is only a warning, because the services must still be stopped.
    async fn print_all(&mut self) {
        while let Some(outcome) = self.readers.next().await {
            if let Err(error) = outcome {
                let message = format!("the output is incomplete: {error}");
                text::findings::print(&[FindingCode::OutputIncomplete.general(message)]);
            }
        }
    }
}
