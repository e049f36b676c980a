//! The overlay networks of simplified agents. Each node follows the network broker with the production code,
//! applies its updates after a delay, and stops tasks as the executor of containers does.

use std::{
    cell::{Ref, RefCell},
    collections::BTreeMap,
    mem,
    net::Ipv4Addr,
    ops::Range,
    rc::{Rc, Weak},
    time::Duration,
};

use actors::{
    agent::{
        follow_networks,
        traits::{Manager, NetworkChannels, WantedNetworks},
    },
    dispatcher::{DispatcherHandle, LocalSelector},
};
use futures_util::StreamExt;
use protocol::{
    id::{NodeId, TaskId},
    objects::TaskState,
    overlay::DataPath,
    swarm::{NetworkReport, NetworkUpdate, OverlayEndpoint, overlay_endpoint::State},
    wire::{EngineDescription, NodeDescription, PluginDescription},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    checkers::drains::{self, StaleRoute},
    cluster::Cluster,
    fleet::{AGENTS, Epoch, agent_id},
    worker::WORKER,
};

/// How long a node takes to apply an update, in milliseconds: usually, when it is busy, and when it is so
/// slow that the leader gives up.
const PROMPT_DELAY: Range<u64> = 1..50;
const BUSY_DELAY: Range<u64> = 50..1_500;
const SLOW_DELAY: Range<u64> = 2_000..4_000;

/// How often a node without updates looks at the kernel, which another node may have changed.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How long a task that stops waits for its drain.
const DRAINED_TIMEOUT: Duration = Duration::from_secs(3);

/// The nodes that describe a data path: all or none. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Routers(Rc<RefCell<RoutedMachines>>);

/// The state of all nodes and their machines.
#[derive(Default)]
pub(crate) struct RoutedMachines {
    pub(crate) nodes: BTreeMap<NodeId, Router>,
    /// The networks in each kernel, and the node that has written them.
    pub(crate) kernels: BTreeMap<Ipv4Addr, (NodeId, Rc<NetworkUpdate>)>,
    /// What the checker `drains` has yet to judge.
    stale_routes: Vec<StaleRoute>,
}

/// The part of a node that carries networks.
pub(crate) struct Router {
    pub(crate) path: DataPath,
    wanted: watch::Sender<WantedNetworks>,
    report: watch::Sender<NetworkReport>,
    /// The kernel, as this node last saw it.
    applied: Rc<NetworkUpdate>,
    /// The leader of the open stream, and the time of its first update.
    stream: Weak<(Epoch, Instant)>,
    pub(crate) stops: BTreeMap<TaskId, TaskStop>,
}

/// A task that stops, or has stopped.
pub(crate) struct TaskStop {
    pub(crate) began: Instant,
    /// Whether the node stops it on its own.
    pub(crate) is_withdrawn: bool,
    pub(crate) state: StopState,
}

/// How far a stop has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StopState {
    Waiting,
    /// The task has stopped after its node saw DRAINED.
    Drained,
    /// The task had no endpoint, or its node has given up.
    Undrained,
}

impl Routers {
    /// Gives all nodes a data path. The first two agents share a machine. The worker cannot route, nor can
    /// the last agent in every second seed.
    pub(crate) fn describe(&self, seed: u64) {
        let agents = (1..=AGENTS).map(|number| (agent_id(number), number.max(2)));
        for (id, machine) in agents.chain([(WORKER.into(), AGENTS + 1)]) {
            let path = DataPath {
                address: Ipv4Addr::new(192, 0, 2, machine as u8),
                mtu: 1_500 - 10 * machine as u32,
                obstacle: (machine + seed % 2 > AGENTS).then(|| "no nft".to_owned()),
            };
            let (wanted, report, applied, stream, stops) = Default::default();
            let router = Router { path, wanted, report, applied, stream, stops };
            self.0.borrow_mut().nodes.insert(id, router);
        }
    }

    /// Whether nodes have data paths.
    pub(crate) fn are_described(&self) -> bool {
        !self.machines().nodes.is_empty()
    }

    pub(crate) fn machines(&self) -> Ref<'_, RoutedMachines> {
        self.0.borrow()
    }

    /// Returns the stale routes since the last call.
    pub(crate) fn take_stale_routes(&self) -> Vec<StaleRoute> {
        mem::take(&mut self.0.borrow_mut().stale_routes)
    }

    /// The engine of a node that has a data path.
    pub(crate) fn engine(&self, id: &NodeId) -> Option<EngineDescription> {
        let labels = self.machines().nodes.get(id)?.path.labels();
        let plugin = |name: &str| PluginDescription { r#type: "Runtime".into(), name: name.into() };
        let plugins = vec![plugin("process"), plugin("docker")];
        let engine = Some(EngineDescription { labels, plugins, ..Default::default() });

        let mut description = NodeDescription { engine, ..Default::default() };
        description.set_own_version();
        description.engine
    }

    /// Whether the containers of a node join the ingress network.
    pub(crate) fn can_route(&self, id: &NodeId) -> bool {
        self.machines().nodes.get(id).is_some_and(|router| router.path.obstacle.is_none())
    }

    fn change<T>(&self, id: &NodeId, change: impl FnOnce(&mut Router) -> T) -> T {
        change(self.0.borrow_mut().nodes.get_mut(id).expect("it has a data path"))
    }
}

impl Router {
    /// The networks that the node has received.
    pub(crate) fn received(&self) -> Option<NetworkUpdate> {
        match &*self.wanted.borrow() {
            WantedNetworks::Known(networks) => Some(networks.clone()),
            WantedNetworks::Unknown | WantedNetworks::Unsupported => None,
        }
    }

    /// Since when the node has a stream from the current leader.
    pub(crate) fn connected_since(&self, cluster: &Cluster) -> Option<Instant> {
        let ((machine, term), since) = *self.stream.upgrade()?;
        let leader = cluster.leading()?.borrow();
        (leader.id == machine && leader.leads() == Some(term)).then_some(since)
    }

    /// Stops the tasks that are drained or have waited long enough. Returns whether any was drained.
    fn stop_tasks(&mut self, cluster: &Cluster) -> bool {
        let mut has_drained = false;
        for (id, stop) in self.stops.iter_mut().filter(|(_, it)| it.state == StopState::Waiting) {
            let states = Vec::from_iter(endpoints(&self.applied, id).map(OverlayEndpoint::state));
            if states.is_empty() {
                stop.state = StopState::Undrained;
            } else if stop.began.elapsed() > DRAINED_TIMEOUT {
                stop.state = StopState::Undrained;
                cluster.counts.count("seen: task gave up on its drain");
            } else if states.iter().all(|state| *state == State::Drained) {
                (stop.state, has_drained) = (StopState::Drained, true);
                cluster.trace.note("routers", format_args!("stop {id}"), "drained");
                cluster.counts.count(match stop.is_withdrawn {
                    true => "check: withdrawn tasks get no connections",
                    false => "check: drained tasks get no connections",
                });
            }
        }
        has_drained
    }
}

fn endpoints<'n>(
    networks: &'n NetworkUpdate,
    task: &'n TaskId,
) -> impl Iterator<Item = &'n OverlayEndpoint> {
    networks.networks.values().filter_map(|network| network.endpoints.get(task.as_str()))
}

/// Exchanges networks and reports with the leader of a session, until the future is dropped.
pub(crate) async fn follow(cluster: &Cluster, id: &NodeId, epoch: Epoch, of: &DispatcherHandle) {
    let Some(manager) = LocalSelector::new(id.clone(), of.clone()).leading() else { return };
    let listen = |reports| {
        let (cluster, id, mut open) = (cluster.clone(), id.clone(), None);
        let updates = Manager::listen_networks(&*manager, reports).inspect(move |update| {
            if update.is_ok() {
                let open = open.get_or_insert_with(|| Rc::new((epoch, Instant::now())));
                cluster.routers.change(&id, |router| router.stream = Rc::downgrade(open));
            } else if open.take().is_some() {
                cluster.counts.count("seen: networks interrupted");
            }
        });
        updates.boxed_local()
    };
    let channels = cluster.routers.change(id, |router| NetworkChannels {
        wanted: router.wanted.clone(),
        report: router.report.subscribe(),
        has_leader: Default::default(),
    });
    follow_networks(listen, channels).await;
}

/// Whether a running task can get the state `end` now. The first call begins its drain. A task that fails
/// counts as unhealthy, so its node withdraws it.
pub(crate) fn can_end(cluster: &Cluster, node: &NodeId, task: &TaskId, end: TaskState) -> bool {
    if !cluster.routers.are_described() || end == TaskState::COMPLETE {
        return true;
    }
    let (has_drained, state) = cluster.routers.change(node, |router| {
        router.stops.entry(task.clone()).or_insert_with(|| {
            let is_withdrawn = end == TaskState::FAILED;
            if is_withdrawn {
                router.report.send_modify(|report| report.withdrawn_tasks.push(task.to_string()));
            }
            TaskStop { began: Instant::now(), is_withdrawn, state: StopState::Waiting }
        });
        (router.stop_tasks(cluster), router.stops[task].state)
    });
    if has_drained {
        record_stale_routes(cluster);
    }
    state != StopState::Waiting
}

/// Applies the networks of one agent to its kernel, and reports their version.
pub(crate) async fn program(cluster: Cluster, number: u64, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed ^ 0x4e37 ^ (number << 32));
    let (id, routers) = (agent_id(number), &cluster.routers);
    let mut wanted = routers.change(&id, |router| router.wanted.subscribe());
    loop {
        let has_changed = timeout(WATCH_INTERVAL, wanted.changed()).await.is_ok();
        let Some(received) = routers.change(&id, |router| router.received()) else { continue };
        if has_changed {
            let delay = match cluster.fleet().has_faults().then(|| random.random_range(0..100)) {
                Some(0..3) => {
                    cluster.counts.count("fault: slow node");
                    SLOW_DELAY
                }
                Some(3..12) => BUSY_DELAY,
                Some(_) | None => PROMPT_DELAY,
            };
            sleep(Duration::from_millis(random.random_range(delay))).await;
        }
        apply(&cluster, &id, received);
        record_stale_routes(&cluster);
    }
}

/// Writes the networks of a node to its kernel, unless another node has written newer ones.
fn apply(cluster: &Cluster, id: &NodeId, received: NetworkUpdate) {
    let RoutedMachines { nodes, kernels, .. } = &mut *cluster.routers.0.borrow_mut();
    let router = nodes.get_mut(id).expect("it has a data path");
    let (writer, kernel) = kernels.entry(router.path.address).or_default();
    if writer == id || received.version > kernel.version {
        (*writer, *kernel) = (id.clone(), Rc::new(received));
    } else if received.version < kernel.version {
        cluster.counts.count("seen: another node of the machine was ahead");
    }
    router.applied = kernel.clone();
    let version = kernel.version;
    if router.report.send_if_modified(|it| mem::replace(&mut it.applied, version) != version) {
        cluster.trace.note(id, format_args!("networks {version:#x}"), "applied");
    }
    router.stop_tasks(cluster);
}

fn record_stale_routes(cluster: &Cluster) {
    let found = drains::stale_routes(cluster, &cluster.routers.machines());
    cluster.routers.0.borrow_mut().stale_routes.extend(found);
}
