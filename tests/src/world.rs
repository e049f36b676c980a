//! The vocabulary of scenarios: a simulated cluster with clients and all checkers.
//! [`crate::application`] adds the steps for applications, with examples.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use actors::{
    agent::simulated::SimulatedExecutor,
    log::simulated::DiskBehavior,
    store::{self, Store, Transaction, View},
    supervision::testing::{PanicPoint, schedule_panic},
};
use protocol::{
    objects::Cluster as Settings,
    wire::{JoinTokens, NodeRole},
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::{
    task::JoinHandle,
    time::{Instant, timeout},
};

use crate::{
    checkers::Checkers,
    cluster::{Cluster, FOUNDERS, start},
    faults,
    identity::{EXPIRY, machine_runner},
    machine::MachineRole,
    membership,
    operator::worker_node,
    oracle::{ClientResult, Oracle},
    run::{converge, hush_wanted_deaths, start_daemons, stay_quiet},
    trace::{Filter, Trace},
    workload,
};

pub use crate::fault_plan::{Change, Crash, CutDirection};

/// How long a scenario waits for a condition.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// How many nodes one transaction creates.
const NODES_PER_TRANSACTION_MAX: usize = 100;

/// Members, network, disks and clients, under all checkers. No fault occurs by itself.
pub struct World {
    /// The cluster, for everything that has no method here.
    pub cluster: Cluster,
    /// The results that the clients received.
    pub oracle: Oracle,
    pub(crate) checkers: Checkers,
    /// The index of the store after the last request of an operator.
    pub(crate) acknowledged_index: u64,
    writes: u32,
    clients: Vec<JoinHandle<()>>,
}

impl World {
    /// Starts three members. The seed determines elections and delays.
    pub async fn new(seed: u64) -> Self {
        Self::founded_by(FOUNDERS, seed).await
    }

    /// Starts this number of members.
    pub async fn founded_by(founders: u64, seed: u64) -> Self {
        Self::begin(founders, seed, false).await
    }

    /// Starts this number of members, of which the leader runs the control loops.
    pub async fn led_with_loops(founders: u64, seed: u64) -> Self {
        Self::begin(founders, seed, true).await
    }

    async fn begin(founders: u64, seed: u64, with_loops: bool) -> Self {
        let cluster = Cluster::new(seed, founders, Trace::new(Filter::default()));
        cluster.membership_mut().least_voters = 1;
        if with_loops {
            cluster.lead_with_loops(SimulatedExecutor::default());
        }
        cluster.start_all().await;
        Self {
            cluster,
            oracle: Oracle::default(),
            checkers: Checkers::default(),
            acknowledged_index: 0,
            writes: 0,
            clients: Vec::new(),
        }
    }

    /// The same over this number of simplified agents.
    pub async fn with_agents(founders: u64, agents: u64, seed: u64) -> Self {
        let mut world = Self::led_with_loops(founders, seed).await;
        world.cluster.add_background(world.cluster.fleet().start(&world.cluster, agents, seed));
        for ids in world.cluster.fleet().ids().chunks(NODES_PER_TRANSACTION_MAX) {
            let ids = ids.to_vec();
            let admit = move |tx: &mut Transaction| {
                let mut new = ids.iter().filter(|id| tx.node(id).is_none()).collect::<Vec<_>>();
                new.drain(..).try_for_each(|id| tx.create(worker_node(id.clone())))
            };
            world.transact(admit).await;
        }
        world
    }

    /// The same with machines that have certificates. Those that do not found the cluster can join by token.
    pub async fn of_machines(founders: u64, seed: u64) -> Self {
        let mut world = Self::led_with_loops(founders, seed).await;
        start_daemons(&world.cluster, seed);
        world
            .transact(|tx: &mut Transaction| {
                let cluster = tx.default_cluster().ok_or(store::Error::NotExist)?.clone();
                let mut spec = (*cluster.spec).clone();
                let expiry = prost_types::Duration::try_from(EXPIRY).expect("minutes");
                spec.ca_config.get_or_insert_default().node_cert_expiry = Some(expiry);
                tx.update(Settings { spec: Arc::new(spec), ..(*cluster).clone() })
            })
            .await;
        world
    }

    /// Retries a transaction until it is committed.
    pub async fn transact(
        &mut self,
        change: impl Fn(&mut Transaction) -> Result<(), store::Error> + Clone + Send + 'static,
    ) {
        let end = Instant::now() + WAIT_TIMEOUT;
        loop {
            assert!(Instant::now() < end, "convergence: no member accepts a write");
            let leader = self.leader().await;
            if self.store(leader).transact(change.clone()).await.is_ok() {
                return;
            }
            self.watch(Duration::from_millis(100)).await;
        }
    }

    /// Gives a machine a certificate as a new node, with the join token of a role.
    pub async fn join_by_token(&mut self, machine: u64, role: NodeRole) {
        // The node ID is drawn from these numbers, and a machine that joins again needs another one.
        let earlier = self.cluster.shown().iter().filter(|(id, _)| *id == machine).count() as u64;
        let (end, mut random) =
            (Instant::now() + WAIT_TIMEOUT, StdRng::seed_from_u64(machine | earlier << 8));
        loop {
            assert!(Instant::now() < end, "convergence: m{machine} is not let in");
            let leader = self.leader().await;
            let tokens = self
                .store(leader)
                .view()
                .default_cluster()
                .and_then(|cluster| cluster.root_ca.join_tokens.clone());
            let JoinTokens { worker, manager } = tokens.unwrap_or_default();
            let token = if role == NodeRole::Manager { manager } else { worker };
            let (cluster, id) = (self.cluster.clone(), machine);
            let asked = machine_runner::asked(&cluster, id, None, &token, &mut random).await;
            if let Some(Ok((node, key))) = asked
                && let Some(new) =
                    machine_runner::issued(&cluster, id, None, &node, &key, &mut random).await
            {
                return cluster.show(machine, new);
            }
            self.watch(Duration::from_millis(100)).await;
        }
    }

    /// Starts clients that write, count and read for this time.
    pub fn keep_busy(&mut self, time: Duration) {
        let end = Instant::now() + time;
        for number in 1..=2 {
            let (cluster, oracle) = (self.cluster.clone(), self.oracle.clone());
            let client = workload::client(cluster, oracle, number, number, end);
            #[expect(clippy::disallowed_methods, reason = "clients are no actors")]
            self.clients.push(tokio::task::spawn_local(client));
        }
    }

    /// Makes a membership change, and waits until it is done.
    pub async fn change(&mut self, change: Change) {
        let (cluster, oracle) = (self.cluster.clone(), self.oracle.clone());
        let end = Instant::now() + WAIT_TIMEOUT;
        let mut changing = Box::pin(membership::carry_out(&cluster, &oracle, change, end));
        let done = loop {
            if let Ok(done) = timeout(Duration::from_millis(50), &mut changing).await {
                break done;
            }
            self.checkers.look(&cluster, &oracle).await;
        };
        assert!(done, "convergence: {change} cannot be done");
    }

    /// Adds a machine to the raft group, as a learner.
    pub async fn join(&mut self, machine: u64) {
        self.change(Change::Joins(machine)).await;
    }

    /// Adds machines to the raft group, and waits until they vote.
    pub async fn join_and_vote(&mut self, machines: impl IntoIterator<Item = u64>) {
        for machine in machines {
            self.join(machine).await;
        }
        let end = Instant::now() + WAIT_TIMEOUT;
        loop {
            let status = self.cluster.leader_status().await;
            let members = self.members().len();
            if status.is_some_and(|status| status.voters.len() == members) {
                return;
            }
            assert!(Instant::now() < end, "convergence: a learner is not promoted");
            self.watch(Duration::from_millis(50)).await;
        }
    }

    /// Removes a member from the raft group.
    pub async fn remove(&mut self, member: u64) {
        self.change(Change::Leaves(member)).await;
    }

    /// Tells the checkers that the cluster itself has removed a member, so that they do not wait for it.
    pub fn forget(&self, member: u64) {
        self.cluster.member(member).borrow_mut().role = MachineRole::Removed;
    }

    /// Writes until this number of further writes is acknowledged. Failed writes are retried.
    pub async fn write(&mut self, count: u32) {
        let end = Instant::now() + WAIT_TIMEOUT;
        let mut written = 0;
        while written < count {
            assert!(Instant::now() < end, "convergence: no member accepts writes");
            let Some((store, _)) = self.cluster.leader() else {
                self.watch(Duration::from_millis(50)).await;
                continue;
            };
            self.writes += 1;
            let name = format!("w{}", self.writes);
            workload::create(&self.cluster, &self.oracle, &store, name.clone()).await;
            written += u32::from(self.oracle.of(&name) == Some(ClientResult::Acknowledged));
            self.checkers.look(&self.cluster, &self.oracle).await;
        }
    }

    /// Lets time pass while the checkers run.
    pub async fn watch(&mut self, time: Duration) {
        let end = Instant::now() + time;
        self.checkers.watch(&self.cluster, &self.oracle, end).await;
    }

    /// Lets time pass until a condition holds.
    ///
    /// # Panics
    ///
    /// With `what`, if the condition does not hold after two minutes.
    pub async fn watch_until(&mut self, what: &str, is_so: impl Fn(&Cluster) -> bool) {
        let end = Instant::now() + WAIT_TIMEOUT;
        while !is_so(&self.cluster) {
            assert!(Instant::now() < end, "convergence: {what}");
            self.watch(Duration::from_millis(50)).await;
        }
    }

    /// The numbers of all members.
    pub fn members(&self) -> BTreeSet<u64> {
        self.cluster.numbers()
    }

    /// Waits for a leader and returns its number.
    pub async fn leader(&mut self) -> u64 {
        self.watch_until("no member leads", |cluster| leader(cluster).is_some()).await;
        leader(&self.cluster).expect("a member leads")
    }

    /// All members except the leader.
    pub async fn followers(&mut self) -> Vec<u64> {
        let leader = self.leader().await;
        self.members().into_iter().filter(|member| *member != leader).collect()
    }

    /// The store of a member that runs.
    pub fn store(&self, member: u64) -> Store {
        self.cluster.member(member).borrow().store().expect("it lives")
    }

    /// Crashes members.
    pub fn crash(&self, members: impl IntoIterator<Item = u64>, crash: Crash) {
        self.cluster.trace.note("scenario", "crash", format_args!("{crash:?}"));
        for member in members {
            self.cluster.member(member).borrow_mut().crash(crash);
        }
    }

    /// Restarts members that do not run.
    pub async fn start(&self, members: impl IntoIterator<Item = u64>) {
        for member in members {
            start(self.cluster.member(member)).await;
        }
    }

    /// Cuts a member off from all others, and ends every other partition.
    pub fn cut_off(&self, member: u64, direction: CutDirection) {
        let members = BTreeSet::from([member]);
        let machines = self.cluster.machines().map(|machine| machine.borrow().id).collect();
        self.cluster.network.set_cut(faults::ways(&members, &machines, direction));
    }

    /// Keeps the raft messages from one member to another until [`Self::release`].
    ///
    /// ```
    /// # tests::run::simulate(async || {
    /// let mut world = tests::world::World::new(1).await;
    /// let leader = world.leader().await;
    /// let follower = world.followers().await[0];
    /// world.hold(leader, follower);
    /// world.write(3).await;
    /// assert_eq!(world.store(follower).view().services().count(), 0);
    /// assert!(world.release() > 0);
    /// world.end().await;
    /// # });
    /// ```
    pub fn hold(&self, from: u64, to: u64) {
        self.cluster.network.hold(from, to);
    }

    /// Sends all held messages, and returns their number.
    pub fn release(&self) -> usize {
        self.cluster.network.release()
    }

    /// Lets an actor of a member panic at its next message. `actor` is a path such as `core/raft`
    /// or `leader/scheduler`.
    ///
    /// # Panics
    ///
    /// If the member has no such actor.
    pub fn crash_actor(&self, member: u64, actor: &str) {
        let machine = self.cluster.member(member).borrow();
        let path = machine.path(actor);
        let known = machine.actors();
        assert!(known.contains(&path), "there is no actor {path}, only {known:?}");

        // Keeps the injected panic out of the test's output.
        hush_wanted_deaths();
        schedule_panic(&path, PanicPoint::BeforeHandling);
    }

    /// Adds a checker. `check` gets the state after every transaction from now on, and should panic
    /// if that state is wrong.
    pub fn add_checker(&self, mut check: impl FnMut(&View) + 'static) {
        // The checkers lag behind the store, so they may still replay states from before this call.
        let added_at = self.view().index();
        let check_if_later = move |view: &View| {
            if view.index() >= added_at {
                check(view)
            }
        };
        self.cluster.added_checkers.borrow_mut().push(Box::new(check_if_later));
    }

    /// The newest committed state.
    pub fn view(&self) -> View {
        self.cluster.newest_view().unwrap_or_default()
    }

    /// Ends all faults of the network.
    pub fn mend(&self) {
        self.cluster.network.heal();
    }

    /// Sets the duration of every sync of a member's disk.
    pub fn slow_disk(&self, member: u64, sync_time: Duration) {
        let sync_time = sync_time..sync_time + sync_time / 50;
        self.cluster
            .member(member)
            .borrow_mut()
            .set_disk(DiskBehavior { sync_time, ..DiskBehavior::default() });
    }

    /// How often an event has occurred. The names are in `counts.rs`.
    pub fn count(&self, what: &str) -> u64 {
        self.cluster.counts.of(what)
    }

    /// Ends all faults and checks every invariant.
    pub async fn end(mut self) {
        for client in std::mem::take(&mut self.clients) {
            while !client.is_finished() {
                self.watch(Duration::from_millis(100)).await;
            }
            client.await.expect("a client that is done");
        }

        self.release();
        faults::heal(&self.cluster).await;
        converge(&self.cluster, &self.oracle, &mut self.checkers).await;
        stay_quiet(&self.cluster, &self.oracle, &mut self.checkers).await;
        self.checkers.finish(&self.cluster, &self.oracle).await;
        self.cluster.abort_background();
    }
}

fn leader(cluster: &Cluster) -> Option<u64> {
    cluster.leading().map(|leader| leader.borrow().id)
}
