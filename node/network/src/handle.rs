//! What the executor of containers asks of the network of its node. That includes the labels that
//! describe the node to the leader, the routes and DNS settings of containers, and the drain of a
//! stopping task.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, OnceLock},
    time::Duration,
};

use actors_agent::agent::traits::{NetworkChannels, WantedNetworks};
use actors_runtime::supervision::{Address, Tree};
use ipnet::Ipv4Net;
use node_os::background::supervise;
use protocol::{
    condition::NodeCondition,
    overlay::{DataPath, PRIVATE_ADDRESS_LABEL, SUBNETS_LABEL, key_label},
    stop,
    swarm::{OverlayEndpoint, overlay_endpoint::State},
};
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout},
};

use crate::{
    apply::AppliedNetworks,
    data_path::{self, AddressSources},
    isolation_watch::watch_isolation,
    kernel::{
        conntrack, container,
        host::is_local,
        namespace::within,
        router::{self, boot_id, link_alias, link_name},
    },
    logic::{container::ContainerSetup, router::has_outage, withdrawal::is_last_to_leave},
    machine::NameSources,
    peer_watch::watch_peers,
    programmer::{Config, LeaveMachine, NetworkProgrammer, SharedNetwork, blocking},
    surroundings::described_subnets,
};

/// How long a task waits for its routers before it reports why.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a task that stops looks for its connections.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a node waits for another one that changes the networks of their engine, and how often it looks.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// The link of the host through which containers join a router.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouterLink {
    /// The name of the link.
    pub name: String,
    /// Differs from that of every earlier link with the name.
    pub identity: String,
    /// The MTU of the link.
    pub mtu: u32,
}

/// Why a task has no routers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotRouted {
    /// This node or its leader has no overlay networks, or one of them has an error.
    Unavailable(String),
    /// The leader has yet to send them.
    Pending,
}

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

fn endpoints<'a>(
    applied: &'a AppliedNetworks,
    task_id: &'a str,
) -> impl Iterator<Item = &'a OverlayEndpoint> {
    applied
        .state
        .networks
        .networks
        .values()
        .filter_map(move |network| network.endpoints.get(task_id))
}

impl NodeNetwork {
    /// Starts the actor in `tree`. It changes nothing on the machine before the leader sends a network.
    pub fn start(tree: &Tree, config: Config) -> Self {
        let shared = Arc::new(SharedNetwork::new(config));
        let for_actor = shared.clone();
        let programmer = tree.child("network", move |_| NetworkProgrammer::new(for_actor.clone()));
        let for_pings = shared.clone();
        supervise(tree, "peer-watch", move || watch_peers(for_pings.clone()));

        let (data_path, polls) = (watch::Sender::default(), Arc::new(Semaphore::new(1)));
        Self { shared, programmer, data_path, first_subnets: Arc::default(), polls }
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

    /// Returns the IDs of the tasks that this node keeps out of its pools, whatever the leader says.
    pub fn excluded_tasks(&self) -> watch::Receiver<Vec<String>> {
        self.shared.excluded.subscribe()
    }

    /// Returns the labels from which the leader plans overlay networks: this node's address for
    /// tunnels, its WireGuard key, and the subnets that its machine already uses. `of_engine` is
    /// the reason why the node's Docker engine cannot use routers, if there is such a reason.
    pub async fn labels(&self, of_engine: Option<String>) -> BTreeMap<String, String> {
        let path = self.describe(of_engine).await;
        let mut labels = path.labels();

        let sources = (self.shared.config.address_sources)();
        let is_behind_nat = !is_local(path.address);
        let is_first_call = self.first_subnets.get().is_none();
        if is_behind_nat {
            // Peers in the same private network see the machine's own address as the sender, and
            // must admit it too. The selection finds that address when the configured ones are left
            // out.
            let own = AddressSources { fixed: None, advertised: None, ..sources }.address();
            labels.insert(PRIVATE_ADDRESS_LABEL.to_owned(), own.to_string());
        } else if is_first_call && sources.address() != path.address {
            // `describe` ignores the advertised address of a node that had routers before 0.3.0.
            tracing::warn!(
                addr = %path.address,
                "overlay networks keep their private address, see --data-path-addr"
            );
        }

        let public_key = self.shared.public_key().await.map_err(|error| error.to_string());
        labels.extend([key_label(public_key)]);
        labels.insert(SUBNETS_LABEL.to_owned(), self.subnet_list());
        labels
    }

    /// Returns the value of [`SUBNETS_LABEL`], such as `10.1.0.0/16,172.17.0.0/16`. The subnets of
    /// the first call are remembered, so that later bridges of the engine do not change the label.
    fn subnet_list(&self) -> String {
        let subnets = described_subnets(self.first_subnets.get());
        let list = Vec::from_iter(subnets.iter().map(Ipv4Net::to_string)).join(",");
        self.first_subnets.get_or_init(|| subnets);
        list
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

    /// Describes how this node reaches others.
    pub async fn describe(&self, of_engine: Option<String>) -> DataPath {
        let (shared, of_kernel) = (self.shared.clone(), self.shared.probe().await.err());
        let ((mut address, mut mtu), of_machine) = blocking(move || {
            let (machine, config) = (&shared.node.machine, &shared.config);
            let foreign =
                machine.load().and_then(|state| machine.foreign_use(&state, &config.cluster_id));

            let mut sources = (config.address_sources)();
            // The marker file names the release with which the node first had routers, and is empty
            // for releases before 0.3.0. Such a node keeps its private address instead of the
            // advertised address, because its peers may depend on the private one.
            let has_empty_marker =
                || fs::metadata(&shared.node.marker).is_ok_and(|file| file.len() == 0);
            if sources.advertised.is_some() && has_empty_marker() {
                sources.advertised = None;
            }
            (data_path::select(&sources), foreign)
        })
        .await;

        let obstacle = of_kernel.map(|error| error.to_string()).or(of_machine).or(of_engine);
        let last = self.data_path.borrow().clone();
        // A machine whose link is down for a moment keeps its tunnels.
        if let Some(last) = last.as_ref().filter(|_| address == Ipv4Addr::LOCALHOST) {
            (address, mtu) = (last.address, last.mtu);
        }
        if let Some(error) =
            obstacle.as_ref().filter(|_| last.is_none_or(|it| it.obstacle != obstacle))
        {
            tracing::info!(error, "overlay networks and ingress ports of containers unavailable");
        }

        let path = DataPath { address, mtu, obstacle };
        self.data_path.send_replace(Some(path.clone()));
        path
    }

    /// Waits a few seconds until the routers of a task know it. Returns their links by network.
    pub async fn routers(
        &self,
        task_id: &str,
        setup: &ContainerSetup,
    ) -> Result<BTreeMap<String, RouterLink>, NotRouted> {
        let (mut applied, mut result) =
            (self.shared.applied.subscribe(), self.links(task_id, setup));
        let waited = async {
            while result.is_err() && self.obstacle().is_none() && applied.changed().await.is_ok() {
                result = self.links(task_id, setup);
            }
        };
        timeout(ROUTER_TIMEOUT, waited).await.ok();
        result
    }

    /// Why this node has no routers at all.
    fn obstacle(&self) -> Option<String> {
        if *self.shared.wanted.borrow() == WantedNetworks::Unsupported {
            return Some(
                "the leader has no overlay networks for swarmd nodes: upgrade the managers"
                    .to_owned(),
            );
        }
        let reason = self.data_path.borrow().as_ref()?.obstacle.clone()?;
        Some(format!("this node cannot route containers: {reason}"))
    }

    fn links(
        &self,
        task_id: &str,
        setup: &ContainerSetup,
    ) -> Result<BTreeMap<String, RouterLink>, NotRouted> {
        self.obstacle().map_or(Ok(()), |reason| Err(NotRouted::Unavailable(reason)))?;
        let boot = boot_id();
        let applied = self.shared.applied.borrow();
        let link = |id: &String| {
            if let Some(problem) = applied.problems.iter().find(|problem| problem.network_id == *id)
            {
                return Err(NotRouted::Unavailable(format!(
                    "overlay network not ready: {}",
                    problem.error
                )));
            }
            let network = applied
                .state
                .networks
                .networks
                .get(id)
                .filter(|it| it.endpoints.contains_key(task_id));
            let found =
                network.and_then(|it| it.settings.as_ref()).zip(applied.state.routers.get(id));
            let (settings, router) = found.ok_or(NotRouted::Pending)?;

            let identity = format!("{boot}/{}/{}", self.shared.node.machine.number(), router.link);
            let name = if router.has_alias {
                link_alias(router.link)
            } else {
                link_name(settings.vxlan_id)
            };
            Ok((id.clone(), RouterLink { name, identity, mtu: settings.mtu }))
        };
        setup.addresses().map(|address| link(&address.network_id)).collect()
    }

    /// Adds the routes and rules of a container that has started. A repetition changes nothing.
    pub async fn complete(&self, pid: i32, setup: ContainerSetup) -> io::Result<()> {
        let state = self.shared.applied.borrow().state.clone();
        let node = self.shared.node.clone();

        blocking(move || {
            // An earlier container, or an earlier run, may have had the address with another MAC address.
            for task in setup.addresses() {
                let settings = state
                    .networks
                    .networks
                    .get(&task.network_id)
                    .and_then(|network| network.settings.as_ref());
                if let Some(namespace) =
                    settings.and_then(|settings| node.open_namespace(settings.vxlan_id))
                {
                    router::forget_container(&namespace, task.address)?;
                }
            }
            container::complete(pid, &setup)
        })
        .await
    }

    /// Leads the clients of a TCP port from the ingress network to a server that listens only on another address.
    pub async fn translate_port(
        &self,
        pid: i32,
        setup: ContainerSetup,
        listener: SocketAddr,
    ) -> io::Result<()> {
        blocking(move || container::translate_port(pid, &setup, listener)).await
    }

    /// Removes the rules for name resolution that [`Self::complete`] has added, from a container
    /// that keeps running without these networks.
    pub async fn detach(&self, pid: i32, setup: ContainerSetup) -> io::Result<()> {
        blocking(move || container::detach(pid, &setup)).await
    }

    /// Saves a container's DNS settings for the resolver, which needs them to forward queries for
    /// names outside the cluster. A container without an overlay network does not use the resolver.
    pub fn set_name_sources(
        &self,
        setup: &ContainerSetup,
        sources: &NameSources,
    ) -> io::Result<()> {
        // The container sends its queries from its address in its first overlay network.
        let Some(first) = setup.overlays.first() else { return Ok(()) };
        self.shared.node.machine.set_name_sources(first.address, sources)
    }

    /// Returns when a container that runs has lost an interface, because its router was deleted.
    pub async fn disconnection(&self, pid: i32, setup: ContainerSetup) {
        let (mut applied, mut checked) = (self.shared.applied.subscribe(), None);
        loop {
            let link = |it: &crate::TaskAddress| {
                applied.borrow().state.routers.get(&it.network_id).map(|it| it.link)
            };
            let links = Vec::from_iter(setup.addresses().map(link));
            if checked.replace(links.clone()) != Some(links) {
                let setup = setup.clone();
                if blocking(move || container::is_disconnected(pid, &setup)).await.unwrap_or(false)
                {
                    return;
                }
            }
            applied.changed().await.expect("the handle has the sender");
        }
    }

    /// Takes a dead or unhealthy task out of the pools and names of this machine at once, which
    /// needs no leader, and asks the leader to do the same on the other machines.
    pub fn stop_traffic(&self, task_id: &str) {
        // A daemon that has just started may not have read the networks of its machine yet.
        let is_starting = *self.shared.wanted.borrow() == WantedNetworks::Unknown;

        self.shared.report.send_if_modified(|report| {
            let applied = self.shared.applied.borrow();
            let may_get_traffic = is_starting
                || endpoints(&applied, task_id)
                    .any(|endpoint| endpoint.state() != State::Drained || endpoint.is_fallback);
            let withdrawn = &mut report.withdrawn_tasks;
            if !may_get_traffic || withdrawn.iter().any(|id| id == task_id) {
                return false;
            }

            withdrawn.retain(|id| is_starting || endpoints(&applied, id).next().is_some());
            withdrawn.push(task_id.to_owned());
            true
        });
        self.shared.update_exclusions();
    }

    /// Reverts [`Self::stop_traffic`] for a task whose container is ready again.
    pub fn resume_traffic(&self, task_id: &str) {
        self.shared.report.send_modify(|report| report.withdrawn_tasks.retain(|id| id != task_id));
        self.shared.update_exclusions();
    }

    /// Takes a task out of its pools although the task should run, and waits for the other machines.
    pub async fn withdraw(&self, task_id: &str) {
        self.stop_traffic(task_id);
        self.await_withdrawal(task_id).await;
    }

    /// Waits until no machine gives a task new connections.
    pub async fn await_withdrawal(&self, task_id: &str) {
        let mut applied = self.shared.applied.subscribe();
        let is_drained = |applied: &AppliedNetworks| {
            endpoints(applied, task_id).all(|endpoint| endpoint.state() == State::Drained)
        };
        timeout(stop::WITHDRAWAL_TIMEOUT, applied.wait_for(is_drained)).await.ok();
    }

    /// Waits until the leader says that no task takes the new clients of a task with these aliases.
    pub async fn await_end_of_service(&self, task_id: &str, aliases: &[String]) {
        let has_ended = |wanted: &WantedNetworks| match wanted {
            WantedNetworks::Known(networks) => is_last_to_leave(networks, task_id, aliases),
            WantedNetworks::Unknown | WantedNetworks::Unsupported => false,
        };
        self.shared.wanted.subscribe().wait_for(has_ended).await.ok();
    }

    /// Waits for the end of a task's open connections, for `limit` at most. It waits only while another task
    /// serves, because waiting would otherwise lengthen an outage.
    pub async fn drain(&self, task_id: &str, limit: Duration) {
        let applied = self.shared.applied.subscribe();

        let is_service_down = |applied: &AppliedNetworks| {
            applied
                .state
                .without_withdrawn()
                .networks
                .values()
                .any(|network| has_outage(network, task_id))
        };
        let mut connections = 0;
        let ended = async {
            while !is_service_down(&applied.borrow()) {
                let start = Instant::now();
                connections = self.connections(task_id).await;
                if connections == 0 {
                    return;
                }
                sleep(DRAIN_POLL_INTERVAL.max(start.elapsed())).await;
            }
        };
        if timeout(stop::drain_timeout(limit), ended).await.is_err() && connections > 0 {
            tracing::info!(task_id, connections, "task stops with open connections");
        }
    }

    /// Counts the open connections to a task. All of them pass the routers of its machine.
    async fn connections(&self, task_id: &str) -> usize {
        let addresses = Vec::from_iter(
            self.shared.applied.borrow().state.networks.networks.values().filter_map(|it| {
                Some((
                    it.settings.as_ref()?.vxlan_id,
                    Ipv4Addr::from(it.endpoints.get(task_id)?.address),
                ))
            }),
        );
        let (node, turn) = (self.shared.node.clone(), self.polls.clone().acquire_owned().await);
        blocking(move || {
            let _turn = turn;
            let flows = addresses.into_iter().filter_map(|(vxlan_id, address)| {
                let find = || conntrack::find(|flow| flow.is_open && flow.server == address);
                within(&node.open_namespace(vxlan_id)?, find).ok()
            });
            flows.map(|flows| flows.len()).sum()
        })
        .await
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
