//! The actor that programs the kernel: after every update of the leader, and regularly to repair
//! drift. It also reports a firewall that blocks containers, and provides the machine's public key
//! for WireGuard.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::Ipv4Addr,
    panic::resume_unwind,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use actix::{Actor, Context, Handler, Message, ResponseFuture};
use actors_agent::agent::{AbortOnDrop, traits::WantedNetworks};
use actors_runtime::supervised;
use node_os::blocking::spawn_blocking;
use protocol::{
    overlay::TunnelKey,
    swarm::{NetworkCheckResult, NetworkProblem, NetworkReport, OverlayPort},
};
use tokio::{
    sync::{Mutex, OnceCell, watch},
    time::{Instant, sleep},
};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

use crate::{
    apply::{AppliedNetworks, ApplyDepth, MachineNode, problem},
    data_path::AddressSources,
    kernel::{namespace::within, ping::failed_peers, probe::probe, wireguard::probe_encryption},
    logic::TCP,
    machine::Machine,
    surroundings::firewall_obstacle,
};

/// How often the rules of the host, the resolver and ports that other programs hold are looked at.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How often everything is compared with the kernel.
const REPAIR_INTERVAL: Duration = Duration::from_secs(10);

/// The most problems in one report.
const PROBLEMS_MAX: usize = 1000;

/// The settings of a node's network.
pub struct Config {
    /// The ID of the node's cluster.
    pub cluster_id: String,
    /// The ID of the node.
    pub node_id: String,
    /// A folder of the node's own in its state directory.
    pub folder: PathBuf,
    /// The program that calls [`crate::resolver::main`].
    pub program: PathBuf,
    /// The only address with published ports. A loopback address stands for all of them.
    pub publish_address: Option<Ipv4Addr>,
    /// Returns what the data path address depends on.
    pub address_sources: Box<dyn Fn() -> AddressSources + Send + Sync>,
    /// The published TCP ports of processes that the node cannot open, each with the reason.
    pub closed_ports: watch::Receiver<BTreeMap<u16, String>>,
}

/// What the actor and the handle share. It survives restarts of the actor.
pub(crate) struct SharedNetwork {
    pub(crate) config: Config,
    pub(crate) node: MachineNode,
    pub(crate) wanted: watch::Sender<WantedNetworks>,
    pub(crate) applied: watch::Sender<AppliedNetworks>,
    pub(crate) report: watch::Sender<NetworkReport>,
    pub(crate) has_leader: watch::Sender<bool>,
    /// The tasks of other machines that do not answer pings.
    pub(crate) unreachable: watch::Sender<BTreeSet<String>>,
    /// Those tasks, and the withdrawn ones of the report.
    pub(crate) excluded: watch::Sender<Vec<String>>,
    /// Says that the gateway bridge has changed, so that the routers follow without delay.
    pub(crate) bridge_changes: watch::Sender<()>,
    /// The value of `excluded` at the last attempt to apply it.
    applied_exclusions: watch::Sender<Vec<String>>,
    /// The version of `wanted` at the last attempt to apply it.
    version: AtomicU64,
    /// Whether the kernel and `nft` have everything that routers need.
    is_capable: Mutex<bool>,
    /// Set once the kernel is known to have WireGuard.
    can_encrypt: OnceCell<()>,
    firewall: watch::Sender<FirewallFinding>,
    /// Whether the node has left. Locked while the kernel is programmed.
    has_left: Arc<Mutex<bool>>,
}

/// Runs work that blocks on a thread of the runtime.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// The result of the last inspection of the firewall.
#[derive(Debug, Default)]
struct FirewallFinding {
    /// The generation of nftables that was inspected.
    generation: u32,
    /// What the firewall drops, as a message for the operator.
    obstacle: Option<String>,
}

impl SharedNetwork {
    pub(crate) fn new(config: Config) -> Self {
        let node = MachineNode {
            machine: Machine::current(),
            cluster_id: config.cluster_id.clone(),
            node_id: config.node_id.clone(),
            marker: config.folder.join(format!("node-{}", config.node_id)),
            publish_address: config.publish_address,
            program: config.program.clone(),
        };
        Self {
            config,
            node,
            wanted: watch::Sender::default(),
            applied: watch::Sender::default(),
            report: watch::Sender::default(),
            has_leader: watch::Sender::default(),
            unreachable: watch::Sender::default(),
            excluded: watch::Sender::default(),
            bridge_changes: watch::Sender::default(),
            applied_exclusions: watch::Sender::default(),
            version: AtomicU64::new(0),
            is_capable: Mutex::default(),
            can_encrypt: OnceCell::new(),
            firewall: watch::Sender::default(),
            has_left: Arc::default(),
        }
    }

    /// Follows a change of the withdrawn or the unreachable tasks.
    pub(crate) fn update_exclusions(&self) {
        self.excluded.send_if_modified(|excluded| {
            let mut tasks = self.report.borrow().withdrawn_tasks.clone();
            tasks.extend(self.unreachable.borrow().iter().cloned());
            std::mem::replace(excluded, tasks) != *excluded
        });
    }

    /// Fails if the machine lacks something that routers need. Only a success is remembered.
    pub(crate) async fn probe(&self) -> io::Result<()> {
        let mut is_capable = self.is_capable.lock().await;
        if !*is_capable {
            blocking(probe).await?;
            *is_capable = true;
        }
        Ok(())
    }

    /// Returns the machine's public key for WireGuard. Fails if the machine cannot run routers or
    /// WireGuard.
    pub(crate) async fn public_key(&self) -> io::Result<TunnelKey> {
        self.probe().await?;
        self.can_encrypt.get_or_try_init(|| blocking(probe_encryption)).await?;
        Ok(x25519(self.node.machine.private_key()?, X25519_BASEPOINT_BYTES))
    }

    /// Inspects the firewall again if nftables has changed, and reports the result to the leader.
    /// An obstacle, which is a chain that drops the traffic of containers, is logged only when it
    /// is new.
    async fn inspect_firewall(&self) {
        // The generation is the kernel's count of changes to nftables, or 0 while our rules are not
        // in place.
        let generation = self.applied.borrow().state.host_generation;
        if generation == self.firewall.borrow().generation {
            return;
        }

        let has_host_rules = generation != 0;
        let obstacle = if has_host_rules { blocking(firewall_obstacle).await } else { None };
        let last =
            self.firewall.send_replace(FirewallFinding { generation, obstacle: obstacle.clone() });

        if obstacle != last.obstacle
            && let Some(error) = obstacle
        {
            tracing::warn!(error, "firewall blocks containers");
        }
        self.report_applied();
    }

    /// Whether nothing is left to do. This costs the same with any number of services.
    async fn is_settled(&self) -> bool {
        let (generation, bridge) = {
            let applied = self.applied.borrow();
            let is_current = match &*self.wanted.borrow() {
                WantedNetworks::Known(wanted) => {
                    wanted.version == self.version.load(Ordering::Relaxed)
                }
                WantedNetworks::Unknown | WantedNetworks::Unsupported => true,
            };
            if !is_current || !applied.problems.is_empty() || applied.state.routers.is_empty() {
                return is_current && applied.problems.is_empty();
            }
            (applied.state.host_generation, applied.state.bridge())
        };
        let node = self.node.clone();
        blocking(move || node.is_intact(generation, bridge)).await
    }

    /// Applies the last networks of the leader, and publishes the result.
    async fn apply(&self, depth: ApplyDepth) {
        let withdrawn = self.excluded.borrow().clone();
        let has_same_exclusions =
            self.applied_exclusions.send_replace(withdrawn.clone()) == withdrawn;
        if depth == ApplyDepth::Change && has_same_exclusions && self.is_settled().await {
            return self.report_applied();
        }

        let wanted = match &*self.wanted.borrow() {
            WantedNetworks::Known(networks) => Some(networks.clone()),
            WantedNetworks::Unknown | WantedNetworks::Unsupported => None,
        };
        let version = wanted.as_ref().map_or(0, |wanted| wanted.version);
        let ids = Vec::from_iter(wanted.iter().flat_map(|wanted| wanted.networks.keys().cloned()));
        let (node, has_left) = (self.node.clone(), self.has_left.clone().lock_owned().await);
        let last = self.applied.borrow().clone();
        let result = blocking(move || match *has_left {
            true => Ok(AppliedNetworks::default()),
            false => node.apply(last, wanted, &withdrawn, depth),
        });
        let applied = result.await.unwrap_or_else(|error| {
            let ids = if ids.is_empty() { vec![String::new()] } else { ids };
            let problems = ids.iter().map(|id| problem(id, &error)).collect();
            self.applied.borrow().with_problems(problems)
        });

        self.version.store(version, Ordering::Relaxed);
        self.publish(applied);
        self.inspect_firewall().await;
    }

    fn publish(&self, applied: AppliedNetworks) {
        let known = self.applied.borrow().problems.clone();
        for problem in applied.problems.iter().filter(|problem| !known.contains(problem)) {
            let NetworkProblem { network_id, port, error } = problem;
            match port.map(|port| port.published) {
                Some(port) => tracing::warn!(port, error, "published port unavailable, retrying"),
                None => tracing::warn!(network_id, error, "overlay network failed, retrying"),
            }
        }
        self.applied.send_if_modified(|known| std::mem::replace(known, applied) != *known);
        self.report_applied();
    }

    fn report_applied(&self) {
        let closed = self.config.closed_ports.borrow().clone();
        let closed = closed.into_iter().map(|(port, error)| NetworkProblem {
            port: Some(OverlayPort { protocol: TCP.into(), published: port.into(), target: 0 }),
            ..problem("", &error)
        });
        let (problems, version) = {
            let applied = self.applied.borrow();
            let firewall = self.firewall.borrow().obstacle.as_ref().map(|error| problem("", error));
            let problems =
                applied.problems.iter().cloned().chain(firewall).chain(closed).take(PROBLEMS_MAX);
            let is_complete = applied.state.routers.len() == applied.state.networks.networks.len();
            (problems.collect(), is_complete.then_some(applied.state.networks.version))
        };

        self.report.send_if_modified(|report| {
            let new = NetworkReport {
                applied: version.unwrap_or(report.applied),
                problems,
                ..report.clone()
            };
            std::mem::replace(report, new) != *report
        });
    }
}

/// Keeps the kernel in line with the networks of the leader.
pub(crate) struct NetworkProgrammer {
    shared: Arc<SharedNetwork>,
    next_repair: Option<Instant>,
    /// Programs the kernel, then waits for the next reason to.
    step: Option<AbortOnDrop>,
    /// The number of the last check, and its work.
    check: Option<(u64, AbortOnDrop)>,
}

supervised!(NetworkProgrammer, mailbox = 4);

/// The node leaves its cluster. The reply says that its part of the machine is removed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct LeaveMachine;

impl Actor for NetworkProgrammer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.step(ctx);
    }
}

impl Handler<LeaveMachine> for NetworkProgrammer {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: LeaveMachine, _: &mut Self::Context) -> Self::Result {
        let (node, has_left) = (self.shared.node.clone(), self.shared.has_left.clone());
        Box::pin(async move {
            let mut has_left = has_left.lock().await;
            *has_left = true;
            if let Err(error) = blocking(move || node.leave()).await {
                tracing::warn!(%error, "removal of overlay networks failed");
            }
        })
    }
}

impl NetworkProgrammer {
    pub(crate) fn new(shared: Arc<SharedNetwork>) -> Self {
        Self { shared, next_repair: None, step: None, check: None }
    }

    fn step(&mut self, ctx: &mut Context<Self>) {
        let now = Instant::now();
        let depth = match self.next_repair {
            None => ApplyDepth::Start,
            Some(due) if due <= now => ApplyDepth::Repair,
            Some(_) => ApplyDepth::Change,
        };
        if depth >= ApplyDepth::Repair {
            self.next_repair = Some(now + REPAIR_INTERVAL);
        }
        let (shared, mut wanted) = (self.shared.clone(), self.shared.wanted.subscribe());
        let mut closed_ports = shared.config.closed_ports.clone();
        closed_ports.mark_unchanged();
        let mut excluded = shared.excluded.subscribe();
        let mut bridge_changes = shared.bridge_changes.subscribe();
        let applied = async move { shared.apply(depth).await };
        let changed = async move {
            tokio::select! {
                biased;
                _ = wanted.changed() => {}
                _ = excluded.changed() => {}
                _ = bridge_changes.changed() => {}
                Ok(()) = closed_ports.changed() => {}
                () = sleep(WATCH_INTERVAL) => {}
            }
        };
        self.step = Some(AbortOnDrop::spawn(ctx, applied, |programmer: &mut Self, (), ctx| {
            programmer.start_check(ctx);
            let next = |programmer: &mut Self, (), ctx: &mut Context<Self>| programmer.step(ctx);
            programmer.step = Some(AbortOnDrop::spawn(ctx, changed, next));
        }));
    }

    /// Starts the check that the leader asks for, unless it has been started.
    fn start_check(&mut self, ctx: &mut Context<Self>) {
        let applied = self.shared.applied.borrow();
        let mut networks = applied.state.networks.networks.iter();
        let checked = networks
            .find_map(|(id, it)| Some((id, it.settings.as_ref().filter(|it| it.check != 0)?)));
        let last = self.check.as_ref().map(|(number, _)| *number);
        let Some((id, settings)) = checked.filter(|(_, it)| Some(it.check) != last) else { return };

        let failure = applied.problems.iter().find(|problem| problem.network_id == *id);
        let failure = failure.map(|problem| io::Error::other(problem.error.clone()));
        let peers = settings.hosts.iter().filter(|host| **host != applied.state.networks.host);
        let peers = Vec::from_iter(peers.map(|host| Ipv4Addr::from(*host)));
        let (node, check) = (self.shared.node.clone(), settings.check);
        let (vxlan_id, mtu) = (settings.vxlan_id, settings.mtu);
        let pinged = blocking(move || {
            failure.map_or(Ok(()), Err)?;
            let namespace = node.open_namespace(vxlan_id).ok_or(io::ErrorKind::NotFound)?;
            within(&namespace, || failed_peers(&peers, mtu))
        });

        let work = AbortOnDrop::spawn(ctx, pinged, move |programmer: &mut Self, result, _| {
            let error = result.as_ref().err().map(io::Error::to_string).unwrap_or_default();
            let firewall = programmer.shared.firewall.borrow().obstacle.clone().unwrap_or_default();
            let result = NetworkCheckResult {
                check,
                failed_hosts: result.unwrap_or_default(),
                error,
                firewall,
            };
            programmer.shared.report.send_modify(|report| report.check = Some(result));
        });
        self.check = Some((check, work));
    }
}
