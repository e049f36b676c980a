//! One machine of the cluster. Its disk survives the crashes of its processes. A machine that was removed
//! from the raft group can join it again as a new member, with a new disk.

pub(crate) mod listener;

use std::{cell::RefCell, rc::Rc, sync::Arc, time::Duration};

use actors::{
    backups::traits::SharedBackupStorage,
    ca::logic::Subject,
    dispatcher::DispatcherHandle,
    environment::{Entropy, Environment},
    leadership::{FatalError, Leadership},
    log::{
        LogIdentity as LogMember, Options,
        simulated::{Crash, DiskBehavior, SimulatedDisk, TestCipher, UnsyncedLoss},
    },
    raft::{Config, Error, GroupMember, RaftDependencies, RaftGroup, RaftNode, write_log},
    roles,
    store::{MemoryStore, Store, View},
    supervision::{
        ActorRegistry, ActorState, Address, RestartBudget, Tree, testing::cancel_panics,
    },
    tree::{CoreTree, LeaderDependencies, LogTree, LoopsTree},
};

use self::listener::Listener;
use crate::{
    clock::WallClock,
    counts::Counts,
    identity::{self, Identity},
    network::Network,
    node::FirstManager,
    storage::Storage,
    subscriber::{ReceivedChanges, Subscriber},
    trace::Trace,
};

/// High enough that only the faults of a run end a member, never an exhausted restart budget.
const BUDGET: RestartBudget = RestartBudget { restarts: 1_000, window: Duration::from_secs(60) };

/// After how many entries a member writes a snapshot. The number is low, so that a minute of a run has
/// several.
pub const SNAPSHOT_INTERVAL: u64 = 40;
/// How many log entries remain after a snapshot.
pub const ENTRIES_KEPT: u64 = 10;

/// All claims of leadership, by raft ID and term.
pub type Claims = Rc<RefCell<Vec<(u64, u64)>>>;

/// The role of a machine in the raft group, as far as the simulation knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MachineRole {
    /// The machine was never a member.
    Outside,
    /// The machine is a member.
    Member,
    /// The machine was removed. Its disk is unchanged.
    Removed,
}

/// A simulated machine.
pub struct SimulatedMachine {
    /// The number by which faults and scenarios refer to the machine. It is also the raft ID of a founder.
    pub id: u64,
    /// The certificate that it presents, if machines have certificates.
    identity: Option<Identity>,
    /// Its role in the raft group.
    pub role: MachineRole,
    /// Whether it runs the control loops while it is the leader.
    pub has_loops: bool,
    /// What its CSI plugin controls.
    pub(crate) storage: Storage,
    /// Its way to the destination of backups, if it has one.
    pub(crate) backup_storage: Option<SharedBackupStorage>,
    config: Config,
    /// The clock keeps running when the process ends.
    clock: WallClock,
    disk: SimulatedDisk,
    /// The current behavior of its disk.
    disk_behavior: DiskBehavior,
    /// How often it has become a member.
    memberships: u64,
    damage: UnsyncedLoss,
    network: Network,
    counts: Counts,
    trace: Trace,
    claims: Claims,
    /// How often it was started.
    pub incarnations: u64,
    disk_is_broken: bool,
    /// Whether the disk was broken since the last start.
    disk_has_failed: bool,
    alive: Option<RunningMachine>,
}

struct RunningMachine {
    tree: Tree,
    registry: ActorRegistry,
    core: CoreTree,
    leads: Rc<RefCell<Option<u64>>>,
    /// Why its process ended, if it did.
    end: Rc<RefCell<Option<Error>>>,
    /// What its subscriber has received.
    received: Rc<RefCell<ReceivedChanges>>,
    dispatcher: DispatcherHandle,
    /// The last published state of its raft group.
    group: RaftGroup,
}

/// The node ID of a machine.
pub fn node_id(id: u64) -> String {
    format!("node-{id}")
}

/// The advertised address of a machine.
pub fn address(id: u64) -> String {
    format!("node-{id}:4242")
}

impl SimulatedMachine {
    /// A machine that was never started. A founder is a member.
    pub fn new(
        id: u64,
        founders: &[GroupMember],
        seed: u64,
        network: Network,
        counts: Counts,
        trace: Trace,
        claims: Claims,
    ) -> Self {
        let founds = founders.iter().any(|founder| founder.raft_id == id);
        let member = LogMember {
            raft_id: if founds { id } else { 0 },
            node_id: node_id(id),
            cluster_id: "cluster".to_owned(),
        };
        let config = Config {
            initial_members: if founds { founders.to_vec() } else { Vec::new() },
            snapshot_interval: SNAPSHOT_INTERVAL,
            snapshot_bytes: 1 << 20,
            entries_kept: ENTRIES_KEPT,
            ..Config::single_member(member, address(id), seed)
        };
        Self {
            id,
            identity: None,
            role: if founds { MachineRole::Member } else { MachineRole::Outside },
            has_loops: false,
            storage: Storage::default(),
            backup_storage: None,
            config,
            clock: WallClock::new(),
            disk: SimulatedDisk::new(seed.wrapping_add(id)),
            disk_behavior: DiskBehavior::default(),
            memberships: 0,
            damage: UnsyncedLoss::default(),
            network,
            counts,
            trace,
            claims,
            incarnations: 0,
            disk_is_broken: false,
            disk_has_failed: false,
            alive: None,
        }
    }

    /// Makes the machine a member. It starts with an empty disk and receives everything from the leader.
    pub fn join_group(&mut self, raft_id: u64) {
        self.crash(Crash::Process);
        self.memberships += 1;
        let seed = self.config.seed.wrapping_add(self.id + 100 * self.memberships);
        self.disk = SimulatedDisk::new(seed);
        self.disk.set_behavior(self.disk_behavior.clone());
        self.damage = UnsyncedLoss::default();
        self.config.member.raft_id = raft_id;
        self.config.member.node_id = self.node_id();
        self.config.initial_members.clear();
        self.role = MachineRole::Member;
    }

    /// Writes the log of a sole manager with these objects to its empty disk, as `swarmd restore` does.
    pub(crate) fn restore_log(&self, view: View) -> impl Future<Output = ()> + use<> {
        let disk = self.disk.clone();
        let member = self.config.member.clone();
        let address = address(self.id);

        async move {
            let tree = Tree::root("restore", BUDGET, ActorRegistry::default(), drop);
            let LogTree { writer } =
                LogTree::start(&tree, disk.mount(), TestCipher { key: 7 }, Options::default());
            write_log(&writer, member, address, &view).await.expect("the disk is sound");

            tree.abort();
            disk.crash(Crash::Power);
        }
    }

    /// Ends the membership of the machine. Its process continues as that of a worker.
    pub fn leave_group(&mut self) {
        self.role = MachineRole::Removed;
        let Some(RunningMachine { tree, .. }) = self.alive.take() else { return };
        self.trace.note(format_args!("m{}", self.id), "retires", "");
        tree.abort();
        cancel_panics(&self.path(""));
        self.network.detach(self.raft_id());
        self.disk.crash(Crash::Process);
    }

    /// Sets the certificate that the machine presents.
    pub fn show(&mut self, identity: Option<Identity>) {
        let text = identity.as_ref().map_or_else(String::new, |shown| {
            format!("{} {:?}", shown.subject.node_id, shown.subject.role)
        });
        self.trace.note(format_args!("m{}", self.id), "shows", text);
        self.identity = identity;
    }

    /// The certificate that the machine presents.
    pub fn identity(&self) -> Option<Identity> {
        self.identity.clone()
    }

    /// The node, the role and the cluster in that certificate.
    pub fn subject(&self) -> Option<&Subject> {
        self.identity.as_ref().map(|shown| &shown.subject)
    }

    /// The node ID of the machine: that of its certificate, if it has one.
    pub fn node_id(&self) -> String {
        let shown = self.subject().map(|subject| subject.node_id.to_string());
        shown.unwrap_or_else(|| node_id(self.id))
    }

    /// The last published state of its raft group, while it runs.
    pub fn raft_group(&self) -> Option<RaftGroup> {
        self.alive.as_ref().map(|alive| alive.group.clone())
    }

    /// Its raft ID; 0 if it was never a member.
    pub fn raft_id(&self) -> u64 {
        self.config.member.raft_id
    }

    /// Its wall clock.
    pub fn clock(&self) -> &WallClock {
        &self.clock
    }

    /// Whether it runs.
    pub fn is_alive(&self) -> bool {
        self.alive.is_some()
    }

    /// Starts the machine.
    pub async fn start(&mut self) {
        self.trace.note(
            format_args!("m{}", self.id),
            "starts",
            format_args!("life {}", self.incarnations + 1),
        );
        let registry = ActorRegistry::default();
        let tree = Tree::root(&format!("m{}", self.id), BUDGET, registry.clone(), |lost| {
            panic!("{lost}");
        });
        let options = Options { segment_bytes: 16 * 1024, ..Options::default() };
        let log = tree.subtree("log", BUDGET);
        let LogTree { writer } =
            LogTree::start(&log, self.disk.mount(), TestCipher { key: 7 }, options);
        let leads = Rc::<RefCell<Option<u64>>>::default();
        let end = Rc::<RefCell<Option<Error>>>::default();
        // Every start of every member needs random numbers of its own.
        let entropy = self.config.seed.wrapping_add(self.id << 32 | self.incarnations << 40);
        let environment =
            Environment { clock: Arc::new(self.clock.clone()), entropy: Entropy::new(entropy) };
        let (group, raft) = (RaftGroup::default(), roles::RaftClient::default());
        let dispatcher = DispatcherHandle::new(group.clone());
        let (network, id) = (self.network.clone(), self.id);
        network.name(self.raft_id(), id);
        let link = async |store: &Store, memory, published| {
            let loops = self.has_loops.then(|| {
                let parts = LeaderDependencies {
                    authorities: None,
                    backup_storage: self.backup_storage.clone(),
                    node_id: self.node_id().into(),
                    environment: environment.clone(),
                    dispatcher_handle: dispatcher.clone(),
                    signer: identity::signer(),
                    raft: raft.clone(),
                    csi: self.storage.controllers(),
                };
                let on_fatal = Arc::new(|fatal: FatalError| panic!("loops: {fatal}"));
                let loops =
                    LoopsTree::start(&tree, store.clone(), parts, Box::new(FirstManager), on_fatal);
                (store.clone(), loops.leadership)
            });
            let listener = self.listener(&tree, &leads, &end, loops);
            RaftDependencies {
                log: writer,
                store: memory,
                published,
                group: group.clone(),
                transport: network.transport(id),
                leadership: listener.recipient(),
                ended: listener.recipient(),
            }
        };
        let core = CoreTree::start(&tree, &environment, self.config.clone(), link).await;
        raft.bind(core.raft.recipient(), core.raft.recipient());
        self.network.attach(self.raft_id(), core.raft.clone());
        self.incarnations += 1;
        self.disk_has_failed = self.disk_is_broken;
        let received = Rc::<RefCell<ReceivedChanges>>::default();
        let shared = received.clone();
        let subscriber = tree.child("subscriber", move |_| Subscriber { received: shared.clone() });
        core.store.subscribe("subscriber", subscriber.recipient());
        self.alive =
            Some(RunningMachine { tree, registry, core, leads, end, received, dispatcher, group });
    }

    fn listener(
        &self,
        tree: &Tree,
        leads: &Rc<RefCell<Option<u64>>>,
        end: &Rc<RefCell<Option<Error>>>,
        loops: Option<(Store, Address<Leadership>)>,
    ) -> Address<Listener> {
        let (id, raft_id, claims) = (self.id, self.raft_id(), self.claims.clone());
        let (leads, end, founders) =
            (leads.clone(), end.clone(), self.config.initial_members.clone());
        let (counts, trace) = (self.counts.clone(), self.trace.clone());
        tree.child("listener", move |_| Listener {
            id,
            raft_id,
            leads: leads.clone(),
            end: end.clone(),
            loops: loops.clone(),
            founders: founders.clone(),
            claims: claims.clone(),
            counts: counts.clone(),
            trace: trace.clone(),
        })
    }

    /// Ends the process at once, and damages the disk as such a crash does.
    pub fn crash(&mut self, crash: Crash) {
        let Some(RunningMachine { tree, .. }) = self.alive.take() else { return };
        self.trace.note(format_args!("m{}", self.id), "crashes", format_args!("{crash:?}"));
        tree.abort();
        cancel_panics(&self.path(""));
        self.network.detach(self.raft_id());
        if crash == Crash::Process {
            self.network.close(self.raft_id());
        }
        self.disk.crash(crash);
        self.counts.count(match crash {
            Crash::Process => "fault: crash of a process",
            Crash::Power => "fault: crash of a machine",
        });
        let damage = self.disk.unsynced_loss();
        self.counts.add("fault: disk lost a write", damage.lost - self.damage.lost);
        self.counts.add("fault: disk tore a write", damage.torn - self.damage.torn);
        self.counts.add("fault: disk reordered writes", damage.reordered - self.damage.reordered);
        self.counts.add("fault: disk undid a name", damage.names - self.damage.names);
        self.damage = damage;
    }

    /// Changes how its disk behaves.
    pub fn set_disk(&mut self, behavior: DiskBehavior) {
        self.disk_is_broken = behavior.broken.is_some() || behavior.changes_until_off.is_some();
        self.disk_has_failed |= self.disk_is_broken;
        self.disk_behavior = behavior.clone();
        self.disk.set_behavior(behavior);
    }

    /// Its disk, which outlasts a crash.
    pub fn disk(&self) -> SimulatedDisk {
        self.disk.clone()
    }

    /// The number of changes to its disk, across restarts.
    pub fn disk_changes(&self) -> u64 {
        self.disk.changes()
    }

    /// Why its process ended, if it did.
    pub fn end(&self) -> Option<Error> {
        self.alive.as_ref().and_then(|alive| alive.end.borrow().clone())
    }

    /// Whether it has ended because it is no longer a member.
    pub fn knows_removal(&self) -> bool {
        matches!(self.end(), Some(Error::Removed(_)))
    }

    /// Whether its disk was broken since the last start.
    pub fn disk_has_failed(&self) -> bool {
        self.disk_has_failed
    }

    /// The path of one of its actors in the supervision tree.
    pub fn path(&self, actor: &str) -> String {
        format!("m{}/{actor}", self.id)
    }

    /// Its store, while it runs.
    pub fn store(&self) -> Option<Store> {
        self.alive.as_ref().map(|alive| alive.core.store.clone())
    }

    /// The actor of its store, while it runs, for the requests that only raft sends.
    pub fn memory(&self) -> Option<Address<MemoryStore>> {
        self.alive.as_ref().map(|alive| alive.core.memory.clone())
    }

    /// Its raft actor, while it runs.
    pub fn peer(&self) -> Option<Address<RaftNode>> {
        self.alive.as_ref().map(|alive| alive.core.raft.clone())
    }

    /// The last failure of each of its actors since the last start.
    pub fn deaths(&self) -> Vec<String> {
        let reports = self.alive.iter().flat_map(|alive| alive.registry.report());
        reports.filter_map(|report| report.last_failure).collect()
    }

    /// What its subscriber has received since the last start.
    pub fn received(&self) -> Option<Rc<RefCell<ReceivedChanges>>> {
        self.alive.as_ref().map(|alive| alive.received.clone())
    }

    /// The number of queued messages of each of its actors.
    pub fn mailboxes(&self) -> Vec<(String, usize)> {
        let reports = self.alive.iter().flat_map(|alive| alive.registry.report());
        reports.map(|report| (report.path, report.mailbox_depth)).collect()
    }

    /// The handle of its dispatcher, while it runs.
    pub fn dispatcher(&self) -> Option<DispatcherHandle> {
        self.alive.as_ref().map(|alive| alive.dispatcher.clone())
    }

    /// The paths of the actors of the control loops that run here.
    pub fn loops(&self) -> Vec<String> {
        let reports = self.alive.iter().flat_map(|alive| alive.registry.report());
        let loops = self.path("leader/");
        let live = reports.filter(|report| report.state != ActorState::Stopped);
        live.map(|report| report.path).filter(|path| path.starts_with(&loops)).collect()
    }

    /// Returns the paths of all actors of the machine. A machine that is down has none.
    pub(crate) fn actors(&self) -> Vec<String> {
        let Some(alive) = &self.alive else { return Vec::new() };
        alive.registry.report().into_iter().map(|report| report.path).collect()
    }

    /// Whether one of its actors has failed and waits for its restart.
    pub(crate) fn is_backing_off(&self, actor: &str) -> bool {
        let mut reports = self.alive.iter().flat_map(|alive| alive.registry.report());
        let path = self.path(actor);
        reports.any(|report| report.path == path && report.state == ActorState::BackingOff)
    }

    /// The term in which it claims to be the leader.
    pub fn leads(&self) -> Option<u64> {
        self.alive.as_ref().and_then(|alive| *alive.leads.borrow())
    }
}
