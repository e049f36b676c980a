//! What the proxy, its connections and the executor share. It survives restarts of the proxy.

use std::{
    collections::BTreeMap,
    net::{self, IpAddr, SocketAddr},
    sync::OnceLock,
};

use actors_agent::published_ports::{
    callers::RelayCallers, listeners::PortUsages, table::RouteTable, task_ports::TaskPort,
};
use protocol::id::TaskId;
use tokio::{sync::watch, time::Instant};

use super::limits::ConnectionShares;

/// The limit of open files is divided by this number for the published ports, for the clients of one
/// port, and for the relayed connections to one port. With every limit reached, the proxy uses half of
/// the open files.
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
    /// The addresses from which the relay accepts connections.
    pub(super) callers: watch::Sender<RelayCallers>,
    /// When the relay may log its next refusal.
    pub(super) next_refusal_log: watch::Sender<Option<Instant>>,
    pub(super) tasks: watch::Sender<BTreeMap<TaskId, LocalTask>>,
    /// What this node has seen of the tasks behind each published port.
    pub(super) usage: watch::Sender<PortUsages>,
    /// The socket of the relay, from the first task with forwarded ports on.
    pub(super) relay: OnceLock<net::TcpListener>,
    /// The socket of the relay for HTTP routes. The HTTP proxy accepts its connections.
    pub(super) http_relay: OnceLock<net::TcpListener>,
    /// The relays that did not answer, each with the time until which it is avoided.
    pub(super) unreachable: watch::Sender<BTreeMap<SocketAddr, Instant>>,
    /// The wanted ports that could not be opened, each with the reason.
    pub(super) closed_ports: watch::Sender<BTreeMap<u16, String>>,
    /// The limit for each of published ports, clients of one port, and relayed connections to one port.
    pub(super) sockets_max: usize,
    pub(super) clients: ConnectionShares,
    /// Separate shares, so that the clients of two nodes cannot block each other.
    pub(super) relayed: ConnectionShares,
}

impl IngressState {
    pub(super) fn new(config: Config) -> Self {
        let share = (config.open_files_max / OPEN_FILES_SHARE).clamp(1, SOCKETS_MAX) as usize;
        let routes = watch::Sender::default();
        Self {
            config,
            callers: watch::Sender::default(),
            next_refusal_log: watch::Sender::default(),
            tasks: watch::Sender::default(),
            usage: watch::Sender::default(),
            relay: OnceLock::new(),
            http_relay: OnceLock::new(),
            unreachable: watch::Sender::default(),
            closed_ports: watch::Sender::default(),
            sockets_max: share,
            clients: ConnectionShares::new("ingress", share, &routes),
            relayed: ConnectionShares::new("relay", share, &routes),
            routes,
        }
    }
}
