//! Starts the threads `log`, `core` and `loops` of a manager.

use std::{io, path::Path, sync::Arc};

use actors_loops::roles;
use actors_manager::{
    leadership::{FatalError, Leadership, OnFatal},
    tree::{self, CoreTree, LeaderDependencies, LogTree, LoopsTree},
};
use actors_runtime::supervision::{Address, Tree};
use actors_state::{
    log,
    raft::{self, RaftDependencies, RaftGroup, RaftNode},
    store::Store,
};
use anyhow::{Context, Result, anyhow};
use node_os::thread::ActorThread;
use node_transport::{
    identity::{DataKey, Identity, RootSigner, bootstrap::IdentityBootstrap},
    remote::RaftTransport,
};
use protocol::{id::NodeId, public_address::is_public};
use tokio::sync::{mpsc, oneshot, watch};

use super::backup_storage::backup_storage;
use crate::{
    cipher::RotatingCipher,
    daemon::{DaemonContext, NodeContext, agent::address_sources, damaged_log, on_lost},
    disk::FileDisk,
};

pub(super) async fn start_log(
    context: &DaemonContext,
    folder: &Path,
    data_keys: watch::Receiver<Vec<DataKey>>,
) -> Result<(ActorThread, Address<log::Writer>)> {
    let disk = FileDisk::new(folder);
    let cipher = RotatingCipher::new(data_keys);
    let registry = context.registry.clone();
    let on_lost = on_lost(context);

    let started = ActorThread::start("log", async move || {
        let tree = Tree::root("log", tree::LOG, registry, on_lost);
        let LogTree { writer } = LogTree::start(&tree, disk, cipher, log::Options::default());
        (tree, writer)
    });
    started.await.context("cannot start raft log thread")
}

/// Dependencies of raft, except the store and the control loops.
pub(super) struct RaftWiring {
    pub(super) writer: Address<log::Writer>,
    pub(super) transport: Arc<RaftTransport>,
    pub(super) group: RaftGroup,
    /// Receives a message when the raft group has removed this manager.
    pub(super) on_removed: mpsc::Sender<()>,
}

/// Starts raft and the store on one thread, and the control loops on another. Each needs a handle
/// to the other before it starts.
pub(super) async fn start_core(
    node: &NodeContext,
    config: raft::Config,
    wiring: RaftWiring,
    identity: Identity,
) -> Result<((Store, Address<RaftNode>), ActorThread, ActorThread)> {
    let context = &node.context;
    let mut initial_settings = node.initial_settings.clone();
    initial_settings.has_public_data_path = is_public(address_sources(node)().address());

    let on_fatal = on_fatal(node, identity.node_id(), wiring.on_removed.clone());
    let bound = roles::RaftClient::default();
    let dependencies = LeaderDependencies {
        node_id: identity.node_id().clone(),
        environment: context.environment.clone(),
        dispatcher_handle: node.dispatcher_handle.clone(),
        signer: Arc::new(RootSigner::new(node.credentials.clone())),
        raft: bound.clone(),
        csi: node_csi::controllers(&node.configuration.csi_plugin),
        authorities: Some(Arc::new(node_acme::AcmeClient)),
        backup_storage: Some(backup_storage(node)),
    };

    let (give_store, store) = oneshot::channel::<Store>();
    let (give_leadership, leadership) = oneshot::channel::<Address<Leadership>>();

    let environment = context.environment.clone();
    let registry = context.registry.clone();
    let core_lost = on_lost(context);
    let core = ActorThread::start("core", async move || {
        let tree = Tree::root("manager", tree::CORE, registry, core_lost);
        let core =
            CoreTree::start(&tree, &environment, config, async |store, memory, published| {
                give_store.send(store.clone()).ok();
                let leadership = leadership.await.expect("the loops are being started");
                let RaftWiring { writer, transport, group, .. } = wiring;
                RaftDependencies {
                    log: writer,
                    store: memory,
                    published,
                    group,
                    transport,
                    leadership: leadership.recipient(),
                    ended: leadership.recipient(),
                }
            });
        let CoreTree { store, raft, .. } = core.await;
        bound.bind(raft.recipient(), raft.recipient());
        (tree, (store, raft))
    });

    let registry = context.registry.clone();
    let loops_lost = on_lost(context);
    let loops = async move {
        let store = store.await.map_err(io::Error::other)?;
        let loops = ActorThread::start("loops", async move || {
            let tree = Tree::root("loops", tree::LOOPS, registry, loops_lost);
            let bootstrap = Box::new(IdentityBootstrap(identity, initial_settings));
            let LoopsTree { leadership } =
                LoopsTree::start(&tree, store, dependencies, bootstrap, on_fatal);
            (tree, leadership)
        });
        let (loops, leadership) = loops.await?;
        give_leadership.send(leadership).ok();
        Ok(loops)
    };

    let ((core, linked), loops) =
        tokio::try_join!(core, loops).context("a manager's threads cannot be started")?;
    Ok((linked, core, loops))
}

/// Returns the handler for fatal errors. A manager that was removed from the raft group continues
/// as a worker; all other errors stop the process.
fn on_fatal(node: &NodeContext, node_id: &NodeId, on_removed: mpsc::Sender<()>) -> OnFatal {
    let fatal_errors = node.context.fatal_errors.clone();
    let state = node.state.path().to_owned();
    let node_id = node_id.clone();
    let remotes = node.remotes.clone();

    Arc::new(move |fatal| match fatal {
        FatalError::Raft(raft::Error::Removed(_)) => drop(on_removed.try_send(())),
        FatalError::Raft(raft::Error::Log(error)) if error.is_damage() => {
            let advice = damaged_log::advice(&state, &node_id, &remotes);
            drop(fatal_errors.try_send(anyhow!("{error}. {advice}")));
        }
        FatalError::Raft(_) | FatalError::Cluster(_) | FatalError::TooLarge { .. } => {
            drop(fatal_errors.try_send(fatal.into()));
        }
    })
}
