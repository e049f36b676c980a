//! The metrics of this node for Prometheus: a page of text that is created for every request.
//!
//! Names and labels are SwarmKit's where it has them. Metrics never delay an actor: the store is
//! read from its committed view and actors from their registry. Raft and the dispatcher get one
//! request each, which they may leave unanswered.

mod counts;
mod exposition;
mod process;
mod server;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use actors_runtime::supervision::{ActorRegistry, Recipient};
use actors_sessions::dispatcher::DispatcherHandle;
use actors_state::{
    raft::{GetStatus, Status},
    store::Store,
};
use arc_swap::ArcSwapOption;
use node_transport::socket::ControlClients;
use protocol::id::{ClusterId, NodeId};
use tokio::{task::spawn_blocking, time::timeout};

use self::{
    counts::Counter,
    exposition::{ManagerMetrics, NodeMetrics},
    process::ProcessMetrics,
};
pub use self::{
    counts::ObjectCounts,
    server::{Error, Server},
};

/// How long raft and the dispatcher may take to answer. After that, the page omits their metrics;
/// the others show the cause.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The sources of the metrics.
#[derive(Clone)]
pub struct MetricSources {
    /// The id of the node.
    pub node_id: NodeId,
    /// The id of the cluster.
    pub cluster_id: ClusterId,
    /// The actors of this process.
    pub registry: ActorRegistry,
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
}

impl Manager {
    /// Creates the sources of a manager.
    pub fn new(
        store: Store,
        status: Recipient<GetStatus>,
        dispatcher: DispatcherHandle,
        clients: ControlClients,
    ) -> Self {
        Self { store, status, dispatcher, clients, counter: Counter::default() }
    }

    async fn moment(&self) -> ManagerMetrics {
        let sessions = timeout(RESPONSE_TIMEOUT, self.dispatcher.count_sessions());
        let (status, sessions, counts) =
            tokio::join!(self.status(), sessions, self.counter.count(&self.store));
        let clients = self.clients.clone();
        ManagerMetrics { status, sessions: sessions.ok().flatten(), counts, clients }
    }

    async fn status(&self) -> Option<Status> {
        timeout(RESPONSE_TIMEOUT, self.status.send(GetStatus)).await.ok()?.ok()?
    }
}

impl MetricSources {
    /// Returns a page with the current metrics.
    pub async fn page(&self) -> String {
        let manager = match self.manager.load_full() {
            Some(manager) => Some(manager.moment().await),
            None => None,
        };
        let process = spawn_blocking(ProcessMetrics::read).await.unwrap_or_default();
        let (node_id, cluster_id) = (self.node_id.clone(), self.cluster_id.clone());
        let actors = self.registry.report();
        exposition::text(&NodeMetrics { node_id, cluster_id, actors, process, manager })
    }
}
