//! What all threads of the proxy share.

use std::{
    io::Write,
    os::unix::net::UnixStream,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc::SyncSender,
    },
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::sync::watch;

use crate::{logic::timeouts::ProxyPressure, relay::TaskRelay, routing::Routing, traffic::Gauge};

/// The open files are divided among clients, requests, idle connections to tasks, both ends of
/// the relay, and a reserve.
const OPEN_FILES_SHARE: u64 = 6;
const LIMIT_MAX: u64 = 65_536;

pub(crate) struct ProxyState {
    pub(crate) routing: ArcSwap<Routing>,
    /// Announces each new routing.
    pub(crate) changes: watch::Sender<()>,
    pub(crate) relay: TaskRelay,
    /// A byte on it tells the daemon that a request waits for a sleeping service.
    pub(crate) demand: ArcSwapOption<UnixStream>,
    /// The limit for each of clients, requests, idle connections to tasks, and relayed connections.
    pub(crate) limit: usize,
    pub(crate) connections: Gauge,
    pub(crate) requests: Gauge,
    /// Whether another proxy has the sockets, or no route is left.
    pub(crate) is_retiring: AtomicBool,
    /// Whether the proxy has been retiring for so long that its routes must take no new requests.
    pub(crate) is_outdated: AtomicBool,
    /// The lines of the access log that wait for the daemon.
    pub(crate) log: SyncSender<String>,
    pub(crate) dropped_lines: AtomicU64,
}

impl ProxyState {
    /// Creates the state of a proxy without routes, whose limits fit its limit of open files.
    pub(crate) fn new(open_files_max: u64, log: SyncSender<String>) -> Self {
        Self {
            routing: ArcSwap::default(),
            changes: watch::Sender::default(),
            relay: TaskRelay::default(),
            demand: ArcSwapOption::empty(),
            limit: (open_files_max / OPEN_FILES_SHARE).min(LIMIT_MAX) as usize,
            connections: Gauge::default(),
            requests: Gauge::default(),
            is_retiring: AtomicBool::new(false),
            is_outdated: AtomicBool::new(false),
            log,
            dropped_lines: AtomicU64::new(0),
        }
    }

    /// Returns the present reasons to end idle and slow connections early.
    pub(crate) fn pressure(&self) -> ProxyPressure {
        let quarter_of_limit = self.limit / 4;
        ProxyPressure {
            has_many_connections: self.connections.get() > 3 * quarter_of_limit,
            // This threshold is lower, because one source is already refused at a third of the
            // limit.
            has_many_requests: self.requests.get() > quarter_of_limit,
            is_retiring: self.is_retiring.load(Relaxed),
        }
    }

    /// Tells the daemon that a request waits for a service that is scaled to zero, by sending a
    /// byte of any value. A failed write only delays the start of the service, because the daemon
    /// also polls every second.
    pub(crate) fn announce_demand(&self) {
        if let Some(mut daemon) = self.demand.load().as_deref() {
            daemon.write_all(&[0]).ok();
        }
    }
}
