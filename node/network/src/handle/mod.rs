//! What the executor of containers asks of the network of its node.

mod containers;
mod description;
mod gateway;
mod traffic;

use std::{
    collections::BTreeSet,
    fs,
    sync::{Arc, OnceLock},
    time::Duration,
};

use actors_agent::agent::traits::{NetworkChannels, WantedNetworks};
use actors_runtime::supervision::{Address, Tree};
use ipnet::Ipv4Net;
use node_os::background::supervise;
use protocol::{condition::NodeCondition, overlay::DataPath};
use tokio::{
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};

pub use self::containers::{NotRouted, RouterLink};
use crate::{
    isolation_watch::watch_isolation,
    peer_watch::watch_peers,
    programmer::{Config, LeaveMachine, NetworkProgrammer, SharedNetwork},
};

/// How long a node waits for another one that changes the networks of their engine, and how often it looks.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The executor's handle on the network of its node. Clones share it, and any thread may use it.
#[derive(Clone)]
pub struct NodeNetwork {
    shared: Arc<SharedNetwork>,
    programmer: Address<NetworkProgrammer>,
    /// The last description.
    data_path: watch::Sender<Option<DataPath>>,
    /// The subnets in the first labels of this node.
    first_subnets: Arc<OnceLock<BTreeSet<Ipv4Net>>>,
    /// One task at a time reads all connections of its routers.
    polls: Arc<Semaphore>,
}

impl std::fmt::Debug for NodeNetwork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodeNetwork").finish_non_exhaustive()
    }
}

impl NodeNetwork {
    /// Starts the actor in `tree`. It changes nothing on the machine before the leader sends a network.
    pub fn start(tree: &Tree, config: Config) -> Self {
        let shared = Arc::new(SharedNetwork::new(config));
        let for_actor = shared.clone();
        let programmer = tree.child("network", move |_| NetworkProgrammer::new(for_actor.clone()));
        let for_pings = shared.clone();
        supervise(tree, "peer-watch", move || watch_peers(for_pings.clone()));

        Self {
            shared,
            programmer,
            data_path: watch::Sender::default(),
            first_subnets: Arc::default(),
            polls: Arc::new(Semaphore::new(1)),
        }
    }

    /// Starts a child of `tree` that checks whether other machines reach this one, and returns its conditions.
    pub fn watch_isolation(&self, tree: &Tree) -> watch::Receiver<Vec<NodeCondition>> {
        let (sender, conditions) = watch::channel(Vec::new());
        let shared = self.shared.clone();
        supervise(tree, "isolation-watcher", move || {
            watch_isolation(shared.clone(), sender.clone())
        });
        conditions
    }

    /// Returns the channels for the agent.
    pub fn channels(&self) -> NetworkChannels {
        NetworkChannels {
            wanted: self.shared.wanted.clone(),
            report: self.shared.report.subscribe(),
            has_leader: self.shared.has_leader.clone(),
        }
    }

    /// Returns whether a task that mounts the engine's socket gets the Docker API of its node
    /// instead. That is the cluster's setting `task_docker_api`, and `None` until a leader has sent
    /// the setting.
    pub fn substitutes_engine_socket(&self) -> Option<bool> {
        match &*self.shared.wanted.borrow() {
            WantedNetworks::Unknown => None,
            // A leader without our overlay networks does not have the setting either, so the
            // default applies.
            WantedNetworks::Unsupported => Some(true),
            WantedNetworks::Known(known) => Some(known.settings.as_ref()?.task_docker_api),
        }
    }

    /// Locks the networks of an engine against the other nodes of the machine, until the returned file is
    /// closed. A machine without routers has no lock, and a node that never releases it is ignored.
    pub async fn lock_engine(&self, is_exclusive: bool) -> Option<fs::File> {
        let file = self.shared.node.machine.engine_lock()?;
        let locked = async {
            while (if is_exclusive { file.try_lock() } else { file.try_lock_shared() }).is_err() {
                sleep(LOCK_RETRY_DELAY).await;
            }
        };
        timeout(LOCK_TIMEOUT, locked).await.ok().map(|()| file)
    }

    /// Removes what this node has created on the machine, unless another node there uses it.
    pub async fn leave(&self) {
        self.programmer.send(LeaveMachine).await.ok();
    }
}
