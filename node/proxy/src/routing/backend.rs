//! A port of a task: where the proxy reaches it, how the last attempt went, and so how well it
//! suits the next request.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use arc_swap::ArcSwapOption;
use protocol::{
    http::proxy_address,
    swarm::{HttpRoute, HttpTask},
};
use tokio::time::Instant;

use crate::{
    logic::{
        selection::{Suitability, TaskGroup},
        visitors::tag,
    },
    traffic::Gauge,
};

/// How long a task that has failed comes last.
const AVOIDANCE_TIME: Duration = Duration::from_secs(10);

/// How the proxy talks to a task. Only routes that agree on it can share connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskProtocol {
    pub(crate) is_http2: bool,
    /// The host of the route, if the task speaks TLS.
    pub(crate) tls_host: Option<String>,
}

impl TaskProtocol {
    pub(super) fn of(route: &HttpRoute) -> Self {
        Self { is_http2: route.h2c, tls_host: route.task_tls.then(|| route.host.clone()) }
    }
}

/// Identifies a backend across versions of the table.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BackendKey {
    pub(crate) task: String,
    pub(crate) port: u16,
    /// The address of the container, or of the relay of a process.
    pub(crate) address: SocketAddr,
    pub(crate) is_process: bool,
    pub(crate) protocol: TaskProtocol,
    pub(crate) group: TaskGroup,
    pub(crate) version: u64,
}

impl BackendKey {
    /// Returns where a task serves a route, or `None` if it lacks the port or a valid address.
    pub(super) fn new(task_id: &str, task: &HttpTask, route: &HttpRoute) -> Option<Self> {
        let port = task.port(route)?;

        // The table has `IP:PORT` of the relay for a process, and a bare IP for a container.
        let relay: Option<SocketAddr> = task.address.parse().ok();
        let address = match relay {
            Some(relay) => relay,
            // The host reaches a container at a stand-in address, which the ingress router
            // translates.
            None => SocketAddr::from((proxy_address(task.address.parse().ok()?), port)),
        };

        Some(Self {
            task: task_id.to_owned(),
            port,
            address,
            is_process: relay.is_some(),
            protocol: TaskProtocol {
                tls_host: task.speaks_tls(route).then(|| route.host.clone()),
                ..TaskProtocol::of(route)
            },
            group: if task.is_canary { TaskGroup::Canary } else { TaskGroup::Old },
            version: task.version,
        })
    }
}

struct BackendFailure {
    time: Instant,
    text: String,
}

/// A port of a task.
pub(crate) struct TaskBackend {
    pub(crate) key: BackendKey,
    /// What stands for the task in cookies.
    pub(crate) tag: u64,
    /// When the proxy has learnt of the backend.
    pub(crate) since: Instant,
    pub(crate) requests: Gauge,
    /// Whether the newest table no longer has the backend.
    pub(crate) has_left: AtomicBool,
    /// The last attempt, if it has failed.
    failure: ArcSwapOption<BackendFailure>,
}

impl TaskBackend {
    pub(super) fn new(key: BackendKey) -> Arc<Self> {
        Arc::new(Self {
            tag: tag(&key.task),
            key,
            since: Instant::now(),
            requests: Gauge::default(),
            has_left: AtomicBool::new(false),
            failure: ArcSwapOption::empty(),
        })
    }

    /// Records a failure, so that requests avoid the task and operators see the reason. `why`
    /// follows the words `task ID`, as in `task ID cannot be reached`.
    pub(crate) fn record_failure(&self, why: &str) {
        let text = format!("task {} {why}", self.key.task);
        self.failure.store(Some(Arc::new(BackendFailure { time: Instant::now(), text })));
    }

    /// Records that no connection could be opened, with the advice that fits the kind of task.
    pub(crate) fn record_failed_connect(&self, error: &io::Error) {
        let BackendKey { port, address, is_process, .. } = self.key;
        let is_refused = error.kind() == io::ErrorKind::ConnectionRefused;

        let why = if is_refused && is_process {
            format!(
                "listens neither on port {port} nor on $SWARM_PORT_{port}: \
                 check the target of the route"
            )
        } else if is_refused {
            format!(
                "refuses connections to port {port}: \
                 check the target of the route, and that it listens on 0.0.0.0"
            )
        } else if error.kind() == io::ErrorKind::InvalidData && self.key.protocol.tls_host.is_some()
        {
            format!(
                "fails the TLS handshake on port {port}: {error}; check the protocol of the route"
            )
        } else if is_process {
            format!("cannot be reached through {address}: {error}")
        } else {
            format!("cannot be reached: {error}; try `swarmctl network check ingress`")
        };
        self.record_failure(&why);
    }

    /// Records that the task has accepted a connection, but has not answered in HTTP.
    pub(crate) fn record_invalid_response(&self, error: &hyper::Error) {
        let port = self.key.port;
        self.record_failure(&format!(
            "gave no valid response on port {port}: {error}; \
             check the target and the protocol of the route"
        ));
    }

    /// Forgets the last failure. The shared value is written only if it has a failure, because a
    /// write for every request would be slow.
    pub(crate) fn record_success(&self) {
        if self.failure.load().is_some() {
            self.failure.store(None);
        }
    }

    /// Returns why the last attempt has failed, if it has.
    pub(super) fn last_error(&self) -> Option<String> {
        self.failure.load().as_ref().map(|failure| failure.text.clone())
    }

    /// Ranks the task for a request, which is meant for a group of tasks: the canaries, the old tasks, or those of a
    /// version. A recent failure only lowers the rank, so that the task is still tried when no better one is left.
    pub(crate) fn suitability(&self, is_in_group: impl Fn(&BackendKey) -> bool) -> Suitability {
        if self.has_left.load(Relaxed) {
            return Suitability::Excluded;
        }

        match (self.has_failed_recently(), is_in_group(&self.key)) {
            (false, true) => Suitability::Preferred,
            (false, false) => Suitability::OtherGroup,
            (true, true) => Suitability::Failed,
            (true, false) => Suitability::FailedInOtherGroup,
        }
    }

    fn has_failed_recently(&self) -> bool {
        self.failure.load().as_ref().is_some_and(|failure| failure.time.elapsed() < AVOIDANCE_TIME)
    }
}
