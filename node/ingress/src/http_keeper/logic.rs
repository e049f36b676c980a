//! The decisions of the keeper: when a round runs, what the proxy should have, when it is replaced,
//! when a drained task may stop, and which problem the operator is told about.
//!
//! The keeper is the actor that keeps the HTTP proxy running. In a round, it sends the proxy the
//! leader's table of routes and the local tasks, and reads the proxy's status. A draining task is
//! held, which delays its stop, while a proxy has connections to the task.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use actors_agent::published_ports::{callers::RelayCallers, task_ports::TaskPort};
use node_proxy::control::{ALL_CALLERS, PLAIN, TLS};
use protocol::swarm::{HttpTable, ProxyCommand, ProxyReply};

use crate::sockets::ipv6_counterpart;

/// How often the proxy is asked for its status.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the proxy is asked while a task waits for the end of its connections.
pub(super) const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The rest after a round is this many times as long as the round, up to [`REST_MAX`].
const REST_FACTOR: u32 = 9;
const REST_MAX: Duration = Duration::from_millis(150);

/// Returns the pause after a round. Each round carries all tasks, so without a pause, a restart of many tasks would keep
/// a processor busy with rounds.
pub(super) fn rest_after(round: Duration) -> Duration {
    (round * REST_FACTOR).min(REST_MAX)
}

/// Why a round is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum UpdateReason {
    TableChanged,
    TasksChanged,
    CallersChanged,
    /// A request waits for a sleeping service.
    ServiceDemanded,
    PollDue,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum NextRound {
    Now,
    After(Duration),
    /// A later request, or the end of the running round, decides.
    NotYet,
}

/// Runs one round at a time, and merges the requests that arrive during a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RoundSchedule {
    /// A round runs. It is outdated if a request has arrived since its start.
    Running { is_outdated: bool },
    /// The keeper waits for the next poll.
    Polling,
    /// The cluster has no routes, so only a new table matters.
    Dormant,
}

impl RoundSchedule {
    /// A keeper begins with a round.
    pub(super) const FIRST_ROUND: Self = Self::Running { is_outdated: false };

    /// Records a request for a round, and returns whether that round starts now. A request during a
    /// round is served afterwards. A cluster without routes needs a round only for a new table.
    pub(super) fn request(&mut self, reason: UpdateReason) -> NextRound {
        match self {
            Self::Running { is_outdated } => {
                *is_outdated = true;
                NextRound::NotYet
            }
            Self::Dormant if reason != UpdateReason::TableChanged => NextRound::NotYet,
            Self::Dormant | Self::Polling => self.begin(),
        }
    }

    /// Records the end of a round, and returns when the next one starts. If a request has arrived
    /// during the round, the next round starts at once, because the ended round may have missed the
    /// change. `poll_interval` is `None` if the cluster has no routes.
    pub(super) fn finish(&mut self, poll_interval: Option<Duration>) -> NextRound {
        if matches!(self, Self::Running { is_outdated: true }) {
            return self.begin();
        }

        match poll_interval {
            Some(interval) => {
                *self = Self::Polling;
                NextRound::After(interval)
            }
            None => {
                *self = Self::Dormant;
                NextRound::NotYet
            }
        }
    }

    fn begin(&mut self) -> NextRound {
        *self = Self::Running { is_outdated: false };
        NextRound::Now
    }
}

/// The addresses on which the proxy accepts clients, by the names of their sockets.
pub(super) type ClientAddresses = BTreeMap<String, SocketAddr>;

/// What a round should achieve.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProxyGoal {
    /// No leader has sent a table yet. A running proxy keeps its routes, and none is started.
    Keep,
    /// The cluster has no routes.
    Stop,
    /// A proxy runs. Without addresses, it serves only its relay.
    Serve(ClientAddresses),
}

/// Decides what the leader's table means for a node that publishes its ports on `own_ip`.
pub(super) fn goal(table: Option<&HttpTable>, own_ip: IpAddr) -> ProxyGoal {
    let Some(table) = table else { return ProxyGoal::Keep };
    if table.services.is_empty() {
        return ProxyGoal::Stop;
    }

    // The leader sends the settings only to the nodes that accept clients (`--http-nodes`). Any
    // other node still runs a proxy, whose relay leads to the node's tasks.
    let mut addresses = ClientAddresses::new();
    if let Some(settings) = &table.settings {
        let [plain_port, tls_port] = settings.port_numbers();
        let ipv6 = ipv6_counterpart(own_ip).map(IpAddr::V6);
        for ip in [own_ip].into_iter().chain(ipv6) {
            for (name_prefix, port) in [(PLAIN, plain_port), (TLS, tls_port)] {
                let address = SocketAddr::new(ip, port);
                // The name of a socket looks like `https 0.0.0.0:443`.
                addresses.insert(format!("{name_prefix}{address}"), address);
            }
        }
    }
    ProxyGoal::Serve(addresses)
}

/// Returns what an operator is told about an address that cannot be opened. On the IPv6
/// counterpart of `own_ip`, only a taken port is a problem, because the machine may have no IPv6.
pub(super) fn listen_problem(
    address: SocketAddr,
    own_ip: IpAddr,
    error: &io::Error,
) -> Option<String> {
    let why = if error.kind() == io::ErrorKind::AddrInUse {
        "another program has the port".to_owned()
    } else if address.ip() == own_ip {
        error.to_string()
    } else {
        return None;
    };

    Some(format!(
        "cannot listen on {address}: {why}; \
         see --http-ports and --http-nodes of `swarmctl cluster update`"
    ))
}

/// Returns whether the proxy was started from another executable file than this daemon. The proxy
/// outlives daemons, so without a replacement it would keep running the old release after an
/// upgrade.
pub(super) fn needs_replacement(reply: &ProxyReply, own_program: &str) -> bool {
    reply.program != own_program
}

/// Returns where a process may listen for each target port of its HTTP routes, in the form that the
/// proxy's relay reads: port 80 maps to `127.0.0.1:61000 [::1]:61000`, for example.
pub(super) fn relayed_addresses(ports: &[TaskPort]) -> BTreeMap<u32, String> {
    let mut by_target = BTreeMap::new();
    for port in ports.iter().filter(|port| port.is_http()) {
        let addresses = Vec::from_iter(port.addresses().iter().map(ToString::to_string));
        by_target.insert(port.target.into(), addresses.join(" "));
    }
    by_target
}

/// Lists the IPs of the nodes, which may call the proxy's relay. While a node
/// reports no addresses (`is_open`), that list is incomplete, so `ALL_CALLERS`
/// admits every address.
pub(super) fn relay_callers(callers: &RelayCallers) -> Vec<String> {
    let mut list = Vec::from_iter(callers.addresses.iter().map(ToString::to_string));
    if callers.is_open {
        list.push(ALL_CALLERS.to_owned());
    }
    list
}

/// What is known about the connections to local tasks after a call of the proxy.
pub(super) struct DrainFacts<'a> {
    /// The command that the proxy has applied.
    pub(super) command: &'a ProxyCommand,
    /// The tasks to which the proxy had connections afterwards.
    pub(super) connected: &'a [String],
    /// The tasks to which a replaced proxy had connections. That proxy cannot be asked again, so
    /// the drains of these tasks last until their timeout.
    pub(super) connected_to_replaced: &'a [String],
}

impl DrainFacts<'_> {
    /// Returns whether a proxy has a connection to a task, or may still open one because the task
    /// is not draining. A task that the command does not list has ended.
    pub(super) fn needs_hold(&self, task_id: &str) -> bool {
        let Some(task) = self.command.tasks.get(task_id) else { return false };
        let mut connected = self.connected.iter().chain(self.connected_to_replaced);
        !task.is_draining || connected.any(|id| id == task_id)
    }

    /// Returns the time until the next poll. It is short while a held task is drained, because
    /// that task stops only after a poll has found no connections.
    pub(super) fn poll_interval<'t>(&self, mut held: impl Iterator<Item = &'t str>) -> Duration {
        let is_draining =
            |id: &str| self.command.tasks.get(id).is_some_and(|task| task.is_draining);
        if held.any(is_draining) { DRAIN_POLL_INTERVAL } else { POLL_INTERVAL }
    }
}

/// What has gone wrong in a round.
#[derive(Default)]
pub(super) struct RoundProblems {
    pub(super) start: Option<io::Error>,
    /// Why an address for clients cannot be opened, as a message for the operator.
    pub(super) listen: Option<String>,
    pub(super) access_log: Option<io::Error>,
}

impl RoundProblems {
    /// Returns the problem that affects the most clients. The status has room for only one.
    pub(super) fn worst(self) -> Option<String> {
        let start = self.start.map(|error| format!("cannot start the proxy: {error}"));
        let log = self.access_log.map(|error| format!("cannot write the access log: {error}"));
        start.or(self.listen).or(log)
    }
}
