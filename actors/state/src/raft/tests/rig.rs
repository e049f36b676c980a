//! Machines with a simulated disk, and a network that can be partitioned.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use actix::{Actor, Context, Handler};
use actors_runtime::{
    environment::testing::environment,
    supervised,
    supervision::{ActorRegistry, Address, RestartBudget, Tree},
};
use protocol::{objects::Service, raftpb, wire};
use tokio::{sync::mpsc, task::LocalSet, time::sleep};

use crate::{
    log::{
        self, Options, Writer,
        simulated::{Crash, SimulatedDisk, TestCipher},
    },
    raft::{
        Config, DeliveryReport, DeliveryStatus, Error, GroupMember, LeadershipChanged, MemberAdded,
        MemberRemoved, MessageAction, ProcessMessage, RaftDependencies, RaftGroup, RaftNode,
        RaftStopped, Transport,
    },
    store::{self, CommittedState, MemoryStore, Store, TransactError},
};

const BUDGET: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

pub(super) fn run(test: impl AsyncFnOnce()) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), test());
}

pub(super) fn create(
    store: &Store,
    name: &str,
) -> impl Future<Output = Result<(), TransactError<store::Error>>> + use<> {
    let annotations = wire::Annotations { name: name.to_owned(), ..Default::default() };
    let spec = wire::ServiceSpec { annotations: Some(annotations), ..Default::default() };
    let service = wire::Service { id: name.to_owned(), spec: Some(spec), ..Default::default() };
    store.transact(move |tx| tx.create(Service::from(service)))
}

/// Creates services with these numbers, one after the other.
pub(super) async fn create_each(store: &Store, numbers: Range<usize>) {
    for number in numbers {
        create(store, &format!("s{number:03}")).await.expect("written");
    }
}

/// Creates services of about a kilobyte each, 200 in a transaction.
pub(super) async fn create_many(store: &Store, count: usize) {
    for first in (0..count).step_by(200) {
        let services = (first..(first + 200).min(count)).map(large);
        let services: Vec<Service> = services.collect();
        let created = store
            .transact(move |tx| services.into_iter().try_for_each(|service| tx.create(service)));
        created.await.expect("written");
    }
}

/// A service of about a kilobyte.
pub(super) fn large(number: usize) -> Service {
    let labels = [("text".to_owned(), "x".repeat(1_000))].into();
    let annotations =
        wire::Annotations { name: format!("s{number:05}"), labels, ..Default::default() };
    let spec = wire::ServiceSpec { annotations: Some(annotations), ..Default::default() };
    wire::Service { id: format!("s{number:05}"), spec: Some(spec), ..Default::default() }.into()
}

/// Records what the raft actor announces.
struct Listener {
    leads: Rc<RefCell<Option<u64>>>,
    told: Rc<RefCell<Vec<Option<u64>>>>,
    ended: Rc<RefCell<Vec<Error>>>,
}

impl Actor for Listener {
    type Context = Context<Self>;
}

supervised!(Listener, mailbox = 16);

impl Handler<LeadershipChanged> for Listener {
    type Result = ();

    fn handle(&mut self, changed: LeadershipChanged, _: &mut Context<Self>) {
        *self.leads.borrow_mut() = changed.term;
        self.told.borrow_mut().push(changed.term);
    }
}

impl Handler<RaftStopped> for Listener {
    type Result = ();

    fn handle(&mut self, ended: RaftStopped, _: &mut Context<Self>) {
        self.ended.borrow_mut().push(ended.error);
    }
}

struct Nowhere;

impl Transport for Nowhere {
    fn send(&self, message: raftpb::Message) {
        panic!("a member that is alone sends {message:?}");
    }
}

pub(super) struct Machine {
    pub(super) config: Config,
    pub(super) disk: SimulatedDisk,
    pub(super) ended: Rc<RefCell<Vec<Error>>>,
    /// The announced changes of leadership, in order.
    pub(super) told: Rc<RefCell<Vec<Option<u64>>>>,
    leads: Rc<RefCell<Option<u64>>>,
    network: Option<Network>,
    alive: Option<Alive>,
}

struct Alive {
    tree: Tree,
    log: Address<Writer>,
    peer: Address<RaftNode>,
    memory: Address<MemoryStore>,
    store: Store,
}

impl Machine {
    pub(super) fn alone(seed: u64) -> Self {
        let member = log::LogIdentity {
            raft_id: 1,
            node_id: "node-1".to_owned(),
            cluster_id: "cluster".to_owned(),
        };
        Self {
            config: Config::single_member(member, "node-1:4242".to_owned(), seed),
            disk: SimulatedDisk::new(seed),
            ended: Rc::default(),
            told: Rc::default(),
            leads: Rc::default(),
            network: None,
            alive: None,
        }
    }

    pub(super) fn start(&mut self) {
        let tree = Tree::root("machine", BUDGET, ActorRegistry::default(), |_| {});
        let options = Options { segment_bytes: 64 * 1024, ..Options::default() };
        let writer = Writer::factory(self.disk.mount(), TestCipher { key: 7 }, options);
        let log = tree.child("log", writer);
        let (leads, told, ended) = (self.leads.clone(), self.told.clone(), self.ended.clone());
        let listener = tree.child("listener", move |_| Listener {
            leads: leads.clone(),
            told: told.clone(),
            ended: ended.clone(),
        });
        let unit = tree.one_for_all("unit", BUDGET);
        let published = CommittedState::default();
        let memory = MemoryStore::factory(published.clone(), environment());
        let memory = unit.child("store", memory);
        let raft_id = self.config.member.raft_id;
        let transport: Arc<dyn Transport> = match &self.network {
            Some(network) => network.attach(raft_id),
            None => Arc::new(Nowhere),
        };
        let group = RaftGroup::default();
        let links = RaftDependencies {
            log: log.clone(),
            store: memory.clone(),
            published: published.clone(),
            group: group.clone(),
            transport,
            leadership: listener.recipient(),
            ended: listener.recipient(),
        };
        let peer = unit.child_with_address("raft", RaftNode::factory(self.config.clone(), links));
        if let Some(network) = &self.network {
            network.0.borrow_mut().peers.insert(raft_id, (peer.clone(), group));
        }
        let store = Store::new(memory.clone(), published);
        self.alive = Some(Alive { tree, log, peer, memory, store });
    }

    pub(super) fn crash(&mut self, crash: Crash) {
        let Alive { tree, .. } = self.alive.take().expect("alive");
        tree.abort();
        self.disk.crash(crash);
        *self.leads.borrow_mut() = None;
        if let Some(network) = &self.network {
            network.0.borrow_mut().peers.remove(&self.config.member.raft_id);
        }
    }

    pub(super) fn store(&self) -> Store {
        self.alive.as_ref().expect("alive").store.clone()
    }

    pub(super) fn peer(&self) -> Address<RaftNode> {
        self.alive.as_ref().expect("alive").peer.clone()
    }

    pub(super) fn memory(&self) -> Address<MemoryStore> {
        self.alive.as_ref().expect("alive").memory.clone()
    }

    pub(super) fn log(&self) -> Address<Writer> {
        self.alive.as_ref().expect("alive").log.clone()
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.store().view().services().map(|service| service.name().to_owned()).collect()
    }

    pub(super) fn files(&self) -> Vec<String> {
        log::Disk::list(&self.disk.mount()).expect("listed")
    }

    pub(super) async fn until_leading(&self) {
        for _ in 0..30_000 {
            sleep(Duration::from_millis(1)).await;
            if self.leads.borrow().is_some() {
                return;
            }
        }
        panic!("thirty seconds were not enough");
    }
}

/// Delivers in order after a millisecond, except to and from members that are cut off.
#[derive(Clone, Default)]
pub(super) struct Network(Rc<RefCell<Wires>>);

#[derive(Default)]
struct Wires {
    /// The running members, with the state of the group that each one has published.
    peers: BTreeMap<u64, (Address<RaftNode>, RaftGroup)>,
    cut_off: BTreeSet<u64>,
    /// The duration of a snapshot transfer, and the number of snapshots sent.
    snapshots_take: Duration,
    snapshots: u32,
}

struct Plug(mpsc::UnboundedSender<raftpb::Message>);

impl Transport for Plug {
    fn send(&self, message: raftpb::Message) {
        self.0.send(message).ok();
    }
}

impl Network {
    pub(super) fn three(&self, seed: u64) -> Vec<Machine> {
        self.several(3, seed)
    }

    /// Returns machines that create a group together.
    pub(super) fn several(&self, count: u64, seed: u64) -> Vec<Machine> {
        let founders: Vec<_> = (1..=count)
            .map(|raft_id| GroupMember {
                raft_id,
                node_id: format!("node-{raft_id}"),
                address: format!("node-{raft_id}:4242"),
            })
            .collect();
        let machine = |founder: &GroupMember| {
            let mut machine = Machine::alone(seed + founder.raft_id);
            machine.config.member.raft_id = founder.raft_id;
            machine.config.member.node_id = founder.node_id.clone();
            machine.config.initial_members = founders.clone();
            machine.network = Some(self.clone());
            machine
        };
        founders.iter().map(machine).collect()
    }

    /// Starts three machines that write a snapshot after every `interval` entries and keep `kept`
    /// of them. Also returns the index of the leader and that of a follower.
    pub(super) async fn three_with_snapshots(
        &self,
        seed: u64,
        interval: u64,
        kept: u64,
    ) -> (Vec<Machine>, usize, usize) {
        let mut machines = self.three(seed);
        for machine in &mut machines {
            machine.config.snapshot_interval = interval;
            machine.config.entries_kept = kept;
            machine.start();
        }
        let leader = self.until_leader(&machines).await;
        (machines, leader, (leader + 1) % 3)
    }

    fn attach(&self, from: u64) -> Arc<dyn Transport> {
        let (plug, mut wire) = mpsc::unbounded_channel::<raftpb::Message>();
        let network = self.clone();
        #[expect(clippy::disallowed_methods, reason = "the network is no actor")]
        tokio::task::spawn_local(async move {
            while let Some(message) = wire.recv().await {
                sleep(Duration::from_millis(1)).await;
                network.carry(from, message);
            }
        });
        Arc::new(Plug(plug))
    }

    fn carry(&self, from: u64, message: raftpb::Message) {
        let mut wires = self.0.borrow_mut();
        let to = message.to.expect("addressed");
        let snapshot = message.r#type() == raftpb::MessageType::MsgSnap;
        wires.snapshots += u32::from(snapshot);
        let takes = if snapshot { wires.snapshots_take } else { Duration::ZERO };
        let open = !wires.cut_off.contains(&from) && !wires.cut_off.contains(&to);
        let (receiver, sender) = (wires.peers.get(&to).cloned(), wires.peers.get(&from).cloned());
        let receiver = receiver.filter(|_| open);
        #[expect(clippy::disallowed_methods, reason = "the network is no actor")]
        tokio::task::spawn_local(async move {
            if !takes.is_zero() {
                sleep(takes).await;
            }
            let answer = match receiver {
                Some((_, group))
                    if group.status().classify_message(&message, None)
                        != MessageAction::Process =>
                {
                    return;
                }
                Some((receiver, _)) => receiver.send(ProcessMessage(message)).await.ok(),
                None => None,
            };
            let delivery = match (snapshot, answer) {
                (_, Some(Err(MemberRemoved))) => DeliveryStatus::MemberRemoved,
                (true, Some(Ok(()))) => DeliveryStatus::SnapshotDelivered,
                (true, None) => DeliveryStatus::SnapshotFailed,
                (false, None) => DeliveryStatus::Unreachable,
                (false, Some(Ok(()))) => return,
            };
            if let Some((sender, _)) = sender {
                sender.try_send(DeliveryReport { to, delivery }).ok();
            }
        });
    }

    /// Returns the machine of a node that has joined and has no log yet.
    pub(super) fn joined(&self, node_id: &str, joined: &MemberAdded) -> Machine {
        let mut machine = Machine::alone(joined.raft_id);
        machine.config.member.raft_id = joined.raft_id;
        machine.config.member.node_id = node_id.to_owned();
        machine.config.initial_members = Vec::new();
        machine.network = Some(self.clone());
        machine
    }

    pub(super) fn cut_off(&self, member: u64) {
        self.0.borrow_mut().cut_off.insert(member);
    }

    /// Returns the state of the group that a running member has published.
    pub(super) fn standing(&self, member: u64) -> RaftGroup {
        self.0.borrow().peers[&member].1.clone()
    }

    /// Sets the duration of snapshot transfers.
    pub(super) fn slow_snapshots(&self, take: Duration) {
        self.0.borrow_mut().snapshots_take = take;
    }

    /// Returns the number of snapshots sent.
    pub(super) fn snapshots(&self) -> u32 {
        self.0.borrow().snapshots
    }

    pub(super) fn heal(&self) {
        self.0.borrow_mut().cut_off.clear();
    }

    pub(super) fn leader(&self, machines: &[Machine]) -> Option<usize> {
        machines.iter().position(|machine| machine.leads.borrow().is_some())
    }

    pub(super) async fn until_leader(&self, machines: &[Machine]) -> usize {
        for _ in 0..3_000 {
            if let Some(leader) = self.leader(machines) {
                return leader;
            }
            sleep(Duration::from_millis(10)).await;
        }
        panic!("thirty seconds without a leader");
    }
}
