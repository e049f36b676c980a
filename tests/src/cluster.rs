//! The simulated cluster, as the faults, the clients and the checkers use it.

use std::{
    cell::{Cell, Ref, RefCell, RefMut},
    collections::BTreeSet,
    panic::resume_unwind,
    rc::Rc,
};

use actors::{
    agent::simulated::SimulatedExecutor,
    environment::Clock,
    raft::{GetStatus, GroupMember, RaftNode, Status},
    store::{Store, View},
    supervision::Address,
};
use rand::{Rng, RngExt};
use tokio::task::JoinHandle;

use crate::{
    counts::Counts,
    fleet::Fleet,
    identity::{Identity, roots::Roots},
    machine::{Claims, MachineRole, SimulatedMachine, address, node_id},
    membership::MembershipRecord,
    network::Network,
    routers::Routers,
    trace::Trace,
};

/// The number of machines that found a cluster by default.
pub const FOUNDERS: u64 = 3;

/// The number of machines. Those that do not found the cluster can join it.
pub const MACHINES: u64 = 7;

/// All machines, ordered by number.
pub type Machines = Vec<RefCell<SimulatedMachine>>;

/// Certificates, each with the machine that presented it.
pub type Shown = Vec<(u64, Identity)>;

/// A checker of a scenario, which gets the state after each committed transaction.
pub(crate) type AddedChecker = Box<dyn FnMut(&View)>;

/// The cluster. Clones share it.
#[derive(Clone)]
pub struct Cluster {
    machines: Rc<Machines>,
    membership: Rc<RefCell<MembershipRecord>>,
    worker: Rc<RefCell<Option<SimulatedExecutor>>>,
    fleet: Fleet,
    /// The tasks of simulated machines and agents, which run until the end of a run.
    background: Rc<RefCell<Vec<JoinHandle<()>>>>,
    /// Every certificate that a machine has presented; `None` if machines have no certificates.
    shown: Rc<RefCell<Option<Shown>>>,
    /// Whether a wall clock was ever set.
    has_set_clocks: Rc<Cell<bool>>,
    /// The overlay networks on the nodes of the agents.
    pub(crate) routers: Routers,
    /// The roots that the machines trust, and those of their certificates.
    pub(crate) roots: Roots,
    /// The checkers that a scenario has added.
    pub(crate) added_checkers: Rc<RefCell<Vec<AddedChecker>>>,
    /// The network between the machines.
    pub network: Network,
    /// All leaders so far, by raft ID and term.
    pub claims: Claims,
    /// How often each event occurred.
    pub counts: Counts,
    /// The events in order.
    pub trace: Trace,
}

impl Cluster {
    /// A cluster with this number of founders. No machine runs yet.
    pub fn new(seed: u64, founders: u64, trace: Trace) -> Self {
        let (counts, claims) = (Counts::default(), Claims::default());
        let network = Network::new(seed, counts.clone(), trace.clone());
        let founder = |id| GroupMember { raft_id: id, node_id: node_id(id), address: address(id) };
        let founders: Vec<_> = (1..=founders).map(founder).collect();
        let machine = |id| {
            let (network, counts) = (network.clone(), counts.clone());
            let (trace, claims) = (trace.clone(), claims.clone());
            RefCell::new(SimulatedMachine::new(id, &founders, seed, network, counts, trace, claims))
        };
        let machines = Rc::new((1..=MACHINES).map(machine).collect());
        let record = MembershipRecord::of_founders(founders.len() as u64);
        Self {
            machines,
            membership: Rc::new(RefCell::new(record)),
            worker: Rc::default(),
            fleet: Fleet::default(),
            background: Rc::default(),
            shown: Rc::default(),
            has_set_clocks: Rc::default(),
            added_checkers: Rc::default(),
            roots: Roots::default(),
            routers: Routers::default(),
            network,
            claims,
            counts,
            trace,
        }
    }

    /// From now on, the leader runs the control loops, and these determine what runs on `worker`.
    pub fn lead_with_loops(&self, worker: SimulatedExecutor) {
        for machine in self.machines() {
            let mut machine = machine.borrow_mut();
            (machine.has_loops, machine.storage) = (true, self.fleet.storage.clone());
        }
        self.worker.replace(Some(worker));
    }

    /// The executor of the worker, if the leader runs control loops.
    pub fn worker(&self) -> Option<SimulatedExecutor> {
        self.worker.borrow().clone()
    }

    /// From now on, members present certificates, and accept only messages that the sender's certificate
    /// allows.
    pub fn show_certificates(&self) {
        self.shown.replace(Some(Vec::new()));
        let founders: Vec<_> = self.numbers().into_iter().collect();
        for id in founders {
            let now = self.member(id).borrow().clock().now();
            self.show(id, Identity::founding(&node_id(id), &now));
        }
        self.network.check_certificates_of(&self.machines);
    }

    /// Whether machines have certificates.
    pub fn has_identities(&self) -> bool {
        self.shown.borrow().is_some()
    }

    /// Gives a machine a new certificate.
    pub fn show(&self, id: u64, identity: Identity) {
        self.shown.borrow_mut().get_or_insert_default().push((id, identity.clone()));
        self.member(id).borrow_mut().show(Some(identity));
    }

    /// Every certificate that a machine has presented.
    pub fn shown(&self) -> Shown {
        self.shown.borrow().clone().unwrap_or_default()
    }

    /// The newest view of all machines. Its content is committed.
    pub fn newest_view(&self) -> Option<View> {
        let stores = self.machines().filter_map(|machine| machine.borrow().store());
        stores.map(|store| store.view()).max_by_key(View::index)
    }

    /// The simplified agents, if any were started.
    pub fn fleet(&self) -> Fleet {
        self.fleet.clone()
    }

    /// Adds tasks that only end when they panic or are aborted.
    pub fn add_background(&self, tasks: impl IntoIterator<Item = JoinHandle<()>>) {
        self.background.borrow_mut().extend(tasks);
    }

    /// Propagates the panic of a background task. Otherwise a later check would fail, for a machine that has
    /// stopped doing anything.
    pub async fn check_background(&self) {
        let ended: Vec<_> =
            self.background.borrow_mut().extract_if(.., |task| task.is_finished()).collect();
        for task in ended {
            if let Err(failed) = task.await {
                resume_unwind(failed.into_panic());
            }
        }
    }

    /// Aborts all background tasks.
    pub fn abort_background(&self) {
        self.background.borrow_mut().drain(..).for_each(|task| task.abort());
    }

    /// All machines, members or not.
    pub fn machines(&self) -> impl Iterator<Item = &RefCell<SimulatedMachine>> {
        self.machines.iter()
    }

    /// The members of the raft group, as far as the simulation knows.
    pub fn members(&self) -> impl Iterator<Item = &RefCell<SimulatedMachine>> {
        self.machines().filter(|machine| machine.borrow().role == MachineRole::Member)
    }

    /// The numbers of the members.
    pub fn numbers(&self) -> BTreeSet<u64> {
        self.members().map(|member| member.borrow().id).collect()
    }

    /// One of the machines, by its number.
    pub fn member(&self, id: u64) -> &RefCell<SimulatedMachine> {
        member(&self.machines, id)
    }

    /// The members that were added and removed so far.
    pub fn membership(&self) -> Ref<'_, MembershipRecord> {
        self.membership.borrow()
    }

    /// The same record, to change it.
    pub fn membership_mut(&self) -> RefMut<'_, MembershipRecord> {
        self.membership.borrow_mut()
    }

    /// Starts every member that does not run.
    pub async fn start_all(&self) {
        for member in self.members() {
            start(member).await;
        }
    }

    /// The machine that claims to be the leader; of several, the one with the highest term.
    pub fn leading(&self) -> Option<&RefCell<SimulatedMachine>> {
        let leaders = self.machines().filter(|machine| machine.borrow().leads().is_some());
        leaders.max_by_key(|machine| machine.borrow().leads())
    }

    /// The store and the raft actor of the leader.
    pub fn leader(&self) -> Option<(Store, Address<RaftNode>)> {
        let leader = self.leading()?.borrow();
        Some((leader.store()?, leader.peer()?))
    }

    /// The same of a random machine that claims to be the leader. One that is cut off may be wrong.
    pub fn any_leader(&self, random: &mut impl Rng) -> Option<(Store, Address<RaftNode>)> {
        let leaders: Vec<_> =
            self.machines().filter(|machine| machine.borrow().leads().is_some()).collect();
        let drawn = random.random_range(0..leaders.len().max(1));
        let leader = leaders.get(drawn)?.borrow();
        Some((leader.store()?, leader.peer()?))
    }

    /// Moves the wall clocks of machines forward or back. This can expire certificates, also those of all
    /// machines at once.
    pub fn set_clocks(&self, machines: &BTreeSet<u64>, seconds: i64) {
        for machine in machines {
            self.member(*machine).borrow().clock().set(seconds);
        }
        self.has_set_clocks.set(true);
    }

    /// Whether all stored times are from clocks that agree. After a clock was set, earlier and later times
    /// cannot be compared.
    pub fn has_one_time(&self) -> bool {
        !self.has_set_clocks.get()
    }

    /// The raft status of the leader.
    pub async fn leader_status(&self) -> Option<Status> {
        let (_, peer) = self.leader()?;
        peer.send(GetStatus).await.ok().flatten()
    }

    /// The store of a random machine that runs.
    pub fn any_store(&self, random: &mut impl Rng) -> Option<Store> {
        let stores: Vec<_> =
            self.machines().filter_map(|machine| machine.borrow().store()).collect();
        let drawn = random.random_range(0..stores.len().max(1));
        stores.into_iter().nth(drawn)
    }
}

/// One of the machines, by its number.
pub(crate) fn member(machines: &Machines, id: u64) -> &RefCell<SimulatedMachine> {
    machines.iter().find(|machine| machine.borrow().id == id).expect("a machine")
}

/// Starts a machine if it does not run.
#[expect(clippy::await_holding_refcell_ref, reason = "nothing else starts or ends this machine")]
pub async fn start(member: &RefCell<SimulatedMachine>) {
    if !member.borrow().is_alive() {
        member.borrow_mut().start().await;
    }
}
