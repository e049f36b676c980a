//! What the proxy, its connections and the executor share. It survives restarts of the proxy.

use std::{
    collections::BTreeMap,
    net::{self, IpAddr, SocketAddr},
    sync::{Arc, OnceLock},
};

use actors::ingress::logic::{listeners::PortUsages, table::RouteTable, task_ports::TaskPort};
use protocol::id::TaskId;
use tokio::{
    sync::{Semaphore, watch},
    time::Instant,
};

/// The limit of open files is divided by this number for the listeners, for the connections to
/// them, and for the connections to the relay. A connection has two sockets and a listener at most
/// two, so they use less than a fifth of the limit.
const OPEN_FILES_SHARE: u64 = 32;

/// The maximum of each of the three. A connection has two buffers of 8 KiB.
const SOCKETS_MAX: u64 = 16_384;

/// The settings of a node's proxy.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The address of the published ports and of the relay.
    pub ip: IpAddr,
    /// The preferred port of the relay.
    pub relay_port: u16,
    /// The daemon's limit of open files.
    pub open_files_max: u64,
}

/// A task of this node with forwarded ports, from its preparation to its end.
#[derive(Debug)]
pub(super) struct LocalTask {
    pub(super) ports: Vec<TaskPort>,
    /// Set once the task takes no more connections: until when it waits for the open ones.
    pub(super) drain_end: Option<Instant>,
    /// Has one receiver for each open connection.
    pub(super) connections: watch::Sender<()>,
}

#[derive(Debug)]
pub(super) struct IngressState {
    pub(super) config: Config,
    pub(super) routes: watch::Sender<RouteTable>,
    pub(super) tasks: watch::Sender<BTreeMap<TaskId, LocalTask>>,
    /// What this node has seen of the tasks behind each published port.
    pub(super) usage: watch::Sender<PortUsages>,
    /// The socket of the relay, from the first task with forwarded ports on.
    pub(super) relay: OnceLock<net::TcpListener>,
    /// The relays that did not answer, each with the time until which it is avoided.
    pub(super) unreachable: watch::Sender<BTreeMap<SocketAddr, Instant>>,
    /// The wanted ports that could not be opened, each with the reason.
    pub(super) closed_ports: watch::Sender<BTreeMap<u16, String>>,
    /// The limit for each of listeners, clients and relayed connections.
    pub(super) sockets_max: usize,
    pub(super) client_permits: Arc<Semaphore>,
    /// Separate permits, so that the clients of two nodes cannot block each other.
    pub(super) relay_permits: Arc<Semaphore>,
}

impl IngressState {
    pub(super) fn new(config: Config) -> Self {
        let share = (config.open_files_max / OPEN_FILES_SHARE).clamp(1, SOCKETS_MAX) as usize;
        Self {
            config,
            routes: watch::Sender::default(),
            tasks: watch::Sender::default(),
            usage: watch::Sender::default(),
            relay: OnceLock::new(),
            unreachable: watch::Sender::default(),
            closed_ports: watch::Sender::default(),
            sockets_max: share,
            client_permits: Arc::new(Semaphore::new(share)),
            relay_permits: Arc::new(Semaphore::new(share)),
        }
    }
}
