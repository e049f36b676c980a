//! The gRPC services of a manager. They decode requests, wait for the store and for raft, and
//! assign status codes. The rules for each call are in `actors_manager::control`.

mod abortable;
mod access;
mod advisor;
mod api_layer;
mod attachments;
mod audit;
mod backup;
mod ca;
mod change_request;
mod changes;
mod cluster_backups;
mod conditions;
mod control;
mod demotion;
mod diagnostics;
mod dispatcher;
mod exec;
mod extensions;
mod first_message;
mod folder_merges;
mod health;
mod http_routes;
mod images;
mod ingress;
mod listing;
mod local_manager;
mod local_volumes;
mod log_broker;
mod membership;
mod monitor;
mod networks;
mod operator_turns;
mod operators;
mod partition;
mod permissions;
mod preparation;
mod problems;
mod projects;
mod proxy;
mod raft;
mod raft_reader;
mod server_probe;
mod sharing;
mod stack_turns;
mod stacks;
mod status;
mod status_limit;
mod streams;
mod task_list;
#[cfg(test)]
mod tests;
mod updates;
mod viewer;
mod visible_responses;
mod volume_backups;
mod watch;

use std::{convert::Infallible, sync::Arc, time::Duration};

use actors_manager::backups::traits::SharedBackupStorage;
use futures_util::{
    FutureExt, TryFutureExt, TryStreamExt,
    future::{BoxFuture, Shared, try_join},
};
use node_transport::{
    remote::{PeerConnections, RemoteListener},
    socket::{ControlClients, ControlSocket},
};
use protocol::{
    swarm::{
        advisor_server::AdvisorServer, changes_server::ChangesServer,
        cluster_backups_server::ClusterBackupsServer, conditions_server::ConditionsServer,
        diagnostics_server::DiagnosticsServer, doubt_server::DoubtServer,
        exec_broker_server::ExecBrokerServer, exec_server::ExecServer,
        extensions_server::ExtensionsServer, folder_merges_server::FolderMergesServer,
        ingress_server::IngressServer, local_volumes_server::LocalVolumesServer,
        networks_server::NetworksServer, permissions_server::PermissionsServer,
        plans_server::PlansServer, projects_server::ProjectsServer,
        replication_server::ReplicationServer, sent_folders_server::SentFoldersServer,
        sharing_server::SharingServer, stacks_server::StacksServer,
        summaries_server::SummariesServer, updates_server::UpdatesServer,
        usage_server::UsageServer, viewer_server::ViewerServer,
        volume_backups_server::VolumeBackupsServer, volume_data_server::VolumeDataServer,
        volume_moves_server::VolumeMovesServer,
    },
    wire::{
        ca_server::CaServer, control_server::ControlServer, dispatcher_server::DispatcherServer,
        health_server::HealthServer, log_broker_server::LogBrokerServer, logs_server::LogsServer,
        node_ca_server::NodeCaServer, raft_membership_server::RaftMembershipServer,
        raft_server::RaftServer, resource_allocator_server::ResourceAllocatorServer,
    },
};
use rustls::ServerConfig;
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{
    service::Routes,
    transport::{Error, Server, server::Connected},
};

use self::{
    abortable::abortable, attachments::ATTACHMENT_BYTES_MAX, exec::EXEC_BYTES_MAX,
    local_volumes::LocalVolumeService, raft::Replication, viewer::ViewerService,
};

pub use self::{
    access::{Access, CallerAddress},
    api_layer::{ApiLayer, GrpcCalls},
    audit::audited,
    backup::{BackupService, ReadIdentity, backup_header, image_digests, object_parts},
    ca::CaService,
    control::Control,
    diagnostics::Diagnostics,
    dispatcher::Dispatcher,
    exec::ExecService,
    health::Health,
    http_routes::HttpRouteCalls,
    images::{ImageCalls, ImageCopies, dial_for_images},
    ingress::IngressService,
    local_manager::LocalManagerService,
    log_broker::LogBroker,
    membership::Membership,
    monitor::MonitorService,
    networks::NetworkService,
    problems::ProblemCalls,
    proxy::Proxy,
    raft::Raft,
    raft_reader::RaftReader,
    watch::Watch,
};

/// The largest encoded request; SwarmKit has the same limit.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The largest request of calls that allow anonymous clients: a signing request of 64 KiB and its token.
const OPEN_BYTES_MAX: usize = 72 << 10;

/// The largest encoded response. Lists grow with the cluster, and SwarmKit's clients set no limit.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Sets the request limit of a service.
macro_rules! limited {
    ($service:expr) => {
        $service.max_decoding_message_size(REQUEST_BYTES_MAX)
    };
}

/// Concurrent calls on one connection of the control socket. Further calls wait.
const CALLS_PER_CONNECTION_MAX: u32 = 64;

/// How long open calls may take to finish after the shutdown has begun.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Concurrent calls on one connection of the port for other nodes. Further calls wait. A manager
/// forwards the calls of all its agents on one connection. Each agent has five permanent streams,
/// and one for every log subscription and exec session that concerns its node.
const CALLS_PER_NODE_MAX: u32 = 65_536;

/// How many cancelled calls of a connection may wait to be accepted. One more closes the
/// connection with all calls on it. The default of 20 is less than the number of agents behind one
/// manager. An anonymous client can fill memory with the headers of this many calls.
const CANCELLED_CALLS_MAX: usize = 4_096;

/// How often another node is pinged, and how long it may take to answer. Without pings, a node that
/// has lost power would keep its connection and its incomplete requests for ever.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// On a slow link, the answer to a ping waits behind the data of a transfer.
const BULK_KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(40);

/// The HTTP/2 flow-control windows: unread bytes of all calls on a connection, and of one call.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
const STREAM_WINDOW: u32 = 128 << 10;

/// Resolves when the daemon ends. Calls that wait for an event end then.
pub type ShutdownSignal = Shared<BoxFuture<'static, ()>>;

/// The services of a manager. Clones share their state.
#[derive(Clone)]
pub struct Services {
    /// The control API.
    pub control: Control,
    /// The state of raft, for health checks.
    pub leadership: RaftReader,
    /// Streams of changes.
    pub watch: Watch,
    /// Root and node certificates.
    pub certificates: CaService,
    /// The state of this daemon's actors.
    pub diagnostics: Diagnostics,
    /// Messages of other managers.
    pub raft: Raft,
    /// Managers that join and leave.
    pub membership: Membership,
    /// Sessions, assignments and status reports of agents.
    pub dispatcher: Dispatcher,
    /// Log lines of tasks.
    pub log_broker: LogBroker,
    /// Commands in tasks.
    pub exec: ExecService,
    /// Routes of published ports.
    pub ingress: IngressService,
    /// Overlay networks of containers.
    pub networks: NetworkService,
    /// Summaries, and the usage of tasks.
    pub monitor: MonitorService,
    /// The way to the destination of backups. Without it, the cluster makes none.
    pub backup_storage: Option<SharedBackupStorage>,
}

impl Services {
    /// Returns the services of the control socket.
    pub fn socket_routes(&self) -> Routes {
        self.shared_routes()
            .add_service(limited!(HealthServer::new(Health::Control(self.leadership.clone()))))
    }

    /// Returns the services of the port for other nodes.
    pub fn remote_routes(&self) -> Routes {
        let replication = Replication { raft: self.raft.clone(), end: self.watch.end.clone() };
        self.shared_routes()
            .add_service(limited!(HealthServer::new(Health::Raft)))
            .add_service(limited!(RaftServer::new(self.raft.clone())))
            .add_service(limited!(ReplicationServer::new(replication)))
            .add_service(limited!(RaftMembershipServer::new(self.membership.clone())))
    }

    fn cluster_backups(&self) -> cluster_backups::ClusterBackupService {
        cluster_backups::ClusterBackupService {
            control: self.control.clone(),
            exec: self.exec.clone(),
            storage: self.backup_storage.clone(),
        }
    }

    fn shared_routes(&self) -> Routes {
        let control = ControlServer::new(self.control.clone());
        let stack_calls = Arc::new(stacks::StackCalls::new(self.control.clone()));
        let plans = PlansServer::from_arc(stack_calls.clone());
        let stacks = StacksServer::from_arc(stack_calls);
        let conditions =
            ConditionsServer::new(conditions::ConditionService::new(self.control.clone()));
        let permissions = permissions::PermissionService::new(self.control.clone());
        let advisor = AdvisorServer::new(self.control.clone());
        let volumes = LocalVolumeService { control: self.control.clone(), exec: self.exec.clone() };
        let volume_backups = VolumeBackupsServer::new(volumes.clone());
        let volume_data = VolumeDataServer::new(volumes.clone());
        let folder_merges =
            FolderMergesServer::new(folder_merges::MergePreviews::new(volumes.clone()));
        let sent_folders = SentFoldersServer::new(volumes.clone());
        let volume_moves = VolumeMovesServer::new(volumes.clone());
        let changes = ChangesServer::new(changes::ChangeCalls::new(volumes.clone()));
        let projects = ProjectsServer::new(volumes.clone());
        let local_volumes = LocalVolumesServer::new(volumes.clone());
        let viewer = ViewerServer::new(ViewerService {
            control: self.control.clone(),
            watch: self.watch.clone(),
        });
        let cluster_backups = ClusterBackupsServer::new(self.cluster_backups());

        task_list::routes(self.control.clone())
            .add_service(limited!(cluster_backups).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(control).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(viewer).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(UpdatesServer::new(volumes)))
            .add_service(limited!(SharingServer::new(self.control.clone())))
            .add_service(limited!(PermissionsServer::new(permissions)))
            .add_service(limited!(stacks).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(changes).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(plans).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(projects).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(conditions).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(SummariesServer::new(self.monitor.clone())))
            .add_service(limited!(UsageServer::new(self.monitor.clone())))
            .add_service(limited!(ExtensionsServer::new(self.control.clone())))
            .add_service(
                ResourceAllocatorServer::new(self.control.clone())
                    .max_decoding_message_size(ATTACHMENT_BYTES_MAX),
            )
            .add_service(self.watch.clone())
            .add_service(
                CaServer::new(self.certificates.clone()).max_decoding_message_size(OPEN_BYTES_MAX),
            )
            .add_service(
                NodeCaServer::new(self.certificates.clone())
                    .max_decoding_message_size(OPEN_BYTES_MAX),
            )
            .add_service(limited!(advisor).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(DiagnosticsServer::new(self.diagnostics.clone())))
            .add_service(limited!(DoubtServer::new(self.dispatcher.clone())))
            .add_service(limited!(IngressServer::new(self.ingress.clone())))
            .add_service(limited!(NetworksServer::new(self.networks.clone())))
            .add_service(limited!(LogsServer::new(self.log_broker.clone())))
            .add_service(limited!(LogBrokerServer::new(self.log_broker.clone())))
            .add_service(
                ExecServer::new(self.exec.clone()).max_decoding_message_size(EXEC_BYTES_MAX),
            )
            .add_service(
                ExecBrokerServer::new(self.exec.clone()).max_decoding_message_size(EXEC_BYTES_MAX),
            )
            .add_service(limited!(volume_backups).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(limited!(volume_moves))
            .add_service(limited!(sent_folders))
            .add_service(limited!(folder_merges))
            .add_service(limited!(local_volumes).max_encoding_message_size(ANSWER_BYTES_MAX))
            .add_service(volume_data.max_decoding_message_size(EXEC_BYTES_MAX))
            // Assignments have no limit: a node opens the stream again until it has received them.
            .add_service(limited!(DispatcherServer::new(self.dispatcher.clone())))
    }
}

/// Serves the control socket until `end`. Open calls then have a few seconds to finish. The
/// `services` check the access themselves.
pub async fn serve_socket(
    socket: ControlSocket,
    tls: Arc<ServerConfig>,
    clients: ControlClients,
    services: GrpcCalls,
    end: ShutdownSignal,
) -> Result<(), Error> {
    let server = Server::builder()
        .max_concurrent_streams(CALLS_PER_CONNECTION_MAX)
        .max_frame_size(protocol::bulk::FRAME_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_CALLS_MAX));
    let ((stop, stopped), (cut, is_cut)) = (drop_signal(), drop_signal());
    let incoming = abortable(socket.incoming(tls, clients), is_cut);
    let serving = server.serve_with_incoming_shutdown(services, incoming, stopped);
    serve_and_drain("control socket", serving, end, [stop, cut]).await
}

/// Serves the port for other nodes in the same way.
pub async fn serve_port(
    listener: RemoteListener,
    tls: Arc<ServerConfig>,
    peers: PeerConnections,
    front: ApiLayer,
    routes: Routes,
    end: ShutdownSignal,
) -> Result<(), Error> {
    let ((stop, stopped), (cut, is_cut)) = (drop_signal(), drop_signal());
    // A server has the same windows for all its connections, so a second server takes those for volumes and images.
    let (to_bulk, bulk_connections) = mpsc::channel(1);
    let connections = abortable(listener.incoming(tls, peers), is_cut);
    let ordinary_connections = connections.try_filter_map(move |connection| {
        let to_bulk = to_bulk.clone();
        async move {
            if !connection.connect_info().is_bulk {
                return Ok(Some(connection));
            }
            to_bulk.send(Ok::<_, Infallible>(connection)).await.ok();
            Ok(None)
        }
    });

    let ordinary = for_nodes().layer(front.clone()).add_routes(routes.clone());
    let bulk = for_bulk().layer(front).add_routes(routes);
    let serving = try_join(
        ordinary.serve_with_incoming_shutdown(ordinary_connections, stopped.clone()),
        bulk.serve_with_incoming_shutdown(ReceiverStream::new(bulk_connections), stopped),
    );
    let serving = Box::pin(serving.map_ok(drop));
    serve_and_drain("remote port", serving, end, [stop, cut]).await
}

/// Answers health checks on the port for other nodes while this node joins: the leader checks it before
/// it adds the node. Access is not checked, because the node has no store yet and serves nothing else.
pub async fn serve_joining(
    listener: RemoteListener,
    tls: Arc<ServerConfig>,
    end: ShutdownSignal,
) -> Result<(), Error> {
    let ((stop, stopped), (cut, is_cut)) = (drop_signal(), drop_signal());
    let serving = for_nodes()
        .add_service(limited!(HealthServer::new(Health::Raft)))
        .serve_with_incoming_shutdown(
            abortable(listener.incoming(tls, PeerConnections::default()), is_cut),
            stopped,
        );
    serve_and_drain("remote port", serving, end, [stop, cut]).await
}

fn for_nodes() -> Server {
    Server::builder()
        .max_concurrent_streams(CALLS_PER_NODE_MAX)
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_CALLS_MAX))
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
}

fn for_bulk() -> Server {
    for_nodes()
        .http2_keepalive_timeout(Some(BULK_KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(protocol::bulk::STREAM_WINDOW)
        .max_frame_size(protocol::bulk::FRAME_BYTES_MAX)
}

/// Returns a sender and a signal that resolves when the sender is dropped.
fn drop_signal() -> (oneshot::Sender<()>, ShutdownSignal) {
    let (sender, dropped) = oneshot::channel();
    (sender, dropped.map(drop).boxed().shared())
}

/// Serves until `end`, stops accepting calls, and aborts those that are still open after `DRAIN_TIMEOUT`.
async fn serve_and_drain(
    listener: &str,
    serving: impl Future<Output = Result<(), Error>>,
    end: ShutdownSignal,
    [stop, cut]: [oneshot::Sender<()>; 2],
) -> Result<(), Error> {
    let deadline = async {
        end.await;
        drop(stop);
        sleep(DRAIN_TIMEOUT).await;
    };
    let served = tokio::select! {
        biased;
        served = serving => served,
        () = deadline => {
            tracing::warn!(listener, "drain timeout, calls aborted");
            Ok(())
        }
    };
    drop(cut);
    served
}
