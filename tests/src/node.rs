//! A whole node on one machine: the production log, raft, store, control loops and agent, with a simulated
//! disk and executor.

use std::{rc::Rc, sync::Arc, time::Duration};

use actors::{
    agent,
    agent::{
        AgentDependencies,
        simulated::{MemoryDatabase, SimulatedExecutor, no_certificate},
    },
    ca::traits::testing::signer,
    dispatcher::{DispatcherHandle, LocalSelector},
    environment::testing::environment,
    leadership::{
        BootstrapSource, FatalError,
        bootstrap::{BootstrapConfig, testing::founding},
    },
    log::{
        LogIdentity, Options,
        simulated::{SimulatedDisk, TestCipher},
    },
    raft::{Config, RaftDependencies, RaftGroup, Transport},
    roles,
    store::Store,
    supervision::{ActorRegistry, RestartBudget, Tree},
    tree::{CoreTree, LeaderDependencies, LogTree, LoopsTree},
};
use protocol::{
    objects::{Service, TaskState},
    raftpb, wire,
};

const NODE: &str = "node-1";
const BUDGET: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

/// A running node.
pub struct Node {
    /// The store of the node.
    pub store: Store,
    /// The executor that runs its tasks.
    pub machine: SimulatedExecutor,
    tree: Tree,
}

/// The bootstrap configuration that every founder has.
pub(crate) struct FirstManager;

impl BootstrapSource for FirstManager {
    fn bootstrap_config(&self) -> Option<BootstrapConfig> {
        Some(founding())
    }

    fn bootstrap_finished(&mut self) {}
}

struct NoTransport;

impl Transport for NoTransport {
    fn send(&self, message: raftpb::Message) {
        panic!("a member that is alone sends {message:?}");
    }
}

impl Node {
    /// Starts a node on a disk.
    pub async fn start(disk: &SimulatedDisk, machine: SimulatedExecutor) -> Self {
        let registry = ActorRegistry::default();
        let tree = Tree::root("node", BUDGET, registry.clone(), |lost| panic!("{lost}"));
        let LogTree { writer } =
            LogTree::start(&tree, disk.mount(), TestCipher { key: 7 }, Options::default());
        let (dispatcher, raft) = (DispatcherHandle::default(), roles::RaftClient::default());
        let parts = LeaderDependencies {
            authorities: None,
            backup_storage: None,
            node_id: NODE.into(),
            environment: environment(),
            dispatcher_handle: dispatcher.clone(),
            signer: signer(),
            raft: raft.clone(),
            csi: Default::default(),
        };
        let member =
            LogIdentity { raft_id: 1, node_id: NODE.to_owned(), cluster_id: "cluster1".to_owned() };
        let config = Config::single_member(member, "node-1:4242".to_owned(), 1);
        let link = async |store: &Store, memory, published| {
            let on_fatal = Arc::new(|fatal: FatalError| panic!("{fatal}"));
            let LoopsTree { leadership } =
                LoopsTree::start(&tree, store.clone(), parts, Box::new(FirstManager), on_fatal);
            RaftDependencies {
                log: writer,
                store: memory,
                published,
                group: RaftGroup::default(),
                transport: Arc::new(NoTransport),
                leadership: leadership.recipient(),
                ended: leadership.recipient(),
            }
        };
        let core = CoreTree::start(&tree, &environment(), config, link).await;
        raft.bind(core.raft.recipient(), core.raft.recipient());
        let store = core.store;
        let dependencies = AgentDependencies {
            managers: Rc::new(LocalSelector::new(NODE.into(), dispatcher)),
            executor: Rc::new(machine.clone()),
            facilities: Default::default(),
            database: Rc::new(MemoryDatabase::default()),
            tls_info: no_certificate(),
        };
        agent::start(&tree.subtree("agent", BUDGET), registry, dependencies, environment());
        Self { store, machine, tree }
    }

    /// Creates or changes the service `s`, so that it has this number of tasks.
    pub async fn ask_for(&self, replicas: u64) {
        let mode = wire::service_spec::Mode::Replicated(wire::ReplicatedService { replicas });
        let container = wire::ContainerSpec { image: "host".to_owned(), ..Default::default() };
        let runtime = Some(wire::task_spec::Runtime::Container(container));
        let spec = wire::ServiceSpec {
            task: Some(wire::TaskSpec { runtime, ..Default::default() }),
            mode: Some(mode),
            ..Default::default()
        };
        let written = self.store.transact(move |tx| match tx.service(&"s".into()).cloned() {
            Some(service) => tx.update(Service { spec: Arc::new(spec), ..(*service).clone() }),
            None => {
                let (id, spec) = ("s".to_owned(), Some(spec));
                tx.create(Service::from(wire::Service { id, spec, ..Default::default() }))
            }
        });
        written.await.expect("written");
    }

    /// How many tasks the store shows as running.
    pub fn running(&self) -> usize {
        let view = self.store.view();
        view.tasks().filter(|task| task.status.state == TaskState::RUNNING).count()
    }

    /// Ends the node at once. Its tasks keep running.
    pub fn abort(self) {
        self.tree.abort();
    }
}
