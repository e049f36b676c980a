//! Creates the networks of containers, and replaces outdated ones.
//!
//! The gateway bridge is the network through which routers and containers reach the outside. An attachment
//! is a task that reserves an address for a container that a user runs directly.

pub(crate) mod bridge;
pub(crate) mod gateway;
pub(crate) mod network_step;
mod of_compose;
mod outdated;
pub(crate) mod overlay;
mod stuck;
mod unused;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fs::File,
    sync::Arc,
};

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker,
    models::{ConfigReference, Ipam, IpamConfig, Network, NetworkCreateRequest},
    query_parameters::ListContainersOptions,
};
use ipnet::Ipv4Net;
use network::NodeNetwork;
use protocol::remedy;
use serde_json::Value;
use tokio::sync::{Mutex, OwnedRwLockReadGuard, RwLock};

use crate::{
    CALL_TIMEOUT,
    engine::answers::{self, accepted, items, pairs},
    engine::{Engine, EngineError},
    networks::network_step::{NetworkStep, id_in_cluster, network_step},
    plan::{GatewayUse, NODE_LABEL},
    read,
};

/// How many containers the status of a task names at once.
const NAMED_CONTAINERS_MAX: usize = 5;

/// The networks that every engine has.
const PREDEFINED: [&str; 3] = ["bridge", "host", "none"];

/// How many steps may lead to one network before its task reports that it waits.
const STEPS_MAX: usize = 5;

/// Keeps the networks of a container while the container is created or started.
pub(crate) type NetworkGuard = (OwnedRwLockReadGuard<()>, Option<File>);

/// The networks of a container, as the engine has them.
#[derive(Default)]
pub(crate) struct EnsuredNetworks {
    /// `None` if there are no networks.
    pub(crate) guard: Option<NetworkGuard>,
    networks: Vec<Network>,
}

impl EnsuredNetworks {
    fn new(
        guard: NetworkGuard,
        wanted: &[NetworkCreateRequest],
        mut networks: Vec<Network>,
    ) -> Self {
        networks
            .retain(|network| wanted.iter().any(|one| network.name.as_ref() == Some(&one.name)));
        Self { guard: Some(guard), networks }
    }

    /// Returns the engine's ID of one of the networks.
    pub(crate) fn id_of(&self, name: &str) -> Option<&str> {
        self.networks.iter().find(|network| network.name.as_deref() == Some(name))?.id.as_deref()
    }

    /// Returns the name of the gateway bridge if the container has to join it.
    pub(crate) fn needed_gateway(&self, gateway_use: GatewayUse) -> Option<&str> {
        let is_routed_out = self.networks.iter().any(gateway::is_routed_out);
        let gateway =
            gateway::find(&self.networks).filter(|_| gateway_use.is_needed(is_routed_out));
        gateway?.name.as_deref()
    }
}

/// The networks of this node.
#[derive(Debug)]
pub(crate) struct EngineNetworks {
    /// Shared by containers while they are created, and held exclusively to create and remove
    /// networks. Engines before version 25 create a second network of the same name on request.
    lock: Arc<RwLock<()>>,
    /// Held by the one task that may wait for the exclusive lock to create networks. Other replicas need the same
    /// networks, and would each keep all containers waiting.
    creator: Mutex<()>,
    /// Has the same kind of lock for all nodes of the machine.
    machine: Option<NodeNetwork>,
    /// The subnet of the gateway bridge, if the operator has set it.
    gateway_subnet: Option<Ipv4Net>,
    /// Whether the log says already that an outdated gateway bridge is in use.
    has_warned: Cell<bool>,
    /// The networks that must stay, by the ID of a task: an attachment, whose container may have yet to join them, or
    /// a task whose container would lose its MAC address in a new network.
    held: RefCell<BTreeMap<String, BTreeSet<String>>>,
}

impl EngineNetworks {
    pub(crate) fn new(machine: Option<NodeNetwork>, gateway_subnet: Option<Ipv4Net>) -> Self {
        Self {
            lock: Arc::default(),
            creator: Mutex::default(),
            machine,
            gateway_subnet,
            has_warned: Cell::default(),
            held: RefCell::default(),
        }
    }

    /// Keeps the networks of a task from being removed or replaced, even while no container is in them.
    pub(crate) fn hold(&self, task_id: &str, names: BTreeSet<String>) {
        self.held.borrow_mut().insert(task_id.to_owned(), names);
    }

    /// Lets the networks that a task has held be removed again.
    pub(crate) fn release(&self, task_id: &str) {
        self.held.borrow_mut().remove(task_id);
    }

    fn is_held(&self, network: &Network) -> bool {
        let name = network.name.as_deref().unwrap_or_default();
        self.held.borrow().values().any(|names| names.contains(name))
    }

    /// Locks the engine's networks against the other nodes of this machine until the returned file
    /// is closed. Returns `None` if the machine has no such lock, or if the wait times out.
    async fn lock_machine(&self, is_exclusive: bool) -> Option<File> {
        self.machine.as_ref()?.lock_engine(is_exclusive).await
    }

    /// Creates the wanted networks that do not exist, and returns a guard that keeps them from
    /// being removed. Fails if a network of a user or of another cluster has a wanted name. `project` is that of the
    /// container, or empty.
    pub(crate) async fn ensure(
        &self,
        engine: &Engine,
        node_id: &str,
        project: &str,
        wanted: &[NetworkCreateRequest],
    ) -> Result<EnsuredNetworks, ExecutorError> {
        if wanted.is_empty() {
            return Ok(EnsuredNetworks::default());
        }

        // Usually all networks exist, and a shared lock is enough.
        let ensured = match self.find_all(engine, node_id, wanted).await? {
            Some(found) => found,
            None => self.create_in_turn(engine, node_id, project, wanted).await?,
        };
        if gateway::find(&ensured.networks).is_some() {
            self.await_ways_out().await?;
        }
        Ok(ensured)
    }

    /// Returns the wanted networks, unless one of them has to be created or replaced.
    async fn find_all(
        &self,
        engine: &Engine,
        node_id: &str,
        wanted: &[NetworkCreateRequest],
    ) -> Result<Option<EnsuredNetworks>, ExecutorError> {
        let shared = (self.lock.clone().read_owned().await, self.lock_machine(false).await);
        let version = engine.version().await?;
        let present = list(engine).await?;
        let wanted = gateway::fit_requests(wanted, &present, version);

        let can_join = |network| {
            network_step(network, &present, node_id) == NetworkStep::Join
                || self.is_reused(network, &present)
        };
        let is_complete = wanted.iter().all(can_join)
            && self.replaceable_gateway(engine, &wanted, &present, version).await.is_none()
            && self.replaceable_routers(engine, &wanted, &present).await.is_empty();
        Ok(is_complete.then(|| EnsuredNetworks::new(shared, &wanted, present)))
    }

    /// Creates the wanted networks, unless an earlier task has created them.
    async fn create_in_turn(
        &self,
        engine: &Engine,
        node_id: &str,
        project: &str,
        wanted: &[NetworkCreateRequest],
    ) -> Result<EnsuredNetworks, ExecutorError> {
        let _turn = self.creator.lock().await;

        match self.find_all(engine, node_id, wanted).await? {
            Some(found) => Ok(found),
            None => self.create_all(engine, node_id, project, wanted).await,
        }
    }

    /// Replaces the outdated networks among the wanted ones, and creates the missing ones.
    async fn create_all(
        &self,
        engine: &Engine,
        node_id: &str,
        project: &str,
        wanted: &[NetworkCreateRequest],
    ) -> Result<EnsuredNetworks, ExecutorError> {
        let exclusive = self.lock.clone().write_owned().await;
        let machine = self.lock_machine(true).await;
        let version = engine.version().await?;
        let mut present = list(engine).await?;

        // The gateway bridge comes first, because the requests for the routers depend on its name.
        let previous_subnet = gateway::find(&present).and_then(|old| gateway::subnets(old).next());
        if let Some(old) = self.replaceable_gateway(engine, wanted, &present, version).await {
            remove(engine, old.id.as_deref().unwrap_or_default()).await?;
            present = list(engine).await?;
        }
        let mut wanted = gateway::fit_requests(wanted, &present, version);
        for id in self.replaceable_routers(engine, &wanted, &present).await {
            remove(engine, &id).await?;
        }

        for request in &mut wanted {
            if gateway::is_request_for_gateway(request) && gateway::find(&present).is_none() {
                request.ipam = self.prepare_bridge(engine, previous_subnet).await?;
            }
            present = self.create_if_missing(engine, node_id, project, request).await?;
        }

        // Both locks become shared. For the file, taking a shared lock replaces the exclusive lock.
        let machine = machine.filter(|file| file.try_lock_shared().is_ok());
        Ok(EnsuredNetworks::new((exclusive.downgrade(), machine), &wanted, present))
    }

    /// Creates the wanted network unless it exists, after removing earlier networks with its name. The
    /// networks are listed again after each step, because other daemons may share the engine. Returns the last list.
    async fn create_if_missing(
        &self,
        engine: &Engine,
        node_id: &str,
        project: &str,
        wanted: &NetworkCreateRequest,
    ) -> Result<Vec<Network>, ExecutorError> {
        let name = &wanted.name;
        let mut refusal = None;
        for _ in 0..STEPS_MAX {
            let present = list(engine).await?;
            if self.is_reused(wanted, &present) {
                return Ok(present);
            }

            let of_compose = of_compose::replaceable(engine, project, wanted, &present).await?;
            let step = if of_compose.is_empty() {
                network_step(wanted, &present, node_id)
            } else {
                NetworkStep::RemoveOne(of_compose)
            };

            match step {
                NetworkStep::Join => return Ok(present),
                NetworkStep::Create => {
                    // If the last creation was refused and the network is still missing, the refusal is final.
                    refusal.map_or(Ok(()), Err)?;
                    let create = |docker: Docker| async move {
                        accepted(docker.create_network(wanted.clone()).await)
                    };
                    // A refusal is no failure yet: another daemon on this machine may have just created
                    // the network.
                    refusal = engine.call(CALL_TIMEOUT, create).await.err();
                }
                NetworkStep::RemoveOne(ids) => {
                    if remove_one(engine, &ids).await? {
                        continue;
                    }
                    if self.reuse_stuck(engine, wanted, &present).await? {
                        return Ok(present);
                    }
                    break;
                }
                NetworkStep::Refuse => {
                    return Err(ExecutorError::Failed(format!(
                        "the engine has another network named {name}: remove it with \
                     `docker network rm`, or give the network of the cluster another name; to \
                     join the engine's network instead, remove that of the cluster, and declare \
                     it as external"
                    )));
                }
            }
        }
        Err(ExecutorError::Temporary(describe_wait(engine, node_id, name).await))
    }
}

/// Says why a task waits for the removal of an earlier network. The agent stops its own containers, but only an
/// operator can stop those of Compose, and those of another node ID, which remain after a rejoin or a restore.
async fn describe_wait(engine: &Engine, node_id: &str, network: &str) -> String {
    let problem = format!("an earlier network named {network} is still in use on the engine");

    let Ok(mut containers) = containers_in(engine, network, None).await else { return problem };
    containers.retain(|container| container["State"] == "running");
    if containers.is_empty() {
        return format!("{problem}: if that lasts, restart Docker on the node of this task");
    }

    let strays: Vec<_> = containers
        .iter()
        .filter(|container| container["Labels"][NODE_LABEL] != node_id)
        .filter_map(|container| container["Names"][0].as_str())
        .map(|name| name.trim_start_matches('/'))
        .take(NAMED_CONTAINERS_MAX)
        .collect();
    if strays.is_empty() {
        return problem;
    }

    let stops = Vec::from_iter(strays.iter().map(|name| remedy::docker_stop(name).to_string()));
    format!("{problem}: run {} on the node of this task", stops.join(" and "))
}

/// Removes the first of the networks that the engine lets go, and returns whether there was one. The others stay,
/// because they may be duplicates of one network, of which a copy is still needed.
async fn remove_one(engine: &Engine, ids: &[String]) -> Result<bool, EngineError> {
    for id in ids {
        if remove(engine, id).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes a network, and returns whether it is gone. The engine refuses while containers run in the network.
async fn remove(engine: &Engine, id: &str) -> Result<bool, EngineError> {
    let remove = |docker: Docker| async move { docker.remove_network(id).await };
    match engine.call(CALL_TIMEOUT, remove).await {
        Err(error) if error.is_not_found() => Ok(true),
        Err(EngineError::Refused { message, .. }) => {
            tracing::debug!(network = id, error = message, "network not removed");
            Ok(false)
        }
        removed => removed.map(|()| true),
    }
}

/// Lists up to `limit` containers in a network, including those that do not run.
async fn containers_in(
    engine: &Engine,
    network: &str,
    limit: Option<i32>,
) -> Result<Vec<Value>, EngineError> {
    let filters = Some([("network".to_owned(), vec![network.to_owned()])].into());
    let options = ListContainersOptions { all: true, limit, filters, ..Default::default() };
    read(engine, |docker| answers::list_containers(docker, options)).await
}

/// Returns the names of the networks that the engine's own users have created, and that any container can join.
pub(crate) async fn external_names(engine: &Engine) -> Result<BTreeSet<String>, EngineError> {
    let is_of_user = |network: &Network| {
        id_in_cluster(network).is_none()
            && !PREDEFINED.contains(&network.name.as_deref().unwrap_or_default())
    };

    let networks = list(engine).await?.into_iter().filter(is_of_user);
    Ok(networks.filter_map(|network| network.name).collect())
}

/// Returns the IDs of the engine's networks, by their names.
pub(crate) async fn ids_by_name(engine: &Engine) -> Result<BTreeMap<String, String>, EngineError> {
    let networks = list(engine).await?.into_iter();
    Ok(networks.filter_map(|network| Some((network.name?, network.id?))).collect())
}

/// Fails for now if the engine lacks one of some networks that only its users create.
pub(crate) async fn await_external(
    engine: &Engine,
    wanted: &BTreeSet<String>,
) -> Result<(), ExecutorError> {
    if wanted.is_empty() {
        return Ok(());
    }

    let present = external_names(engine).await?;
    match wanted.difference(&present).next() {
        None => Ok(()),
        Some(name) => Err(ExecutorError::Temporary(format!(
            "the engine lacks the external network {name}: run {} on the node of this task",
            remedy::docker_create_network(name)
        ))),
    }
}

async fn list(engine: &Engine) -> Result<Vec<Network>, EngineError> {
    let listed = read(engine, |docker| answers::list(docker, "/networks")).await?;
    Ok(listed.iter().map(network).collect())
}

/// Converts an entry of the engine's list of networks. Only the fields that decide whether a
/// network is joined, replaced or removed are read.
fn network(listed: &Value) -> Network {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    let subnets = items(&listed["IPAM"]["Config"]).map(|config| IpamConfig {
        subnet: text(&config["Subnet"]),
        ip_range: text(&config["IPRange"]),
        ..IpamConfig::default()
    });
    Network {
        id: text(&listed["Id"]),
        name: text(&listed["Name"]),
        driver: text(&listed["Driver"]),
        internal: listed["Internal"].as_bool(),
        labels: Some(pairs(&listed["Labels"])),
        options: Some(pairs(&listed["Options"])),
        ipam: Some(Ipam { config: Some(subnets.collect()), ..Ipam::default() }),
        config_from: Some(ConfigReference { network: text(&listed["ConfigFrom"]["Network"]) }),
        ..Network::default()
    }
}
