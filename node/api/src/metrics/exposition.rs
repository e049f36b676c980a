//! The page for Prometheus: its metric families and their values.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use actors_manager::monitor::logic::restarts::RestartCounts;
use actors_runtime::supervision::ActorReport;
use actors_state::raft::Status;
use node_transport::socket::ControlClients;
use prometheus::proto::Metric;
use protocol::{
    id::{ClusterId, NodeId},
    objects::{Kind, TaskState},
    wire::{self, node_status::State},
};

use super::{
    counts::ObjectCounts,
    families::{MetricFamilies, counter, gauge},
    latency, objects,
    process::ProcessMetrics,
};

/// Every state that a node may be in.
const NODE_STATES: [State; 4] = [State::Unknown, State::Down, State::Ready, State::Disconnected];

/// Every state that a task may be in.
const TASK_STATES: [wire::TaskState; 14] = [
    wire::TaskState::New,
    wire::TaskState::Pending,
    wire::TaskState::Assigned,
    wire::TaskState::Accepted,
    wire::TaskState::Preparing,
    wire::TaskState::Ready,
    wire::TaskState::Starting,
    wire::TaskState::Running,
    wire::TaskState::Complete,
    wire::TaskState::Shutdown,
    wire::TaskState::Failed,
    wire::TaskState::Rejected,
    wire::TaskState::Remove,
    wire::TaskState::Orphaned,
];

/// Kinds that SwarmKit has a family for.
const SWARMKIT_KINDS: [(Kind, &str, &str); 4] = [
    (Kind::Service, "swarm_manager_services_total", "Services of the cluster"),
    (Kind::Network, "swarm_manager_networks_total", "Networks of the cluster"),
    (Kind::Secret, "swarm_manager_secrets_total", "Secrets of the cluster"),
    (Kind::Config, "swarm_manager_configs_total", "Configs of the cluster"),
];

/// The actors of an agent's tasks share one series. One series per task would be too many for Prometheus.
const TASKS_OF_AGENT: &str = "agent/task";

/// The metrics of a node at one time.
pub(super) struct NodeMetrics {
    pub(super) node_id: NodeId,
    pub(super) cluster_id: ClusterId,
    pub(super) actors: Vec<ActorReport>,
    pub(super) process: ProcessMetrics,
    /// The days until each certificate expires.
    pub(super) certificates: Vec<(&'static str, f64)>,
    /// `None` on a worker.
    pub(super) manager: Option<ManagerMetrics>,
}

/// The metrics of a manager at one time.
#[derive(Default)]
pub(super) struct ManagerMetrics {
    /// `None` if raft did not answer.
    pub(super) status: Option<Status>,
    /// `None` if the dispatcher did not answer.
    pub(super) sessions: Option<usize>,
    /// `None` if the process is about to exit.
    pub(super) counts: Option<Arc<ObjectCounts>>,
    pub(super) clients: ControlClients,
    pub(super) restarts: Arc<RestartCounts>,
    pub(super) disk_wait: Duration,
}

/// Returns the page with these metrics.
pub(super) fn text(moment: &NodeMetrics) -> String {
    let mut page = MetricFamilies::default();
    node(&mut page, moment);
    if let Some(manager) = &moment.manager {
        if let Some(status) = &manager.status {
            raft(&mut page, status);
            page.gauges(
                "swarm_raft_disk_wait_seconds",
                "How long the current write of the log has taken so far",
                [gauge(&[], manager.disk_wait.as_secs_f64())],
            );
        }
        if let Some(counts) = &manager.counts {
            store(&mut page, counts);
            objects::add(&mut page, &counts.summary, &manager.restarts);
        }
        page.0.extend(latency::families());
        let sessions = manager.sessions.map(|sessions| sessions as u64);
        page.number("swarm_dispatcher_sessions", "Sessions of nodes with this leader", sessions);
        page.number(
            "swarm_control_connections",
            "Open connections to the control socket",
            Some(manager.clients.count()),
        );
        page.counters(
            "swarm_control_evictions_total",
            "Idle connections to the control socket that were closed to make room",
            [counter(&[], manager.clients.evicted() as f64)],
        );
    }
    actors(&mut page, &moment.actors);
    let ProcessMetrics { resident_bytes, open_files } = moment.process;
    page.number(
        "process_resident_memory_bytes",
        "Memory of this process that is not swapped out",
        resident_bytes,
    );
    page.number("process_open_fds", "Files and sockets that this process has open", open_files);
    page.text()
}

fn node(page: &mut MetricFamilies, moment: &NodeMetrics) {
    let ids = [("swarm_id", moment.cluster_id.as_str()), ("node_id", moment.node_id.as_str())];
    page.gauges("swarm_node_info", "Node and cluster IDs", [gauge(&ids, 1.0)]);
    let days =
        moment.certificates.iter().map(|(name, days)| gauge(&[("certificate", name)], *days));
    page.gauges("swarm_certificate_expiry_days", "Days until a certificate expires", days);
    let is_manager = u64::from(moment.manager.is_some());
    page.number("swarm_node_manager", "Whether this node is a manager", Some(is_manager));
}

fn raft(page: &mut MetricFamilies, status: &Status) {
    let leads = u64::from(status.leader == Some(status.raft_id));
    let has_leader = u64::from(status.leader.is_some());
    let rows = [
        ("swarm_manager_leader", "Whether this manager leads", leads),
        ("swarm_raft_has_leader", "Whether this manager knows of a leader", has_leader),
        ("swarm_raft_term", "The newest term that this manager knows", status.term),
        ("swarm_raft_committed_index", "The last entry that is committed", status.committed),
        ("swarm_raft_applied_index", "The last entry that is applied here", status.applied),
        ("swarm_raft_last_index", "The last entry that this manager has", status.last),
        ("swarm_raft_voters", "Managers that vote", status.voters.len() as u64),
        ("swarm_raft_reachable", "Reachable raft peers", status.reachable.len() as u64),
        ("swarm_raft_learners", "Managers that do not vote yet", status.learners.len() as u64),
    ];
    for (name, help, value) in rows {
        page.number(name, help, Some(value));
    }
}

fn store(page: &mut MetricFamilies, counts: &ObjectCounts) {
    page.number("swarm_store_index", "The last entry that the store shows", Some(counts.index));
    let of = |kind| counts.objects.get(&kind).copied().unwrap_or_default();
    let objects = Kind::ALL.map(|kind| gauge(&[("kind", kind.name())], of(kind) as f64));
    page.gauges("swarm_store_objects", "Objects in the store, by kind", objects);
    for (kind, name, help) in SWARMKIT_KINDS {
        page.number(name, help, Some(of(kind)));
    }
    let nodes = NODE_STATES.map(|state| {
        let count = counts.nodes.get(&state).copied().unwrap_or_default();
        by_state(state.as_str_name(), count)
    });
    page.gauges("swarm_manager_nodes", "Nodes of the cluster, by state", nodes);
    let tasks = TASK_STATES.map(|state| {
        let count = counts.tasks.get(&TaskState::from(i32::from(state))).copied();
        by_state(state.as_str_name(), count.unwrap_or_default())
    });
    page.gauges("swarm_manager_tasks_total", "Tasks of the cluster, by state", tasks);
}

fn by_state(state: &str, count: u64) -> Metric {
    gauge(&[("state", &state.to_ascii_lowercase())], count as f64)
}

/// The totals of all actors with one name.
#[derive(Default)]
struct ActorTotals {
    actors: u64,
    depth: usize,
    capacity: usize,
    restarts: u64,
    handled: u64,
    longest_poll_seconds: f64,
}

fn actors(page: &mut MetricFamilies, reports: &[ActorReport]) {
    let mut totals = BTreeMap::<&str, ActorTotals>::new();
    for report in reports {
        let rest = report.path.strip_prefix(TASKS_OF_AGENT);
        let is_task = rest.is_some_and(|rest| rest.starts_with('/'));
        let one = totals.entry(if is_task { TASKS_OF_AGENT } else { &report.path }).or_default();
        one.actors += 1;
        one.depth += report.mailbox_depth;
        one.capacity += report.mailbox_capacity;
        one.restarts += report.restarts;
        one.handled += report.messages_handled;
        one.longest_poll_seconds = one.longest_poll_seconds.max(report.longest_poll.as_secs_f64());
    }
    let gauges = |of: fn(&ActorTotals) -> f64| {
        totals.iter().map(move |(path, totals)| gauge(&[("actor", path)], of(totals)))
    };
    let counters = |of: fn(&ActorTotals) -> f64| {
        totals.iter().map(move |(path, totals)| counter(&[("actor", path)], of(totals)))
    };
    page.gauges("swarm_actors", "Actors of this name", gauges(|totals| totals.actors as f64));
    page.gauges(
        "swarm_actor_mailbox_depth",
        "Messages that wait or are being handled",
        gauges(|totals| totals.depth as f64),
    );
    page.gauges(
        "swarm_actor_mailbox_capacity",
        "Messages that may wait before senders do",
        gauges(|totals| totals.capacity as f64),
    );
    page.gauges(
        "swarm_actor_longest_poll_seconds",
        "Longest actor poll in seconds",
        gauges(|totals| totals.longest_poll_seconds),
    );
    page.counters(
        "swarm_actor_restarts_total",
        "How often an actor was started again",
        counters(|totals| totals.restarts as f64),
    );
    page.counters(
        "swarm_actor_messages_total",
        "Messages that were handled",
        counters(|totals| totals.handled as f64),
    );
}
