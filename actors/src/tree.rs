//! The supervision trees of a node. This file starts every actor that runs as long as its node or
//! its leadership, except those of the agent. Each struct is a tree or a part of one, with its
//! fields in start order.

use std::time::Duration;

use protocol::id::NodeId;

use crate::{
    allocator::Allocator,
    ca,
    dispatcher::{Dispatcher, DispatcherHandle},
    environment::Environment,
    exec::ExecBroker,
    leadership::{BootstrapSource, Leadership, OnFatal},
    log::{Cipher, Disk, Options, Writer},
    log_broker::LogBroker,
    orchestrator::{
        constraint_enforcer::ConstraintEnforcer, global::GlobalOrchestrator, job::JobOrchestrator,
        reaper::TaskReaper, rebalancer::Rebalancer, replicated::ReplicatedOrchestrator,
        restart::RestartSupervisor, updater::Updater,
    },
    raft::{Config, RaftDependencies, RaftNode},
    roles::{self, RoleManager},
    scheduler::Scheduler,
    store::{CommittedState, MemoryStore, Store},
    supervision::{Address, RestartBudget, Tree},
};

/// The log of a manager. It runs on its own thread, because syncs block it.
pub const LOG: RestartBudget = RestartBudget { restarts: 3, window: Duration::from_secs(60) };
/// Raft and the store, which restart together.
pub const CORE: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
/// The leadership actor, and the tree with the control loops of a leader.
pub const LOOPS: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };
/// The agent. Each of its tasks has a separate root tree.
pub const AGENT: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

/// The tree of the actor that makes log entries durable.
pub struct LogTree {
    /// The only writer of the raft directory.
    pub writer: Address<Writer>,
}

impl LogTree {
    /// Starts the log in `tree`.
    pub fn start(tree: &Tree, disk: impl Disk, cipher: impl Cipher, options: Options) -> Self {
        Self { writer: tree.child("writer", Writer::factory(disk, cipher, options)) }
    }
}

/// The tree of the actors that agree on log entries and apply them.
pub struct CoreTree {
    /// Applies entries and runs transactions.
    pub memory: Address<MemoryStore>,
    /// The member of the raft group.
    pub raft: Address<RaftNode>,
    /// The handle on `memory`.
    pub store: Store,
}

impl CoreTree {
    /// Starts store and raft in a tree inside `tree`, in which they restart together. `link`
    /// receives the store and returns the other dependencies of raft.
    pub async fn start(
        tree: &Tree,
        environment: &Environment,
        config: Config,
        link: impl AsyncFnOnce(&Store, Address<MemoryStore>, CommittedState) -> RaftDependencies,
    ) -> Self {
        let unit = tree.one_for_all("core", CORE);
        let published = CommittedState::default();
        let memory = MemoryStore::factory(published.clone(), environment.clone());
        let memory = unit.child("store", memory);
        let store = Store::new(memory.clone(), published.clone());
        let links = link(&store, memory.clone(), published).await;
        let raft = unit.child_with_address("raft", RaftNode::factory(config, links));
        Self { memory, raft, store }
    }
}

/// The tree of the actor that follows changes of leadership.
pub struct LoopsTree {
    /// Starts and stops the control loops of a leader.
    pub leadership: Address<Leadership>,
}

/// The dependencies of a leader's control loops.
#[derive(Clone)]
pub struct LeaderDependencies {
    /// The ID of this node.
    pub node_id: NodeId,
    /// Clock and random numbers.
    pub environment: Environment,
    /// The handle through which the agent of this process finds the dispatcher.
    pub dispatcher_handle: DispatcherHandle,
    /// Signs certificates.
    pub signer: ca::port::SharedSigner,
    /// The client of the raft actor. The caller binds it after it has started raft.
    pub raft: roles::RaftClient,
}

impl LeaderDependencies {
    /// Returns the dependencies for one term, with separate random numbers: no two terms of a node
    /// generate the same IDs.
    pub(crate) fn for_term(&self, term: u64) -> Self {
        let entropy = self.environment.entropy.branch("leader", term);
        let environment = Environment { entropy, ..self.environment.clone() };
        Self { environment, ..self.clone() }
    }
}

impl LoopsTree {
    /// Starts the leadership actor. The control loops of a leader run in a tree inside `tree`.
    pub fn start(
        tree: &Tree,
        store: Store,
        parts: LeaderDependencies,
        bootstrap: Box<dyn BootstrapSource>,
        on_fatal: OnFatal,
    ) -> Self {
        let factory = Leadership::factory(store, parts, bootstrap, on_fatal, tree.clone());
        Self { leadership: tree.child("leadership", factory) }
    }
}

/// The control loops of a leader, from its election until it loses leadership. Clones share them.
#[derive(Clone)]
pub struct LeaderLoops {
    tree: Tree,
    dispatcher_handle: DispatcherHandle,
    /// Assigns ports, addresses and VXLAN IDs to tasks before they are scheduled.
    pub allocator: Address<Allocator>,
    /// Assigns tasks to nodes.
    pub scheduler: Address<Scheduler>,
    /// Creates and removes the tasks of replicated services.
    pub replicated: Address<ReplicatedOrchestrator>,
    /// Creates and removes the tasks of global services and global jobs.
    pub global: Address<GlobalOrchestrator>,
    /// Creates and removes the tasks of replicated jobs.
    pub job: Address<JobOrchestrator>,
    /// Replaces the outdated tasks of services, a few at a time.
    pub updater: Address<Updater>,
    /// Replaces tasks that ended.
    pub restart: Address<RestartSupervisor>,
    /// Rejects tasks whose node no longer satisfies their constraints and reservations.
    pub constraint_enforcer: Address<ConstraintEnforcer>,
    /// Deletes tasks that nothing needs.
    pub reaper: Address<TaskReaper>,
    /// Moves running tasks to emptier nodes.
    pub rebalancer: Address<Rebalancer>,
    /// Signs node certificates.
    pub ca: Address<ca::Server>,
    /// Promotes and demotes nodes.
    pub roles: Address<RoleManager>,
    /// Serves the agents of all nodes.
    pub dispatcher: Address<Dispatcher>,
    /// Passes the log lines of tasks from agents to clients.
    pub log_broker: Address<LogBroker>,
    /// Connects clients that run commands in tasks with agents.
    pub exec_broker: Address<ExecBroker>,
}

impl LeaderLoops {
    /// Starts the loops in field order, in one tree with one restart budget.
    pub fn start(parent: &Tree, store: &Store, parts: &LeaderDependencies) -> Self {
        let tree = parent.subtree("leader", LOOPS);
        let LeaderDependencies { node_id, environment, dispatcher_handle, signer, raft } = parts;
        macro_rules! child {
            ($name:literal, $actor:ty $(, $more:expr)*) => {{
                let (store, environment) = (store.clone(), environment.clone());
                tree.child_with_address($name, move |incarnation, own| {
                    <$actor>::new(store.clone(), environment.clone(), $($more,)* incarnation, own)
                })
            }};
        }
        let leader = node_id.clone();
        let allocator = child!("allocator", Allocator);
        let scheduler = child!("scheduler", Scheduler);
        let replicated = child!("replicated", ReplicatedOrchestrator);
        let global = child!("global", GlobalOrchestrator);
        let job = child!("job", JobOrchestrator);
        let updater = child!("updater", Updater);
        let restart = child!("restart", RestartSupervisor);
        let constraint_enforcer = child!("constraint-enforcer", ConstraintEnforcer);
        let for_reaper = store.clone();
        let reaper = tree
            .child_with_address("reaper", move |_, own| TaskReaper::new(for_reaper.clone(), own));
        let rebalancer = child!("rebalancer", Rebalancer);
        let for_ca = signer.clone();
        let ca = child!("ca", ca::Server, for_ca.clone());
        let (for_roles, raft) = (store.clone(), raft.clone());
        let roles = tree.child_with_address("roles", move |_, own| {
            RoleManager::new(for_roles.clone(), raft.clone(), own)
        });
        let for_dispatcher = dispatcher_handle.clone();
        let dispatcher = child!("dispatcher", Dispatcher, leader.clone(), for_dispatcher.clone());
        let log_broker = child!("log-broker", LogBroker);
        let exec_broker = child!("exec-broker", ExecBroker);
        // An agent that reaches the dispatcher also finds both brokers.
        dispatcher_handle.exec_broker().attach(exec_broker.clone());
        dispatcher_handle.log_broker().attach(log_broker.clone());
        dispatcher_handle.attach(dispatcher.clone());
        let dispatcher_handle = dispatcher_handle.clone();
        Self {
            tree,
            dispatcher_handle,
            allocator,
            scheduler,
            replicated,
            global,
            job,
            updater,
            restart,
            constraint_enforcer,
            reaper,
            rebalancer,
            ca,
            roles,
            dispatcher,
            log_broker,
            exec_broker,
        }
    }

    /// Stops the loops in reverse start order. A cancelled call can be repeated on a clone.
    pub async fn stop(self) {
        self.dispatcher_handle.detach();
        self.dispatcher_handle.log_broker().detach();
        self.dispatcher_handle.exec_broker().detach();
        self.tree.stop().await;
    }
}
