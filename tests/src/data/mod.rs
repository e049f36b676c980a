//! Production agents whose volumes have content, under three managers. Every task appends rows to
//! its volumes, and the checks of DATA-1 to DATA-4 look at the machines, not at what the managers
//! believe.

mod checks;
pub(crate) mod copies;
mod disk;
pub(crate) mod engines;
mod faults;
pub(crate) mod lasting;
mod moves;
pub(crate) mod writers;

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use actors::{
    agent::{
        simulated::{MemoryDatabase, SimulatedExecutor},
        traits::{NetworkChannels, NodeFacilities, ProxyChannels},
    },
    backups::traits::SharedBackupStorage,
    control::{
        Error,
        logic::service::{self, UpdateKind},
        validate::ValidService,
    },
    local_volumes::VolumeCalls,
    store::{Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::{ServiceId, TaskId},
    objects::Node,
    release::ClientProgram,
    swarm::NetworkReport,
    wire::{self, node_spec::Availability},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use self::checks::Process;
use crate::{
    cluster::{Cluster, FOUNDERS},
    operator::{self, worker_node},
    stacks,
    trace::{Filter, Trace},
    worker::Worker,
};

pub use self::{
    disk::{SnapshotProgram, VolumeDisk},
    faults::run,
};

/// The IDs and hostnames of the workers.
pub const NODES: [&str; 3] = ["w1", "w2", "w3"];

/// How often tasks write, and how long an operation of an executor takes.
pub const TICK: Duration = Duration::from_millis(100);

/// How long a task takes to stop. Its replacement starts faster, so an agent that does not wait
/// violates DATA-4.
const STOP_TIME: Duration = Duration::from_secs(3);

/// A worker. Killing its daemon ends only `agent`: the processes, the task database, the disk and
/// the proxy stay, as on a real node.
pub(crate) struct DataNode {
    pub(crate) proxy: ProxyChannels,
    pub(crate) machine: SimulatedExecutor,
    database: Rc<MemoryDatabase>,
    disk: VolumeDisk,
    agent: Option<Worker>,
    /// Gets the overlay networks, if the worker has any.
    networks: Option<NetworkChannels>,
}

/// A cluster whose volumes have content. Its methods are the steps of scenarios about data.
pub struct DataWorld {
    /// The managers.
    pub cluster: Cluster,
    pub(crate) nodes: BTreeMap<&'static str, DataNode>,
    processes: BTreeMap<TaskId, Process>,
    /// The rows that were written to the volumes which must lose none.
    rows: BTreeMap<String, Vec<u8>>,
    /// The volumes that must never have two writers.
    exclusive_volumes: Vec<String>,
    /// The target of the last move.
    move_target: Option<&'static str>,
    /// The last index whose bindings were checked.
    checked_index: u64,
    /// The tasks that were told to stop while their worker had no daemon.
    replaced_while_off: BTreeSet<TaskId>,
    /// What all workers report of their networks.
    network_reports: watch::Sender<NetworkReport>,
    pub(crate) random: StdRng,
}

impl DataWorld {
    /// Starts managers and workers.
    pub async fn new(seed: u64) -> Self {
        Self::with_backups(seed, None).await
    }

    /// The same with managers that may have a way to a destination of backups.
    pub async fn with_backups(seed: u64, storage: Option<SharedBackupStorage>) -> Self {
        let cluster = Cluster::new(seed, FOUNDERS, Trace::new(Filter::default()));
        let mut world = Self::without_workers(cluster, seed, storage).await;

        for id in NODES {
            world.add_worker(id).await;
        }
        world.watch(5).await;
        world
    }

    /// Starts one manager with the objects of a backup, whose clock is `seconds` ahead of that of a new cluster.
    pub async fn restored(
        seed: u64,
        storage: SharedBackupStorage,
        objects: View,
        seconds: i64,
    ) -> Self {
        let cluster = Cluster::new(seed, 1, Trace::new(Filter::default()));
        cluster.set_clocks(&cluster.numbers(), seconds);

        let restoring = cluster.member(1).borrow().restore_log(objects);
        restoring.await;
        Self::without_workers(cluster, seed, Some(storage)).await
    }

    async fn without_workers(
        cluster: Cluster,
        seed: u64,
        storage: Option<SharedBackupStorage>,
    ) -> Self {
        for machine in cluster.machines() {
            machine.borrow_mut().backup_storage.clone_from(&storage);
        }
        cluster.lead_with_loops(SimulatedExecutor::default());
        cluster.start_all().await;

        let mut world = Self {
            cluster,
            nodes: BTreeMap::new(),
            processes: BTreeMap::new(),
            rows: BTreeMap::new(),
            exclusive_volumes: Vec::new(),
            move_target: None,
            checked_index: 0,
            replaced_while_off: BTreeSet::new(),
            network_reports: watch::Sender::default(),
            random: StdRng::seed_from_u64(seed),
        };
        // The managers need a leader before they can admit workers.
        world.watch(10).await;
        world
    }

    /// Admits a worker with an empty disk, and starts its daemon. Its tasks stop more slowly than
    /// they start, so an agent that does not wait for the old task of a slot is caught running
    /// both.
    pub async fn add_worker(&mut self, id: &'static str) {
        let admitted = self.write(move |tx| Ok(tx.create(worker_node(id.into()))?)).await;
        admitted.expect("no fault has begun");

        let machine = SimulatedExecutor::slow(TICK);
        machine.stop_slowly(STOP_TIME);
        machine.describe_as(description(id));

        let node = DataNode {
            machine,
            database: Rc::default(),
            disk: VolumeDisk::default(),
            agent: None,
            networks: None,
            proxy: ProxyChannels::default(),
        };
        self.nodes.insert(id, node);
        self.start(id);
    }

    /// Starts the daemon of a worker, unless it runs. A restarted daemon finds the processes, the
    /// task database and the volumes of the previous one, as on a real node.
    pub fn start(&mut self, id: &str) {
        let node = self.nodes.get_mut(id).expect("a worker");
        if node.agent.is_some() {
            return;
        }

        let facilities = NodeFacilities {
            storage: Some(Rc::new(node.disk.clone())),
            proxy: node.proxy.clone(),
            ingress: Some(Default::default()),
            networks: node.networks.clone(),
            vitals: None,
            logs: None,
        };
        node.agent = Some(Worker::with_parts(
            &self.cluster,
            id,
            node.machine.clone(),
            node.database.clone(),
            facilities,
        ));
    }

    /// Kills the daemon of a worker. Its tasks keep running, as they do behind a partition.
    pub fn kill(&mut self, id: &str) {
        if let Some(node) = self.nodes.get_mut(id)
            && let Some(agent) = node.agent.take()
        {
            agent.end();
        }
    }

    /// The IDs of all workers, also of those that the cluster has removed.
    pub fn workers(&self) -> Vec<&'static str> {
        self.nodes.keys().copied().collect()
    }

    /// The volumes of a worker.
    pub fn disk(&self, id: &str) -> &VolumeDisk {
        &self.nodes[id].disk
    }

    /// The newest state of the managers.
    pub fn view(&self) -> View {
        self.cluster.newest_view().unwrap_or_default()
    }

    /// Returns the workers that run a process of a slot such as `a_db.1`. The result is `w1` for
    /// one worker, `w1 w2` for two, and empty for none.
    pub fn hosts(&self, slot: &str) -> String {
        let runs_slot = |node| self.processes_on(node).any(|process| process.slot == slot);
        let hosts = self.nodes.iter().filter(|(_, node)| runs_slot(node));
        Vec::from_iter(hosts.map(|(id, _)| *id)).join(" ")
    }

    /// Lets the processes of a worker fail.
    pub fn crash_tasks(&self, id: &str) {
        let machine = &self.nodes[id].machine;
        for task in machine.running() {
            machine.exit(&task, 1);
        }
    }

    /// Returns the leader's interface for moving, selecting and releasing volumes, if a manager
    /// leads.
    pub fn calls(&mut self) -> Option<VolumeCalls> {
        let broker = self.cluster.leading()?.borrow().dispatcher()?.exec_broker().clone();
        let (store, _) = self.cluster.leader()?;

        Some(VolumeCalls {
            store,
            broker,
            now: Timestamp::default(),
            random: StdRng::seed_from_u64(self.random.random()).into(),
        })
    }

    /// The wall clock of the leader.
    pub fn now(&self) -> Timestamp {
        operator::now(&self.cluster)
    }

    /// Tries a transaction once, on the leader.
    pub async fn write(
        &self,
        change: impl FnOnce(&mut Transaction) -> Result<(), Error> + Send + 'static,
    ) -> Result<(), String> {
        let (store, _) = self.cluster.leader().ok_or("no manager leads")?;
        store.transact(change).await.map_err(|error| error.to_string())
    }

    /// Creates or updates the services of a compose file, with the names that they have in a stack
    /// `a`. Unlike a deployment, this writes them all in one transaction, without a revision or a
    /// rollout.
    pub async fn apply(&mut self, compose: &str) -> Result<(), String> {
        self.apply_as("a", compose, |_| {}).await
    }

    /// The same for any stack. `edit` can change each spec first.
    pub async fn apply_as(
        &mut self,
        stack: &str,
        compose: &str,
        edit: fn(&mut wire::ServiceSpec),
    ) -> Result<(), String> {
        let services = stacks::parse(stack, compose).map_err(|error| error.to_string())?.services;
        let now = self.now();
        let mut specs = Vec::from_iter(services.into_iter().map(|service| service.spec));
        specs.iter_mut().for_each(edit);
        let new_ids = Vec::from_iter(specs.iter().map(|_| ServiceId::random(&mut self.random)));

        self.write(move |tx| {
            for (spec, new_id) in specs.into_iter().zip(new_ids) {
                create_or_update(tx, new_id, spec, now)?;
            }
            Ok(())
        })
        .await
    }

    /// Removes all services.
    pub async fn remove_all(&self) -> Result<(), String> {
        self.write(|tx| {
            let ids = Vec::from_iter(tx.services().map(|service| service.id.to_string()));
            ids.iter().try_for_each(|id| service::remove(tx, id))
        })
        .await
    }

    /// Drains, pauses or activates a worker.
    pub async fn set_availability(
        &self,
        id: &str,
        availability: Availability,
    ) -> Result<(), String> {
        let id = id.into();
        self.write(move |tx| {
            let mut node = Node::clone(tx.node(&id).expect("a worker"));
            Arc::make_mut(&mut node.spec).set_availability(availability);
            Ok(tx.update(node)?)
        })
        .await
    }

    /// Lets time pass. Panics with the name of an invariant that does not hold.
    pub async fn watch(&mut self, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            sleep(TICK).await;
            self.tick();
        }
    }
}

impl Drop for DataWorld {
    /// Ends the agents of all workers, so that their actors do not outlive the scenario.
    fn drop(&mut self) {
        for id in self.workers() {
            self.kill(id);
        }
    }
}

/// Updates the service that a spec names, or creates the service with `new_id`. The spec's networks
/// are dropped unless they exist, because few scenarios need them.
fn create_or_update(
    tx: &mut Transaction,
    new_id: ServiceId,
    mut spec: wire::ServiceSpec,
    now: Timestamp,
) -> Result<(), Error> {
    spec.task
        .get_or_insert_default()
        .networks
        .retain(|network| tx.network(&network.target.as_str().into()).is_some());
    let valid = ValidService::try_from(Some(spec))?;
    let stored = tx.service_named(valid.name()).cloned();
    let id = stored.as_ref().map_or(&new_id, |service| &service.id);
    let valid = valid.with_settings(tx, id.as_str(), ClientProgram::Swarmctl)?;

    match stored {
        Some(old) => {
            service::update(tx, old.id.as_str(), old.meta.version, &valid, UpdateKind::Update, now)
        }
        None => service::create(tx, new_id, &valid, now),
    }
}

/// Describes a worker with four processors that runs processes and containers.
fn description(hostname: &str) -> wire::NodeDescription {
    let runtime =
        |name: &str| wire::PluginDescription { r#type: "Runtime".into(), name: name.into() };
    let plugins = vec![runtime("process"), runtime("docker")];

    let mut description = wire::NodeDescription {
        hostname: hostname.to_owned(),
        resources: Some(wire::Resources { nano_cpus: 4_000_000_000, ..Default::default() }),
        engine: Some(wire::EngineDescription { plugins, ..Default::default() }),
        ..Default::default()
    };
    // Without a version, the managers would take the node for a retired one, and give it no tasks.
    description.set_own_version();
    description
}
