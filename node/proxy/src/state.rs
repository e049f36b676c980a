//! What all threads of the proxy share.

use std::{
    io::Write,
    net::IpAddr,
    os::unix::net::UnixStream,
    sync::{
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
        mpsc::SyncSender,
    },
    time::Duration,
};

use arc_swap::{ArcSwap, ArcSwapOption};
use tokio::{sync::watch, time::Instant};

use crate::{
    logic::timeouts::ProxyPressure, passwords::Turns, relay::TaskRelay, routing::Routing,
    traffic::Gauge,
};

/// The open files are divided among clients, requests, idle connections to tasks, both ends of
/// the relay, and a reserve.
const OPEN_FILES_SHARE: u64 = 6;
const LIMIT_MAX: u64 = 65_536;

/// For how long operators are told of a mistake.
const MISTAKE_REPORT_TIME: Duration = Duration::from_secs(5 * 60);

/// A sign that a proxy in front is configured wrongly.
struct PeerMistake {
    sender: IpAddr,
    time: Instant,
}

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
    /// The responses that are being compressed.
    pub(crate) encoders: Gauge,
    pub(crate) password_turns: Turns,
    last_loop: ArcSwapOption<PeerMistake>,
    last_missing_header: ArcSwapOption<PeerMistake>,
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
            encoders: Gauge::default(),
            password_turns: Turns::default(),
            last_loop: ArcSwapOption::empty(),
            last_missing_header: ArcSwapOption::empty(),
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

    /// Records that `sender` seems to be a proxy in front that is not trusted, so its visitors are redirected for ever.
    pub(crate) fn record_redirect_loop(&self, sender: IpAddr) {
        self.last_loop.store(Some(PeerMistake { sender, time: Instant::now() }.into()));
    }

    /// Returns the sender of a recent redirect loop, unless it has become trusted.
    pub(crate) fn untrusted_proxy(&self) -> Option<IpAddr> {
        let last = self.last_loop.load_full()?;
        let is_current =
            last.time.elapsed() < MISTAKE_REPORT_TIME && !self.routing.load().trusts(last.sender);
        is_current.then_some(last.sender)
    }

    /// Records that a balancer has connected without the required header of the PROXY protocol.
    pub(crate) fn record_missing_header(&self, sender: IpAddr) {
        self.last_missing_header.store(Some(PeerMistake { sender, time: Instant::now() }.into()));
    }

    /// Returns the balancer that has recently omitted the header, while it is required.
    pub(crate) fn balancer_without_header(&self) -> Option<IpAddr> {
        let last = self.last_missing_header.load_full()?;
        let is_current =
            last.time.elapsed() < MISTAKE_REPORT_TIME && self.routing.load().requires_proxy_header;
        is_current.then_some(last.sender)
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
