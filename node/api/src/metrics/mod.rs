//! The metrics of this node for Prometheus: a page of text that is created for every request.
//!
//! Names and labels are SwarmKit's where it has them. Metrics never delay an actor: the store is
//! read from its committed view and actors from their registry. Raft, the dispatcher and the list of problems get one
//! request each, which they may leave unanswered.

mod backups;
mod counts;
mod exposition;
mod families;
mod http_routes;
pub mod latency;
mod memory;
mod objects;
mod problems;
mod process;
mod server;
mod storage;
#[cfg(test)]
mod tests;
mod traffic_problems;
mod vitals;

use std::{sync::Arc, time::Duration};

use actors_manager::{monitor::SharedRestarts, problem_list::ListProblems};
use actors_runtime::{
    environment::Clock,
    supervision::{ActorRegistry, Recipient},
};
use actors_sessions::dispatcher::DispatcherHandle;
use actors_state::{
    raft::{GetStatus, Status},
    store::Store,
};
use arc_swap::ArcSwapOption;
use futures_util::FutureExt;
use node_os::{blocking::spawn_blocking, clock::SystemClock};
use node_transport::{identity::Credentials, socket::ControlClients};
use protocol::{
    id::{ClusterId, NodeId},
    swarm::{NetworkReport, ProblemList},
};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

pub(crate) use self::counts::Counter;
pub use self::{
    counts::ObjectCounts,
    memory::memory_page,
    server::{Error, NodeHealth, Observable, Server},
    storage::storage_page,
    vitals::{VITALS_SAMPLE_INTERVAL, VitalsMeter},
};
use self::{
    exposition::{ManagerMetrics, NodeMetrics},
    process::ProcessMetrics,
};

/// How long raft and the dispatcher may take to answer. After that, the page omits their metrics;
/// the others show the cause.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The same for the list of problems, which also waits for the nodes.
const PROBLEMS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long raft may read its log before that counts as a hang.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The sources of the metrics.
#[derive(Clone)]
pub struct MetricSources {
    /// The id of the node.
    pub node_id: NodeId,
    /// The id of the cluster.
    pub cluster_id: ClusterId,
    /// The actors of this process.
    pub registry: ActorRegistry,
    /// The certificates of the node.
    pub credentials: Option<Arc<Credentials>>,
    /// The state of the HTTP proxy.
    pub proxy: actors_agent::agent::traits::ProxyChannels,
    /// What the container network reports; empty until it has started.
    pub network: Arc<ArcSwapOption<watch::Receiver<NetworkReport>>>,
    /// The sources of a manager; empty on a worker.
    pub manager: Arc<ArcSwapOption<Manager>>,
}

/// The subsystems of a manager that provide metrics.
pub struct Manager {
    store: Store,
    status: Recipient<GetStatus>,
    dispatcher: DispatcherHandle,
    clients: ControlClients,
    counter: Counter,
    restarts: SharedRestarts,
    problems: Option<Recipient<ListProblems>>,
    started: Instant,
}

impl Manager {
    /// Creates the sources of a manager.
    pub fn new(
        store: Store,
        status: Recipient<GetStatus>,
        dispatcher: DispatcherHandle,
        clients: ControlClients,
        restarts: SharedRestarts,
    ) -> Self {
        Self {
            store,
            status,
            dispatcher,
            clients,
            restarts,
            counter: Counter::default(),
            problems: None,
            started: Instant::now(),
        }
    }

    /// Adds the list of problems, which only the leader has.
    pub fn with_problems(self, finder: Recipient<ListProblems>) -> Self {
        Self { problems: Some(finder), ..self }
    }

    async fn problems(&self) -> Option<ProblemList> {
        match timeout(PROBLEMS_TIMEOUT, self.problems.as_ref()?.send(ListProblems)).await {
            Ok(Ok(list)) => list,
            Ok(Err(_)) | Err(_) => None,
        }
    }

    /// Raft answers, and publishes its ID, only after it has read the log.
    fn is_reading_log(&self) -> bool {
        self.dispatcher.raft_group().status().raft_id == 0
            && self.started.elapsed() < RECOVERY_TIMEOUT
    }

    async fn moment(&self) -> ManagerMetrics {
        let sessions = timeout(RESPONSE_TIMEOUT, self.dispatcher.count_sessions());
        let (status, sessions, counts) =
            tokio::join!(self.status(), sessions, self.counter.count(&self.store));

        ManagerMetrics {
            status,
            sessions: sessions.ok().flatten(),
            counts,
            clients: self.clients.clone(),
            restarts: self.restarts.load_full(),
            disk_wait: self.dispatcher.raft_group().disk_wait(),
        }
    }

    async fn status(&self) -> Option<Status> {
        timeout(RESPONSE_TIMEOUT, self.status.send(GetStatus)).await.ok()?.ok()?
    }
}

#[tonic::async_trait]
impl Observable for MetricSources {
    async fn health(&self) -> NodeHealth {
        let Some(manager) = self.manager.load_full() else { return NodeHealth::Ready };
        match timeout(RESPONSE_TIMEOUT, manager.status.send(GetStatus)).await {
            Ok(_) if manager.dispatcher.raft_group().is_disk_stalled() => {
                NodeHealth::Stalled("the disk of the raft log is stalled")
            }
            Ok(Ok(Some(Status { leader: Some(_), .. }))) => NodeHealth::Ready,
            Ok(_) => NodeHealth::NotReady("this manager knows no leader"),
            Err(_) if manager.is_reading_log() => {
                NodeHealth::NotReady("this manager is reading its log")
            }
            Err(_) => NodeHealth::Unresponsive("raft does not respond"),
        }
    }

    async fn page(&self) -> String {
        let (manager, problem_list) = match self.manager.load_full() {
            Some(manager) => tokio::join!(manager.moment().map(Some), manager.problems()),
            None => (None, None),
        };
        let process = spawn_blocking(ProcessMetrics::read).await.unwrap_or_default();
        let (node_id, cluster_id) = (self.node_id.clone(), self.cluster_id.clone());
        let actors = self.registry.report();

        let days = |seconds: i64| (seconds - SystemClock.now().seconds) as f64 / 86_400.0;
        let expiries =
            self.credentials.iter().flat_map(|it| ["node", "root"].into_iter().zip(it.expiries()));
        let certificates = expiries.filter_map(|(name, end)| Some((name, days(end?)))).collect();

        let metrics = NodeMetrics { certificates, node_id, cluster_id, actors, process, manager };
        let node_part = exposition::text(&metrics);
        let proxy_part = http_routes::text(&self.proxy.status.borrow(), days);

        let network = self.network.load_full();
        let network_problems = network.map_or(0, |report| report.borrow().problems.len());
        let traffic_part = traffic_problems::text(&self.proxy.status.borrow(), network_problems);
        let problems_part = problem_list.as_ref().map(problems::text).unwrap_or_default();
        node_part + &proxy_part + &traffic_part + &problems_part
    }
}
