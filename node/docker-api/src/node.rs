//! What the daemon gives to its Docker API.

use std::{convert::Infallible, path::PathBuf, sync::Arc};

use node_containers::{ApiChannels, EngineAddress};
use node_os::audit::AuditLog;
use protocol::wire::{NodeTlsInfo, Peer};
use tokio::sync::watch;
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

/// Something that answers gRPC calls.
pub type GrpcCalls = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, Infallible>;

/// The dependencies of the API.
#[derive(Clone)]
pub struct Config {
    /// The engine of this node.
    pub engine: EngineAddress,
    /// The cluster of this node.
    pub state: watch::Receiver<NodeState>,
    /// The service `LocalNode`.
    pub local_node: GrpcCalls,
    /// The sockets of tasks, and the network attachments of other containers.
    pub executor: ApiChannels,
    /// The folder for the sockets of containers that are no tasks.
    pub socket_folder: PathBuf,
    /// Gets a line for each request that is no read.
    pub audit: AuditLog,
}

/// Whether a node belongs to a cluster.
#[derive(Clone, Default)]
pub enum NodeState {
    /// It starts, joins, leaves or changes its role.
    #[default]
    Changing,
    /// It has no cluster.
    Idle,
    /// It is a manager that waits for its unlock key.
    Locked,
    /// It has one.
    Member(Arc<ClusterMember>),
}

/// A node in its current role.
pub struct ClusterMember {
    /// Its ID.
    pub node_id: String,
    /// Whether it is a manager.
    pub is_manager: bool,
    /// The services of a manager as on its control socket, or those of another node with the certificate of
    /// a worker.
    pub calls: GrpcCalls,
    /// Returns its IP address.
    pub address: Box<dyn Fn() -> String + Send + Sync>,
    /// Returns the managers that it knows.
    pub managers: Box<dyn Fn() -> Vec<Peer> + Send + Sync>,
    /// The issuer of its certificate.
    pub tls_info: watch::Receiver<NodeTlsInfo>,
}
