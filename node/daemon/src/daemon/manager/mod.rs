//! The parts of a manager: log, raft, store, control loops, and connections to the other managers.

mod backup_storage;
mod joining;
mod services;
mod threads;

use std::{
    path,
    sync::{Arc, atomic::Ordering},
};

use actors_runtime::supervision::Address;
use actors_state::{
    log,
    raft::{self, RaftNode},
    store::Store,
};
use anyhow::{Context, Result, bail, ensure};
use futures_util::{FutureExt, future::OptionFuture};
use node_api::{
    metrics,
    service::{self, Services},
};
use node_docker_api::NodeState;
use node_os::thread::{ActorThread, stop_all};
use node_transport::{
    identity::Identity,
    join::{self, JoinedMember},
    listen_addresses::ListenAddresses,
    managers::known_managers::record_other_managers,
    remote::{MemberAddresses, PeerConnections, RaftTransport, RemoteListener, TransportConfig},
    socket::ControlSocket,
};
use protocol::random::os_random;
use protocol::{swarm::ManagerDescription, wire::NodeRole};
use rand::RngExt;
use rustls::ClientConfig;
use tokio::sync::{mpsc, oneshot, watch};

use self::{
    joining::join_group,
    services::{committed_view, later_view},
    threads::{RaftWiring, start_core, start_log},
};
use super::{
    NodeContext, STOP_TIMEOUT,
    address_announcer::AddressAnnouncer,
    agent::{address_sources, ip_of},
    damaged_log,
    former_log::has_log,
    key_keeper::KeyKeeper,
    peer_tasks::{PeerTasks, PeerThreads},
};
use crate::state_directory::RAFT;

/// Why a node stops running in its current role.
pub(super) enum ManagerExit {
    /// The process has to stop.
    Shutdown,
    /// A part has failed.
    Failed(anyhow::Error),
    /// The certificate has another role.
    RoleChanged,
    /// The raft group has removed this manager.
    Removed,
}

/// A running manager.
pub(super) struct ManagerRuntime {
    listeners: ManagerListeners,
    pub(super) store: Store,
    pub(super) raft: Address<RaftNode>,
    tls: Arc<ClientConfig>,
    directory: MemberAddresses,
    images: service::ImageCopies,
    /// Resolves when the raft group has removed this manager.
    removed: mpsc::Receiver<()>,
    /// The threads `log`, `core` and `loops`.
    threads: Vec<ActorThread>,
    /// The threads `transport` and `peers`.
    peers: PeerThreads,
}

/// The listeners of a manager.
struct ManagerListeners {
    /// `None` if the process serves it.
    socket: Option<ControlSocket>,
    port: RemoteListener,
    /// The open connections to `port`.
    connections: PeerConnections,
}

impl ManagerRuntime {
    /// Whether this node is a manager that has not joined a raft group yet. Fails if it knows no manager but itself,
    /// and so has lost the only log.
    pub(super) fn needs_join(node: &NodeContext, identity: &Identity) -> Result<bool> {
        let is_manager = identity.subject().role == NodeRole::Manager;
        let founds = identity.root_key_pem.is_some();
        if !is_manager || founds || has_log(&node.state.folder(RAFT)?)? {
            return Ok(false);
        }

        let knows_others =
            node.remotes.peers().iter().any(|peer| peer.node_id != identity.node_id().as_str());
        let has_joined = JoinedMember::load(&node.state.folder(RAFT)?).is_some();
        ensure!(knows_others || has_joined, damaged_log::missing_log(node.state.path()));
        Ok(true)
    }

    /// Starts every part. A manager without a log first joins the raft group, unless it creates a cluster.
    pub(super) async fn start(node: &NodeContext, identity: Identity) -> Result<Self> {
        let NodeContext { context, configuration, credentials, state, .. } = node;
        let (socket, port) = bind_listeners(node).await?;
        let folder = state.folder(RAFT)?;
        let tls = credentials.client_config()?;
        let directory = MemberAddresses::new(node.dispatcher_handle.raft_group().clone());
        let address = configuration.advertised(port.address());

        let founds = identity.root_key_pem.is_some();
        let mut config =
            raft::Config::single_member(member(&identity), address.clone(), os_random().random());
        let port = if founds || has_log(&folder)? {
            join::remove_saved_response(&folder).context("cannot write raft directory")?;
            port
        } else if let Some(JoinedMember { raft_id, members }) = JoinedMember::load(&folder) {
            config.member.raft_id = raft_id;
            directory.add_members(&members);
            port
        } else {
            let (port, joined) = join_group(node, &identity, &address, &tls, port).await?;
            joined.save(&folder).context("cannot write raft directory")?;
            config.member.raft_id = joined.raft_id;
            directory.add_members(&joined.members);
            port
        };
        config.initial_members.retain(|_| founds);
        config.force_new_cluster = node.force_new_cluster.swap(false, Ordering::Relaxed);
        let config = node.timing.clone().apply_to(config);

        let (later, view) = later_view();
        let (transport, transport_worker) = RaftTransport::new(TransportConfig {
            directory: directory.clone(),
            remotes: node.remotes.clone(),
            tls: credentials.member_config_with(view)?,
            address: address.clone(),
        });

        // Joining may have changed them.
        let data_keys = watch::Sender::new(node.data_keys()?);
        let (log, writer) = start_log(context, &folder, data_keys.subscribe()).await?;
        let (on_removed, removed) = mpsc::channel(1);
        let group = directory.group().clone();
        let node_id = identity.node_id().to_string();
        let wiring = RaftWiring { writer: writer.clone(), transport, group, on_removed };
        let ((store, raft), core, loops) = start_core(node, config, wiring, identity).await?;
        later.get_or_init(|| committed_view(&store));

        let announcer = AddressAnnouncer {
            node_id,
            address,
            directory: directory.clone(),
            issuers: node.issuers.clone(),
            tls: tls.clone(),
            join: raft.recipient(),
        };
        let connections = PeerConnections::new(committed_view(&store));
        let listeners = ManagerListeners { socket, port, connections };
        let images = services::image_copies(node, &store, &raft, &directory)?;
        let tasks = PeerTasks {
            images: images.clone(),
            transport: transport_worker,
            raft: raft.recipient(),
            raft_status: raft.recipient(),
            announcer,
            keys: KeyKeeper::new(node, store.clone(), writer, data_keys),
            connections: listeners.connections.clone(),
            store: store.clone(),
            ip: listeners.port.address().ip(),
        };
        let peers = tasks.start(node).await?;
        let threads = vec![log, core, loops];
        Ok(Self { listeners, store, raft, tls, directory, images, removed, threads, peers })
    }

    /// Runs the manager until `until` resolves or the raft group removes this manager. Then stops its parts.
    pub(super) async fn serve(
        self,
        node: &NodeContext,
        until: impl Future<Output = ManagerExit>,
    ) -> Result<ManagerExit> {
        let NodeContext { credentials, issuers, sources, dispatcher_handle, .. } = node;
        let own = node.identity()?.subject().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        let stopped: service::ShutdownSignal = stopped.map(drop).boxed().shared();
        let services = self.services(node, own.node_id.clone(), stopped.clone());
        let [at_socket, at_port] = self.api_layers(node, &own, &stopped);
        issuers.set_local(services.certificates.clone(), self.directory.clone());
        let Services { leadership, .. } = &services;
        let clients = node.links.control.as_ref().map(|it| it.clients.clone()).unwrap_or_default();
        let source = metrics::Manager::new(
            leadership.store.clone(),
            leadership.status.clone(),
            dispatcher_handle.clone(),
            clients.clone(),
            node.restarts.clone(),
        );
        sources.manager.store(Some(Arc::new(source.with_problems(self.peers.problems.clone()))));

        let on_listeners = self.routes(node, &services, stopped.clone());
        let Self {
            listeners: ManagerListeners { socket, port, connections },
            directory,
            mut removed,
            threads,
            peers,
            ..
        } = self;
        let calls = at_socket.around(on_listeners.socket);
        node.publish_manager(calls.clone());
        let tls = credentials.control_config()?;
        let on_socket = OptionFuture::from(
            socket.map(|it| service::serve_socket(it, tls, clients, calls, stopped.clone())),
        );
        let tls = credentials.remote_config_with(Some(committed_view(&leadership.store)))?;
        let on_port =
            service::serve_port(port, tls, connections, at_port, on_listeners.port, stopped);
        let until = async {
            let end = tokio::select! {
                biased;
                end = until => end,
                Some(()) = removed.recv() => ManagerExit::Removed,
            };
            node.links.node_state.send_replace(NodeState::Changing);
            drop(stop);
            end
        };
        let (end, on_socket, on_port) = tokio::join!(until, on_socket, on_port);

        let is_background_stopped = stop_all(peers.threads, STOP_TIMEOUT).await;
        record_other_managers(&node.remotes, &directory, &own.node_id);
        issuers.clear_local();
        sources.manager.store(None);
        if !stop_all(threads, STOP_TIMEOUT).await || !is_background_stopped {
            match end {
                ManagerExit::Shutdown | ManagerExit::Failed(_) if !node.configuration.idle => {
                    tracing::error!("manager did not stop in time, exiting");
                }
                // The threads may still write to files that the next manager on this node would use.
                ManagerExit::Shutdown
                | ManagerExit::Failed(_)
                | ManagerExit::RoleChanged
                | ManagerExit::Removed => {
                    bail!("manager did not stop in time")
                }
            }
        }
        on_socket.transpose().context("cannot serve control socket")?;
        on_port.context("cannot serve remote API")?;
        Ok(end)
    }
}

/// Binds the control socket and the remote API, and records their addresses.
async fn bind_listeners(node: &NodeContext) -> Result<(Option<ControlSocket>, RemoteListener)> {
    let NodeContext { configuration, state, .. } = node;
    let socket = match node.links.control {
        Some(_) => None,
        None => Some(ControlSocket::bind(&configuration.listen_control_api).await?),
    };
    let listens = configuration.listen_remote_api;
    let port = RemoteListener::bind(listens).await;
    let port = port.with_context(|| format!("cannot listen for remote nodes on {listens}"))?;

    let addresses = ListenAddresses {
        remote_api: Some(port.address()),
        control_api: path::absolute(&configuration.listen_control_api).ok(),
        metrics: node.links.metrics,
    };
    addresses.write(state.path())?;

    let address = reachable_address(node, configuration.advertised(port.address()));
    node.manager_description.send_replace(ManagerDescription { address, ..Default::default() });
    Ok((socket, port))
}

/// Returns the address at which other nodes can join this manager. A wildcard such as `0.0.0.0` in
/// `advertised` cannot be dialled, and is replaced with the IP that the node uses for overlay networks.
fn reachable_address(node: &NodeContext, advertised: String) -> String {
    let is_wildcard = ip_of(&advertised).is_some_and(|ip| ip.is_unspecified());
    if is_wildcard && let Some((_, port)) = advertised.rsplit_once(':') {
        let current_sources = address_sources(node);
        return format!("{}:{port}", current_sources().address());
    }

    advertised
}

/// Returns the identity with which a new log begins.
fn member(identity: &Identity) -> log::LogIdentity {
    log::LogIdentity {
        raft_id: os_random().random_range(1..=u64::MAX),
        node_id: identity.node_id().to_string(),
        cluster_id: identity.cluster_id().to_string(),
    }
}

#[cfg(test)]
mod tests {
    use actors_state::log::Disk as _;

    use super::*;
    use crate::disk::FileDisk;

    #[tokio::test]
    async fn log_without_its_first_segment_does_not_count() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        assert!(!has_log(folder.path()).expect("it can be read"));
        // A crash can leave the first segment under its temporary name.
        let disk = FileDisk::new(folder.path());
        disk.create("0000000000000001.log.new", 4096).expect("created");
        assert!(!has_log(folder.path()).expect("it can be read"), "it has to join");
        disk.rename("0000000000000001.log.new", "0000000000000001.log").expect("renamed");
        assert!(has_log(folder.path()).expect("it can be read"));
        disk.rename("0000000000000001.log", "wal").expect("renamed");
        assert!(has_log(folder.path()).expect("it can be read"), "a log of another kind");
    }
}
