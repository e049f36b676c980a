//! `--timeout` and `kill`: tells nodes how to stop containers while one command runs.

use std::time::Duration;

use clap::Args;
use futures_util::{StreamExt, future::LocalBoxFuture, stream};
use protocol::{
    finding::FindingCode,
    swarm::{StopManner, exec_start::Operation},
    wire::{Service, Task},
};
use swarm_client::{Client, Error, object::task::is_wanted};
use tokio::time::sleep;

use super::containers::{check_nodes, operate, started_tasks};
use crate::text;

/// How many nodes are asked at once. All clients share the sessions of a cluster.
const CONCURRENT_SESSIONS_MAX: usize = 8;

/// How often a request is repeated, because it expires, and a daemon that restarts forgets it.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Args, Clone, Copy, Default)]
pub(crate) struct StopTimeout {
    /// Seconds after which a container that does not stop is killed [default: its stop_grace_period]
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
}

impl StopTimeout {
    pub(super) fn manner(self) -> StopManner {
        StopManner { grace_seconds: self.timeout, is_kill: false }
    }

    pub(super) fn is_set(self) -> bool {
        self.timeout.is_some()
    }
}

/// Runs `work` while the containers of some services stop in a manner. Those that still run then get their own again.
pub(super) async fn with_manner(
    mut client: Client,
    services: &[Service],
    manner: StopManner,
    work: LocalBoxFuture<'_, Result<(), Error>>,
) -> Result<(), Error> {
    if manner == StopManner::default() {
        return work.await;
    }

    let tasks = started_tasks(&mut client, services).await?;
    check_nodes(&mut client, &tasks).await?;
    for (task, error) in request(&client, &tasks, manner).await {
        let message = format!("task {} keeps its own grace period: {error}", task.id);
        text::findings::print(&[FindingCode::IneffectiveFlag.general(message)]);
    }

    let renewal = async {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            request(&client, &tasks, manner).await;
        }
    };
    let outcome = tokio::select! {
        biased;
        outcome = work => outcome,
        never = renewal => never,
    };

    // If this fails, the request expires.
    let mut remaining = started_tasks(&mut client, services).await.unwrap_or_default();
    remaining.retain(|task| is_wanted(task) && tasks.iter().any(|asked| asked.id == task.id));
    request(&client, &remaining, StopManner::default()).await;
    outcome
}

/// Returns the failures.
async fn request<'t>(
    client: &Client,
    tasks: &'t [Task],
    manner: StopManner,
) -> Vec<(&'t Task, Error)> {
    let ask = async |task| {
        Some((task, operate(client, task, Operation::StopManner(manner)).await.err()?))
    };

    let failures: Vec<_> =
        stream::iter(tasks).map(ask).buffered(CONCURRENT_SESSIONS_MAX).collect().await;
    failures.into_iter().flatten().collect()
}
