//! `--timeout` and `kill`: tells nodes how to stop containers while one command runs. The leader does so for the
//! commands that it stores, and the client for `up`.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures_util::{
    StreamExt,
    future::{Either, select},
    stream,
};
use protocol::{
    finding::{Finding, FindingCode},
    swarm::StopManner,
    wire::Task,
};
use tokio::time::sleep;

use crate::object::task::{has_started, is_wanted};

/// How many nodes are asked at once. All clients share the sessions of a cluster.
const CONCURRENT_REQUESTS_MAX: usize = 8;

/// How often a request is repeated, because it expires, and a daemon that restarts forgets it.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);

/// How many failed requests are reported. The leader stores the findings with the command.
const FINDINGS_MAX: usize = 20;

/// A command has lost the cluster, or its right to go on. The command itself has not failed.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Interruption(pub String);

/// The tasks of some services.
#[derive(Debug, Default)]
pub struct TaskListing {
    pub tasks: Vec<Task>,
    /// The IDs of those nodes of the tasks that are down or removed.
    pub lost_nodes: BTreeSet<String>,
}

/// The calls of a [`MannerLease`]. Each of them may be repeated.
#[expect(async_fn_in_trait, reason = "a command runs on one thread")]
pub trait TaskAccess {
    /// Lists the tasks of some services, which may have been removed.
    async fn tasks(&self, service_ids: &[String]) -> Result<TaskListing, Interruption>;

    /// Tells the node of a task how to stop its container, if that happens within a minute.
    async fn request_manner(&self, task: &Task, manner: StopManner) -> Result<(), String>;
}

/// A manner of stopping that nodes apply to some tasks, for as long as it is renewed.
pub struct MannerLease {
    service_ids: Vec<String>,
    manner: StopManner,
    tasks: Vec<Task>,
    findings: Vec<Finding>,
}

impl MannerLease {
    /// Requests a manner for the started tasks of some services. The default manner needs no request.
    pub async fn begin(
        cluster: &impl TaskAccess,
        service_ids: Vec<String>,
        manner: StopManner,
    ) -> Result<Self, Interruption> {
        let mut tasks = Vec::new();
        if manner != StopManner::default() && !service_ids.is_empty() {
            tasks = cluster.tasks(&service_ids).await?.tasks;
            tasks.retain(has_started);
        }

        let findings = request(cluster, &tasks, manner).await;
        Ok(Self { service_ids, manner, tasks, findings })
    }

    /// Names the tasks whose nodes have not accepted the manner.
    pub fn findings(&self) -> &[Finding] {
        &self.findings
    }

    /// Renews the manner until `work` has ended. The tasks that still run then get their own manner again.
    pub async fn during<T>(self, cluster: &impl TaskAccess, work: impl Future<Output = T>) -> T {
        if self.tasks.is_empty() {
            return work.await;
        }

        let outcome = match select(pin!(work), pin!(self.keep_renewing(cluster))).await {
            Either::Left((outcome, _)) | Either::Right((outcome, _)) => outcome,
        };

        // If this fails, the request expires by itself.
        let mut remaining = cluster.tasks(&self.service_ids).await.unwrap_or_default().tasks;
        let was_asked = |task: &Task| self.tasks.iter().any(|asked| asked.id == task.id);
        remaining.retain(|task| has_started(task) && is_wanted(task) && was_asked(task));
        request(cluster, &remaining, StopManner::default()).await;

        outcome
    }

    /// Never returns.
    async fn keep_renewing<T>(&self, cluster: &impl TaskAccess) -> T {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            request(cluster, &self.tasks, self.manner).await;
        }
    }
}

/// Requests a manner for each task. Returns a finding for each failure.
async fn request(cluster: &impl TaskAccess, tasks: &[Task], manner: StopManner) -> Vec<Finding> {
    let ask = async |task: &Task| {
        let fault = cluster.request_manner(task, manner).await.err()?;
        let message = format!("task {} keeps its own grace period: {fault}", task.id);
        Some(FindingCode::IneffectiveFlag.general(message))
    };

    let answers = stream::iter(tasks).map(ask).buffered(CONCURRENT_REQUESTS_MAX);
    let answers: Vec<Option<Finding>> = answers.collect().await;
    answers.into_iter().flatten().take(FINDINGS_MAX).collect()
}
