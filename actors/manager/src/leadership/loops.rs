//! The supervision tree of a leader's control loops, with its fields in start order.

use std::{rc::Rc, time::Duration};

use actors_loops::{
    orchestrator::{
        autoscaler::Autoscaler, constraint_enforcer::ConstraintEnforcer,
        global::GlobalOrchestrator, job::JobOrchestrator, reaper::TaskReaper,
        rebalancer::Rebalancer, replicated::ReplicatedOrchestrator, restart::RestartSupervisor,
        runs::RunController, updater::Updater,
    },
    roles::{self, RoleManager},
    volumes::VolumeManager,
};
use actors_migrations::migrations::Migrator;
use actors_placement::{allocator::Allocator, scheduler::Scheduler};
use actors_runtime::{
    csi::CsiControllers,
    environment::Environment,
    supervision::{Address, RestartBudget, Supervised, Tree},
};
use actors_security::ca;
use actors_sessions::{
    dispatcher::{Dispatcher, DispatcherHandle},
    exec::ExecBroker,
    ingress::RouteBroker,
    log_broker::LogBroker,
    overlay::NetworkBroker,
};
use actors_state::{reconciler::ControlLoop, store::Store};
use protocol::id::NodeId;

use super::meter::NodeMeter;
use crate::{
    backups::{BackupContext, BackupKeeper, traits::SharedBackupStorage},
    http::{CertificateKeeper, traits::SharedAuthorities},
    local_volumes::{
        ChoreRunner, FolderSurveyor, OriginalKeeper, VolumeBinder, VolumeMover, VolumeSurveyor,
    },
    project_commands::CommandRunner,
    stacks::StackController,
};

/// The leadership actor, and the tree with the control loops of a leader.
pub const LOOPS: RestartBudget = RestartBudget { restarts: 5, window: Duration::from_secs(60) };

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
    pub signer: ca::traits::SharedSigner,
    /// The client of the raft actor. The caller binds it after it has started raft.
    pub raft: roles::RaftClient,
    /// The CSI plugins of this manager.
    pub csi: CsiControllers,
    /// The authorities that issue the certificates of HTTP routes. Without them, none is ordered.
    pub authorities: Option<SharedAuthorities>,
    /// The way to the destination of backups. Without it, none is made.
    pub backup_storage: Option<SharedBackupStorage>,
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
    pub replicated: Address<ControlLoop<ReplicatedOrchestrator>>,
    /// Creates and removes the tasks of global services and global jobs.
    pub global: Address<ControlLoop<GlobalOrchestrator>>,
    /// Creates and removes the tasks of replicated jobs.
    pub job: Address<ControlLoop<JobOrchestrator>>,
    /// Replaces the outdated tasks of services, a few at a time.
    pub updater: Address<ControlLoop<Updater>>,
    /// Replaces tasks that ended.
    pub restart: Address<ControlLoop<RestartSupervisor>>,
    /// Rejects tasks whose node no longer satisfies their constraints and reservations.
    pub constraint_enforcer: Address<ControlLoop<ConstraintEnforcer>>,
    /// Deletes tasks that nothing needs.
    pub reaper: Address<ControlLoop<TaskReaper>>,
    /// Moves running tasks to emptier nodes.
    pub rebalancer: Address<ControlLoop<Rebalancer>>,
    /// Has CSI plugins create, publish and delete cluster volumes.
    pub volumes: Address<ControlLoop<VolumeManager>>,
    /// Finds the existing data of local volumes, and ends abandoned holds.
    pub volume_binder: Address<ControlLoop<VolumeBinder>>,
    /// Rolls out the revisions of stacks.
    pub stacks: Address<ControlLoop<StackController>>,
    /// Signs node certificates.
    pub ca: Address<ControlLoop<ca::Server>>,
    /// Moves the nodes to a new root certificate.
    pub root_rotator: Address<ControlLoop<ca::RootRotator>>,
    /// Promotes and demotes nodes.
    pub roles: Address<RoleManager>,
    /// Serves the agents of all nodes.
    pub dispatcher: Address<Dispatcher>,
    /// Passes the log lines of tasks from agents to clients.
    pub log_broker: Address<LogBroker>,
    /// Connects clients that run commands in tasks with agents.
    pub exec_broker: Address<ExecBroker>,
    /// Tells agents which tasks serve the published ports.
    pub route_broker: Address<RouteBroker>,
    /// Tells agents the overlay networks of their containers.
    pub network_broker: Address<NetworkBroker>,
}

impl LeaderLoops {
    /// Starts the loops in field order, in one tree with one restart budget.
    #[expect(clippy::too_many_lines, reason = "one list, in start order")]
    pub fn start(parent: &Tree, store: &Store, dependencies: &LeaderDependencies) -> Self {
        let tree = parent.subtree("leader", LOOPS);
        let LeaderDependencies {
            node_id, environment, dispatcher_handle, signer, raft, csi, ..
        } = dependencies;
        macro_rules! child {
            ($name:literal, $actor:ty $(, $more:expr)*) => {{
                let (store, environment) = (store.clone(), environment.clone());
                tree.child_with_address($name, move |incarnation, own| {
                    <$actor>::new(store.clone(), environment.clone(), $($more,)* incarnation, own)
                })
            }};
        }
        macro_rules! control_loop {
            ($create:expr) => {
                ControlLoop::start(&tree, store, environment, $create)
            };
        }

        // The loops that create, place, replace and delete tasks.
        let allocator = child!("allocator", Allocator);
        let scheduler = child!("scheduler", Scheduler);
        let replicated = control_loop!(|_| ReplicatedOrchestrator::default());
        let global = control_loop!(|_| GlobalOrchestrator::default());
        let job = control_loop!(|_| JobOrchestrator::default());
        control_loop!(RunController::new);
        let meter = Rc::new(NodeMeter(dispatcher_handle.exec_broker().node_calls()));
        let for_autoscaler = meter.clone();
        control_loop!(move |_| Autoscaler::new(for_autoscaler.clone()));
        let updater =
            control_loop!(move |environment| Updater::new(environment).with_meter(meter.clone()));
        let restart = control_loop!(RestartSupervisor::new);
        let constraint_enforcer = control_loop!(ConstraintEnforcer::new);
        let reaper = control_loop!(|_| TaskReaper::default());
        let rebalancer = control_loop!(Rebalancer::new);

        // The loops for volumes and stacks.
        let plugins = csi.clone();
        let volumes = control_loop!(move |_| VolumeManager::new(plugins.clone()));
        let broker = dispatcher_handle.exec_broker().clone();
        let volume_binder = control_loop!(move |_| VolumeBinder::new(broker.clone()));
        start_volume_mover(&tree, store, dependencies);
        let with_volumes = dispatcher_handle.exec_broker().node_calls();
        let with_folders = with_volumes.clone();
        let with_originals = with_volumes.clone();
        control_loop!(move |_| VolumeSurveyor::new(with_volumes.clone()));
        control_loop!(move |_| FolderSurveyor::new(with_folders.clone()));
        control_loop!(move |_| OriginalKeeper::new(with_originals.clone()));
        let stacks = control_loop!(StackController::new);
        start_chore_runner(&tree, store, dependencies);
        start_command_runner(&tree, store, dependencies);

        // The loops for the certificates and roles of nodes.
        let (signs, reads) = (signer.clone(), signer.clone());
        let ca = control_loop!(move |it| ca::Server::new(signs.clone(), it));
        let root_rotator = control_loop!(move |it| ca::RootRotator::new(reads.clone(), it));
        let raft = raft.clone();
        let roles = store_child(&tree, "roles", store, move |store, own| {
            RoleManager::new(store, raft.clone(), own)
        });

        // The loop that converts what the previous release has stored.
        let members = dependencies.raft.clone();
        control_loop!(move |_| Migrator::new(members.clone()));

        // The actors that talk to agents.
        let (leader, for_dispatcher) = (node_id.clone(), dispatcher_handle.clone());
        let dispatcher = child!("dispatcher", Dispatcher, leader.clone(), for_dispatcher.clone());
        let log_broker = child!("log-broker", LogBroker);
        let exec_broker = child!("exec-broker", ExecBroker);
        let clock = environment.clock.clone();
        let route_broker = store_child(&tree, "route-broker", store, move |store, own| {
            RouteBroker::new(store, clock.clone(), own)
        });
        let network_broker = store_child(&tree, "network-broker", store, NetworkBroker::new);
        start_certificate_keeper(&tree, store, dependencies);
        start_backup_keeper(&tree, store, dependencies);

        // An agent that reaches the dispatcher also finds the brokers.
        dispatcher_handle.network_broker().attach(network_broker.clone());
        dispatcher_handle.route_broker().attach(route_broker.clone());
        dispatcher_handle.exec_broker().attach(exec_broker.clone());
        dispatcher_handle.log_broker().attach(log_broker.clone());
        dispatcher_handle.attach(dispatcher.clone());

        Self {
            tree,
            dispatcher_handle: dispatcher_handle.clone(),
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
            volumes,
            volume_binder,
            stacks,
            ca,
            root_rotator,
            roles,
            dispatcher,
            log_broker,
            exec_broker,
            route_broker,
            network_broker,
        }
    }

    /// Stops the loops in reverse start order. A cancelled call can be repeated on a clone.
    pub async fn stop(self) {
        self.dispatcher_handle.detach();
        self.dispatcher_handle.log_broker().detach();
        self.dispatcher_handle.exec_broker().detach();
        self.dispatcher_handle.route_broker().detach();
        self.dispatcher_handle.network_broker().detach();
        self.tree.stop().await;
    }
}

/// Starts the loop that carries out the moves of local volumes.
fn start_volume_mover(tree: &Tree, store: &Store, dependencies: &LeaderDependencies) {
    let own_store = store.clone();
    let broker = dependencies.dispatcher_handle.exec_broker().clone();

    ControlLoop::start(tree, store, &dependencies.environment, move |environment| {
        VolumeMover::new(own_store.clone(), broker.clone(), environment.clone())
    });
}

/// Starts the loop that calls nodes for the rollouts of stacks.
fn start_chore_runner(tree: &Tree, store: &Store, dependencies: &LeaderDependencies) {
    let own_store = store.clone();
    let broker = dependencies.dispatcher_handle.exec_broker().clone();

    ControlLoop::start(tree, store, &dependencies.environment, move |environment| {
        ChoreRunner::new(own_store.clone(), broker.clone(), environment.clone())
    });
}

/// Starts the loop that executes the commands of projects.
fn start_command_runner(tree: &Tree, store: &Store, dependencies: &LeaderDependencies) {
    let own_store = store.clone();
    let broker = dependencies.dispatcher_handle.exec_broker().clone();

    ControlLoop::start(tree, store, &dependencies.environment, move |environment| {
        CommandRunner::new(own_store.clone(), broker.clone(), environment.clone())
    });
}

/// Starts the actor that orders the certificates of HTTP routes. Tests that need no certificates pass no authorities,
/// and get no such actor.
fn start_certificate_keeper(tree: &Tree, store: &Store, dependencies: &LeaderDependencies) {
    let Some(authorities) = dependencies.authorities.clone() else { return };
    let clock = dependencies.environment.clock.clone();
    let nodes = dependencies.dispatcher_handle.exec_broker().node_calls();

    store_child(tree, "certificates", store, move |store, own| {
        CertificateKeeper::new(store, clock.clone(), authorities.clone(), nodes.clone(), own)
    });
}

/// Starts the actor that makes backups and carries out restores, if the manager has a way to their destination.
fn start_backup_keeper(tree: &Tree, store: &Store, dependencies: &LeaderDependencies) {
    let Some(storage) = dependencies.backup_storage.clone() else { return };
    let broker = dependencies.dispatcher_handle.exec_broker().clone();
    let context =
        BackupContext::new(store.clone(), broker, storage, dependencies.environment.clone());
    let leader = dependencies.node_id.clone();

    tree.child_with_address("backups", move |_, own| {
        BackupKeeper::new(context.clone(), leader.clone(), own)
    });
}

/// Starts an actor that `create` builds from the store and its own address, also after a restart.
fn store_child<A: Supervised>(
    tree: &Tree,
    name: &str,
    store: &Store,
    create: impl Fn(Store, &Address<A>) -> A + 'static,
) -> Address<A> {
    let store = store.clone();
    tree.child_with_address(name, move |_, own| create(store.clone(), own))
}
