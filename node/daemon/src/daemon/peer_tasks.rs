//! The background tasks of a manager that concern other nodes or watch the cluster, and their threads.

use std::{net::IpAddr, rc::Rc, sync::Arc};

use actors_manager::{
    images::ImageKeeper,
    monitor::ServiceMonitor,
    notifications::{Notifier, NotifierDependencies},
    problem_list::{ListProblems, ProblemFinder, ProblemSources},
    tree,
};
use actors_runtime::supervision::{Recipient, Tree};
use actors_state::{
    raft::{DeliveryReport, GetStatus},
    store::Store,
};
use anyhow::{Context, Result};
use node_api::service::ImageCopies;
use node_backup_import::BackupImporter;
use node_docker_api::NodeState;
use node_os::{background::supervise, thread::ActorThread};
use node_transport::{
    managers::known_managers::record_managers,
    remote::{PeerConnections, TransportWorker, relay_gossip},
};
use node_webhooks::WebhookClient;
use tokio::sync::Mutex;

use super::{NodeContext, address_announcer::AddressAnnouncer, key_keeper::KeyKeeper, on_lost};

/// What the tasks need.
pub(super) struct PeerTasks {
    pub(super) transport: TransportWorker,
    pub(super) raft: Recipient<DeliveryReport>,
    pub(super) raft_status: Recipient<GetStatus>,
    pub(super) announcer: AddressAnnouncer,
    pub(super) keys: KeyKeeper,
    pub(super) images: ImageCopies,
    pub(super) connections: PeerConnections,
    pub(super) store: Store,
    /// The IP address of the remote API.
    pub(super) ip: IpAddr,
}

/// The running tasks.
pub(super) struct PeerThreads {
    pub(super) threads: Vec<ActorThread>,
    pub(super) problems: Recipient<ListProblems>,
}

impl PeerTasks {
    /// Starts the threads `transport` and `peers`. The tasks of the second one read all nodes or
    /// connections, which must not delay raft messages.
    pub(super) async fn start(self, node: &NodeContext) -> Result<PeerThreads> {
        let Self { transport, raft, raft_status, announcer, keys, images, connections, store, ip } =
            self;
        let context = &node.context;
        let (registry, lost) = (context.registry.clone(), on_lost(context));
        let transport = ActorThread::start_detaching("transport", async move || {
            let tree = Tree::root("transport", tree::CORE, registry, lost);
            // The queues from raft outlive an incarnation.
            let worker = Rc::new(Mutex::new(transport));
            supervise(&tree, "sender", move || {
                let (worker, raft) = (worker.clone(), raft.clone());
                async move { worker.lock().await.run(raft).await }
            });
            (tree, ())
        });
        let (transport, ()) = transport.await.context("cannot start transport thread")?;
        let (registry, lost) = (context.registry.clone(), on_lost(context));
        let (clock, remotes) = (context.environment.clock.clone(), node.remotes.clone());
        let restarts = node.restarts.clone();
        let problem_sources = ProblemSources {
            store: store.clone(),
            raft: raft_status,
            dispatcher: node.dispatcher_handle.clone(),
            restarts: restarts.clone(),
            clock: clock.clone(),
        };
        let importer = backup_importer(node, store.clone());
        let peers = ActorThread::start_detaching("peers", async move || {
            let tree = Tree::root("peers", tree::CORE, registry, lost);
            let directory = announcer.directory.clone();
            tree.child_with_address("service-monitor", {
                let (store, group, now) = (store.clone(), directory.group().clone(), clock.now());
                move |_, own| ServiceMonitor::new(&store, group.clone(), restarts.clone(), now, own)
            });
            supervise(&tree, "announcer", move || announcer.clone().run());
            supervise(&tree, "key-keeper", move || keys.clone().run());
            tree.child_with_address("image-keeper", move |_, own| {
                ImageKeeper::new(images.replication.clone(), own)
            });
            supervise(&tree, "gossip-relay", {
                let (store, clock) = (store.clone(), clock.clone());
                move || relay_gossip(ip, store.clone(), clock.clone())
            });
            supervise(&tree, "certificate-checker", {
                let directory = directory.clone();
                move || connections.clone().watch(store.clone(), directory.clone(), clock.clone())
            });
            supervise(&tree, "manager-recorder", move || {
                record_managers(remotes.clone(), directory.clone())
            });
            supervise(&tree, "backup-importer", move || importer.clone().run());
            let problems = start_problem_actors(&tree, problem_sources);
            (tree, problems)
        });
        let (peers, problems) = peers.await.context("cannot start peers thread")?;
        Ok(PeerThreads { threads: vec![transport, peers], problems })
    }
}

fn backup_importer(node: &NodeContext, store: Store) -> BackupImporter {
    let state = node.links.node_state.subscribe();
    let calls = move || {
        let NodeState::Member(member) = &*state.borrow() else { return None };
        member.is_manager.then(|| member.calls.clone())
    };

    BackupImporter {
        node_id: node.sources.node_id.to_string(),
        store,
        socket: node.configuration.listen_control_api.clone(),
        calls: Arc::new(calls),
    }
}

/// Starts the list of problems, and the notifier that reads it.
fn start_problem_actors(tree: &Tree, sources: ProblemSources) -> Recipient<ListProblems> {
    let for_finder = sources.clone();
    let finder = tree.child("problem-finder", move |_| ProblemFinder::new(for_finder.clone()));

    let dependencies = NotifierDependencies {
        group: sources.dispatcher.raft_group().clone(),
        store: sources.store,
        problems: finder.recipient(),
        webhooks: Arc::new(WebhookClient),
        clock: sources.clock,
    };
    tree.child("notifier", move |_| Notifier::new(dependencies.clone()));

    finder.recipient()
}
