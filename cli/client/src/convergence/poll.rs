//! Polls a manager for the state of one service, watches it for changes, and classifies errors.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error as _,
    future::ready,
    pin::Pin,
    time::Duration,
};

use futures_util::TryFutureExt;
use protocol::{
    swarm::{ObserveServiceRequest, conditions_client::ConditionsClient},
    wire::{
        GetServiceRequest, Service, Task, TaskState, Version, list_tasks_request,
        node_spec::Availability, select_by::By,
    },
};
use rollout::convergence::ServiceSnapshot;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::{
    connect::{ANSWER_BYTES_MAX, Client},
    error::Error,
    object::{
        mode::{is_global, is_job},
        node::is_down,
        task::{is_wanted, states},
    },
};

/// The timeout of one poll, longer than the largest responses take. Without it, a poll of a suspended daemon
/// would not end, because its connections stay open.
pub const POLL_TIMEOUT: Duration = Duration::from_secs(10);

/// Resolves once the watched objects may have changed since a poll.
pub type ChangeSignal = Pin<Box<dyn Future<Output = ()>>>;

/// Polls one service.
#[derive(Debug)]
pub(super) struct ServicePoller {
    id: String,
    /// Whether a poll also returns a signal of later changes. Otherwise the signal is ready at once.
    is_watching: bool,
    /// The spec version of the last poll.
    version: Option<u64>,
    has_looked: bool,
    /// The connection is lost, and the next poll opens a new one.
    is_cut: bool,
}

impl ServicePoller {
    pub(super) fn new(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            is_watching: true,
            version: None,
            has_looked: false,
            is_cut: false,
        }
    }

    /// A poller that opens no watch, for a caller that polls many services in turn.
    pub(super) fn without_watch(id: &str) -> Self {
        Self { is_watching: false, ..Self::new(id) }
    }

    /// Polls once. The inner error may be temporary, the outer one is permanent.
    pub(super) async fn next(
        &mut self,
        client: &mut Client,
    ) -> Result<Result<(ServiceSnapshot, ChangeSignal), String>, Error> {
        match within(POLL_TIMEOUT, self.poll(client)).await {
            Ok(polled) => Ok(Ok(polled)),
            Err(error) => {
                let Unreachable { why, is_cut } = unreachable(error)?;
                self.is_cut |= is_cut;
                Ok(Err(why))
            }
        }
    }

    async fn poll(
        &mut self,
        client: &mut Client,
    ) -> Result<(ServiceSnapshot, ChangeSignal), Error> {
        if self.is_cut {
            client.reopen().await?;
            self.is_cut = false;
        }
        // The watch begins before the requests, so it reports every change that their responses do not show.
        let changed = match self.is_watching {
            true => watch_service(client, &self.id).await,
            false => Box::pin(ready(())),
        };

        let request = ObserveServiceRequest { service_id: self.id.clone() };
        let mut leader = ConditionsClient::new(client.channel.clone())
            .max_decoding_message_size(ANSWER_BYTES_MAX);
        let seen = match leader.observe_service(request).await {
            Err(status) if status.code() == Code::Unimplemented => self.assemble(client).await?,
            observed => observed?.into_inner().into(),
        };
        Ok((seen, changed))
    }

    /// Puts the snapshot together from listings, for Docker.
    async fn assemble(&mut self, client: &mut Client) -> Result<ServiceSnapshot, Error> {
        let id = self.id.clone();
        let request = GetServiceRequest { service_id: id.clone(), insert_defaults: false };
        let service = client.control.get_service(request).await?.into_inner().service;
        let service = service.unwrap_or_default();
        let desired = client.service_status(&id).await?.desired_tasks;
        let of_service =
            list_tasks_request::Filters { service_ids: vec![id], ..Default::default() };
        let with =
            |desired_states| list_tasks_request::Filters { desired_states, ..of_service.clone() };
        let should_run = |state| state <= TaskState::Complete;
        let wanted = client.tasks(with(states(should_run))).await?;
        let others = client.tasks(with(states(|state| !should_run(state)))).await?;
        let version = service.spec_version.map(|version| version.index);
        // Whether an ended task matches the spec changes only with the spec version.
        let is_known = self.has_looked && self.version == version;
        let among = if is_known { with(states(should_run)) } else { of_service };
        let up_to_date = list_tasks_request::Filters { up_to_date: true, ..among };
        let up_to_date = client.tasks(up_to_date).await?;
        // A task that ended between the two calls is in both lists; the later version is kept.
        let tasks = wanted.into_iter().chain(others).filter(|task| is_current(&service, task));
        let by_id: BTreeMap<_, _> = tasks.map(|task| (task.id.clone(), task)).collect();
        let mut seen = ServiceSnapshot {
            service,
            desired,
            tasks: by_id.into_values().collect(),
            up_to_date: up_to_date.into_iter().map(|task| task.id).collect(),
            lost_nodes: BTreeSet::new(),
        };
        if seen.is_settled() {
            // On a lost node, a leaving task never reports its end, and a task that is bound to the node only seems to
            // run.
            let tasks = seen.leaving().chain(seen.bound_to_nodes());
            let node_ids = tasks.map(|task| task.node_id.clone()).collect();
            seen.lost_nodes = lost(client, node_ids).await?;
            if is_global(&seen.service) {
                without_paused(client, &mut seen).await?;
            }
        }
        (self.version, self.has_looked) = (version, true);
        Ok(seen)
    }
}

impl Client {
    /// Returns a service with its tasks, as a wait judges it.
    pub async fn observe_service(&mut self, id: &str) -> Result<ServiceSnapshot, Error> {
        let mut poller = ServicePoller::without_watch(id);
        let (seen, _) = within(POLL_TIMEOUT, poller.poll(self)).await?;
        Ok(seen)
    }
}

/// Watches a service, its tasks, and the nodes, because tasks on lost nodes are not waited for.
async fn watch_service(client: &mut Client, id: &str) -> ChangeSignal {
    let selected = [
        ("service", Some(By::Id(id.to_owned()))),
        ("task", Some(By::ServiceId(id.to_owned()))),
        ("node", None),
    ];
    watch(client, selected).await
}

/// Watches the objects of some kinds that meet a condition. An error and the end of the watch count as a
/// change. Thus a manager without the watch API is polled continuously.
pub async fn watch(
    client: &mut Client,
    selected: impl IntoIterator<Item = (&'static str, Option<By>)>,
) -> ChangeSignal {
    let Ok((mut changes, _)) = client.changes(selected, None).await else {
        return Box::pin(ready(()));
    };
    Box::pin(async move {
        let _ = changes.message().await;
    })
}

/// Whether a task belongs to the current iteration of a job. The tasks of other services always do.
fn is_current(service: &Service, task: &Task) -> bool {
    let iteration = service.job_status.and_then(|status| status.job_iteration);
    let index = |version: Option<Version>| version.map_or(0, |version| version.index);
    !is_job(service) || index(task.job_iteration) == index(iteration)
}

/// Drops the outdated tasks on paused nodes: an update of a global service replaces them only when
/// their node is active again.
async fn without_paused(client: &mut Client, seen: &mut ServiceSnapshot) -> Result<(), Error> {
    let is_outdated =
        |task: &Task, known: &BTreeSet<String>| is_wanted(task) && !known.contains(&task.id);
    let outdated = seen.tasks.iter().filter(|task| is_outdated(task, &seen.up_to_date));
    let ids: BTreeSet<_> = outdated.map(|task| task.node_id.clone()).collect();
    let mut nodes = client.nodes(&ids.into_iter().collect::<Vec<_>>()).await?;
    nodes.retain(|node| {
        node.spec.as_ref().is_some_and(|spec| spec.availability() == Availability::Pause)
    });
    let paused: BTreeSet<_> = nodes.into_iter().map(|node| node.id).collect();
    let known = &seen.up_to_date;
    seen.tasks.retain(|task| !is_outdated(task, known) || !paused.contains(&task.node_id));
    Ok(())
}

/// Returns those of the given nodes that are down or removed.
pub async fn lost(
    client: &mut Client,
    mut ids: BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    let found = client.nodes(&ids.iter().cloned().collect::<Vec<_>>()).await?;
    for node in found.iter().filter(|node| !is_down(node)) {
        ids.remove(&node.id);
    }
    Ok(ids)
}

/// Limits the time of a poll.
///
/// It is no `async fn`, whose future would have room for three copies of `poll`.
pub fn within<T>(
    limit: Duration,
    poll: impl Future<Output = Result<T, Error>>,
) -> impl Future<Output = Result<T, Error>> {
    let no_answer = move |_| {
        let why = format!("no answer within {} s", limit.as_secs());
        Err(Status::deadline_exceeded(why).into())
    };

    timeout(limit, Box::pin(poll)).unwrap_or_else(no_answer)
}

/// A poll without a response, which may be temporary.
#[derive(Debug, PartialEq, Eq)]
pub struct Unreachable {
    pub why: String,
    /// The connection must be replaced.
    pub is_cut: bool,
}

/// Converts an error that may be temporary. Permanent errors are returned unchanged.
pub fn unreachable(error: Error) -> Result<Unreachable, Error> {
    match error {
        Error::Connection(why) => Ok(Unreachable { why, is_cut: true }),
        // An error that the manager returned has no source; an error of the connection has one.
        Error::Status(status) if status.source().is_some() => {
            Ok(Unreachable { why: "the connection was lost".to_owned(), is_cut: true })
        }
        Error::Status(status)
            if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded) =>
        {
            Ok(Unreachable { why: status.message().to_owned(), is_cut: false })
        }
        error @ (Error::Status(_) | Error::Usage(_) | Error::Failed(_) | Error::Output(_)) => {
            Err(error)
        }
    }
}
