//! What the dashboard reads from the cluster in the background. All open pages share it, and none waits for a slow
//! node or a missing leader.
//!
//! A feed is a background task that repeats one request and keeps the last answer.

mod cluster;
mod events;
mod lines;
mod logs;
mod payloads;
mod shared;

use std::{sync::Arc, time::Duration};

use protocol::{
    swarm::{
        EarlierSpec, ExplainRequest, ExplainResponse, GetStackRequest, GetUsageRequest,
        GetUsageResponse, HistoryRequest, HttpOverview, ListHttpRoutesRequest,
        ListLocalVolumesResponse, ProblemList, Stack,
    },
    usage::SAMPLE_INTERVAL,
    wire::{ListVolumesRequest, Service, Volume},
};
use swarm_client::{
    Client, Error,
    attention::{ServiceVerdicts, problems_of_summary},
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::shared::{FeedSet, Publisher};

pub(crate) use self::{
    cluster::ClusterState,
    events::Timeline,
    lines::{TaskLine, TaskLines},
    logs::{LogFilter, LogTail},
    payloads::{PayloadList, PayloadRow},
};

/// The shortest time between two reads, and between two versions of a page.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// How long a page waits for a part that it can do without.
const PART_TIMEOUT: Duration = Duration::from_millis(400);

const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// For how many tasks a page has the usage: the busiest.
const USAGE_TASKS_MAX: u32 = 2_000;

/// How often secrets and configs are listed: seldom, because a list of configs contains their data.
const PAYLOADS_INTERVAL: Duration = SAMPLE_INTERVAL.saturating_mul(3);

/// The key of a feed that is about the whole cluster, and so the only one of its kind.
const WHOLE_CLUSTER: &str = "";

/// The last answer to a repeated call; `None` before the first.
pub(crate) type Polled<T> = Option<Arc<Result<T, Error>>>;

/// Returns the last answer to a repeated call, unless there is none yet or the call has failed.
pub(crate) fn last_answer<T>(polled: &Polled<T>) -> Option<&T> {
    polled.as_deref()?.as_ref().ok()
}

/// The problems of the cluster.
pub(crate) struct KnownProblems {
    pub(crate) list: ProblemList,
    /// Whether a leader has answered. The list may otherwise be outdated or incomplete.
    pub(crate) is_confirmed: bool,
}

/// What only the leader knows about a service.
pub(crate) struct ServiceDetails {
    pub(crate) service: Service,
    pub(crate) explanation: ExplainResponse,
    pub(crate) warnings: Vec<String>,
    pub(crate) http: HttpOverview,
    pub(crate) history: Result<Vec<EarlierSpec>, Error>,
}

pub(crate) struct Feeds {
    managers: Vec<Client>,
    /// The feed of the cluster replaces it when it fails.
    client: watch::Sender<Client>,
    cluster: FeedSet<ClusterState>,
    details: FeedSet<Result<ServiceDetails, Error>>,
    usage: FeedSet<Result<GetUsageResponse, Error>>,
    logs: FeedSet<LogTail>,
    volumes: FeedSet<Result<ListLocalVolumesResponse, Error>>,
    cluster_volumes: FeedSet<Result<Vec<Volume>, Error>>,
    routes: FeedSet<Result<HttpOverview, Error>>,
    problems: FeedSet<Result<Option<ProblemList>, Error>>,
    payloads: FeedSet<Result<PayloadList, Error>>,
    stacks: FeedSet<Result<Stack, Error>>,
    pub(crate) timeline: watch::Receiver<Timeline>,
    _events: JoinSet<()>,
}

impl Feeds {
    /// Starts the feed of events at once, so that the timeline also covers the time in which no page is open. The
    /// other feeds start with their first reader. Requests initially go to the first of `managers`.
    pub(crate) fn start(managers: Vec<Client>) -> Self {
        let client = watch::Sender::new(managers[0].clone());

        let (recorder, timeline) = watch::channel(Timeline::default());
        let mut task = JoinSet::new();
        task.spawn(events::follow(managers.clone(), client.subscribe(), recorder));

        Self {
            managers,
            client,
            cluster: FeedSet::default(),
            details: FeedSet::default(),
            usage: FeedSet::default(),
            logs: FeedSet::default(),
            volumes: FeedSet::default(),
            cluster_volumes: FeedSet::default(),
            routes: FeedSet::default(),
            problems: FeedSet::default(),
            payloads: FeedSet::default(),
            stacks: FeedSet::default(),
            timeline,
            _events: task,
        }
    }

    pub(crate) fn client(&self) -> Client {
        self.client.borrow().clone()
    }

    pub(crate) async fn cluster(&self) -> Arc<ClusterState> {
        let start =
            |publisher| cluster::follow(self.managers.clone(), self.client.clone(), publisher);
        self.cluster.read(WHOLE_CLUSTER, Duration::MAX, start).await.unwrap_or_default()
    }

    /// Returns what the leader has last said about a service.
    pub(crate) async fn details(&self, service_id: &str) -> Polled<ServiceDetails> {
        let id = service_id.to_owned();
        let ask = move |client| read_details(client, id.clone());
        self.polled(&self.details, service_id, REFRESH_INTERVAL, ask).await
    }

    /// The usage of a service or of a node. The other ID is empty.
    pub(crate) async fn usage(&self, service_id: &str, node_id: &str) -> Polled<GetUsageResponse> {
        let request = GetUsageRequest {
            service_id: service_id.to_owned(),
            node_id: node_id.to_owned(),
            limit: USAGE_TASKS_MAX,
            ..Default::default()
        };
        let ask = move |mut client: Client| {
            let request = request.clone();
            async move { Ok(client.usage.get_usage(request).await?.into_inner()) }
        };
        self.polled(&self.usage, &[service_id, node_id].concat(), SAMPLE_INTERVAL, ask).await
    }

    /// Returns the local volumes that the nodes have last listed.
    pub(crate) async fn volumes(&self) -> Polled<ListLocalVolumesResponse> {
        let ask = |mut client: Client| async move { client.local_volumes(None).await };
        self.polled(&self.volumes, WHOLE_CLUSTER, SAMPLE_INTERVAL, ask).await
    }

    /// Returns the last list of the volumes of CSI plugins.
    pub(crate) async fn cluster_volumes(&self) -> Polled<Vec<Volume>> {
        let ask = |mut client: Client| async move {
            let response = client.control.list_volumes(ListVolumesRequest::default()).await?;
            Ok(response.into_inner().volumes)
        };
        self.polled(&self.cluster_volumes, WHOLE_CLUSTER, SAMPLE_INTERVAL, ask).await
    }

    /// Returns the last list of the HTTP routes of all services.
    pub(crate) async fn routes(&self) -> Polled<HttpOverview> {
        let ask = |client: Client| async move {
            let request = ListHttpRoutesRequest::default();
            Ok(client.http_routes().list_http_routes(request).await?.into_inner())
        };
        self.polled(&self.routes, WHOLE_CLUSTER, SAMPLE_INTERVAL, ask).await
    }

    /// Returns the leader's last list of problems. Without one, as under Docker, the summary stands in.
    pub(crate) async fn problems(&self, cluster: &ClusterState) -> KnownProblems {
        let ask = |client: Client| async move { client.leader_problems().await };
        let polled = self.polled(&self.problems, WHOLE_CLUSTER, REFRESH_INTERVAL, ask).await;

        let answer = last_answer(&polled).filter(|_| cluster.leader().is_some());
        let list = match answer {
            Some(Some(list)) => list.clone(),
            Some(None) | None => problems_of_summary(&cluster.summary),
        };
        KnownProblems { list, is_confirmed: answer.is_some() }
    }

    /// Returns how the services are doing, in agreement with the list of problems.
    pub(crate) async fn verdicts(&self, cluster: &ClusterState) -> ServiceVerdicts {
        ServiceVerdicts::new(&self.problems(cluster).await.list)
    }

    /// Returns the last list of secrets and configs.
    pub(crate) async fn payloads(&self) -> Polled<PayloadList> {
        self.polled(&self.payloads, WHOLE_CLUSTER, PAYLOADS_INTERVAL, payloads::read).await
    }

    /// Returns a stack with its revisions, as it was last read.
    pub(crate) async fn stack(&self, name: &str) -> Polled<Stack> {
        let request = GetStackRequest { name: name.to_owned(), ..Default::default() };
        let ask = move |mut client: Client| {
            let request = request.clone();
            async move {
                let response = client.stacks.get(request).await?.into_inner();
                Ok(response.stack.unwrap_or_default())
            }
        };
        self.polled(&self.stacks, name, REFRESH_INTERVAL, ask).await
    }

    /// Returns the last lines that match a filter. Pages with equal filters share one subscription.
    pub(crate) async fn logs(&self, filter: &LogFilter) -> Option<Arc<LogTail>> {
        let start = |publisher| logs::follow(self.client.subscribe(), filter.clone(), publisher);
        self.logs.read(&format!("{filter:?}"), PART_TIMEOUT, start).await
    }

    /// Returns the last answer of the feed with this key. If that feed does not run, it is started,
    /// and repeats `ask` for as long as pages read it.
    async fn polled<T, F>(
        &self,
        feeds: &FeedSet<Result<T, Error>>,
        key: &str,
        interval: Duration,
        ask: impl Fn(Client) -> F + Send + 'static,
    ) -> Polled<T>
    where
        T: Send + Sync + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let start = |publisher| poll(self.client.subscribe(), interval, ask, publisher);
        feeds.read(key, PART_TIMEOUT, start).await
    }
}

/// Asks the leader for all details of a service. An error in reading the history is kept in the result and does not
/// fail the rest, because not every role may read histories.
async fn read_details(mut client: Client, service_id: String) -> Result<ServiceDetails, Error> {
    let service = client.service(&service_id).await?;
    let request = ExplainRequest { service_id: service_id.clone(), task_id: String::new() };
    let explanation = client.advisor.explain(request).await?.into_inner();
    let warnings = client.service_warnings(&service_id).await;
    let http = client.http_overview(&service_id).await;

    let history = client.updates.history(HistoryRequest { service_id }).await;
    let history = history.map(|answer| answer.into_inner().specs).map_err(Error::from);
    Ok(ServiceDetails { service, explanation, warnings, http, history })
}

/// Fails a call to a manager that hangs.
pub(crate) async fn in_time<T>(
    call: impl Future<Output = Result<T, impl Into<Error>>>,
) -> Result<T, Error> {
    let late = |_| Error::Connection(format!("no answer from the manager within {CALL_TIMEOUT:?}"));
    timeout(CALL_TIMEOUT, call).await.map_err(late)?.map_err(Into::into)
}

/// Waits before work is repeated. Slow work is repeated less often, so that it leaves a manager time for others.
pub(crate) async fn pause(interval: Duration, began_at: Instant) {
    sleep((4 * began_at.elapsed()).clamp(interval, 4 * interval)).await;
}

async fn poll<T, F>(
    clients: watch::Receiver<Client>,
    interval: Duration,
    ask: impl Fn(Client) -> F,
    publisher: Publisher<Result<T, Error>>,
) where
    F: Future<Output = Result<T, Error>>,
{
    loop {
        let (client, began_at) = (clients.borrow().clone(), Instant::now());
        publisher.send_replace(Some(Arc::new(in_time(ask(client)).await)));
        pause(interval, began_at).await;
    }
}

/// Connects to the first manager that answers.
async fn reconnect(managers: &[Client]) -> Result<Client, Error> {
    let mut failure = Error::Connection("no manager answers".to_owned());
    for manager in managers {
        let mut client = manager.clone();
        match client.reopen().await {
            Ok(()) => return Ok(client),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
