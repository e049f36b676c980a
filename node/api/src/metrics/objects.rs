//! The metrics of each service, node and network.

use actors_manager::monitor::logic::restarts::RestartCounts;
use protocol::{
    swarm::{ClusterSummary, JobRuns, NetworkSummary, NodeSummary, ServiceSummary},
    wire::{node_status::State, update_status::UpdateState},
};

use super::{
    backups,
    families::{MetricFamilies, counter, gauge},
};

/// How many objects of each kind have series: the first ones by name.
pub(super) const OBJECTS_MAX: usize = 5_000;

pub(super) fn add(page: &mut MetricFamilies, cluster: &ClusterSummary, restarts: &RestartCounts) {
    let ClusterSummary { services, nodes, networks, .. } = cluster;
    add_services(page, first(services), restarts);
    add_schedules(page, first(services));
    add_nodes(page, first(nodes));
    add_conditions(page, first(nodes));
    add_networks(page, first(networks));

    let sets = cluster.backups.as_ref().map_or(&[][..], |backups| &backups.sets);
    backups::add(page, cluster, first(sets));

    let counts = [("service", services.len()), ("node", nodes.len()), ("network", networks.len())];
    let omitted = counts
        .map(|(kind, count)| gauge(&[("kind", kind)], count.saturating_sub(OBJECTS_MAX) as f64));
    page.gauges(
        "swarm_metrics_omitted_objects",
        "Objects beyond the limit, which have no series",
        omitted,
    );
}

fn first<T>(objects: &[T]) -> &[T] {
    &objects[..objects.len().min(OBJECTS_MAX)]
}

fn labels(service: &ServiceSummary) -> [(&str, &str); 3] {
    let mode = match (service.is_global, service.is_job) {
        (false, false) => "replicated",
        (true, false) => "global",
        (false, true) => "replicated-job",
        (true, true) => "global-job",
    };
    [("service", &service.name), ("stack", &service.stack), ("mode", mode)]
}

fn add_services(page: &mut MetricFamilies, services: &[ServiceSummary], restarts: &RestartCounts) {
    let mut add = |name, help, of: fn(&ServiceSummary) -> u64| {
        page.gauges(name, help, services.iter().map(|it| gauge(&labels(it), of(it) as f64)));
    };
    add(
        "swarm_service_desired_tasks",
        "Tasks that should run, or have yet to complete",
        desired_tasks,
    );
    add("swarm_service_running_tasks", "Running tasks on nodes that are not down", |it| it.running);
    add(
        "swarm_service_data_left_behind",
        "Whether a task has started without the data of a volume",
        |service| (!service.data_left_behind.is_empty()).into(),
    );
    add(
        "swarm_service_data_awaited",
        "Whether a task requires a volume that is missing, recreated, superseded, conflicting or on a lost node",
        |service| (!service.data_awaited.is_empty()).into(),
    );

    let counts = services.iter().map(|it| counter(&labels(it), restarts.of_service(&it.id) as f64));
    page.counters(
        "swarm_service_restarts_total",
        "Tasks that replaced an ended or lost one",
        counts,
    );

    let states = services.iter().map(|service| {
        let state =
            service.update.as_ref().map(|it| it.state()).filter(|it| *it != UpdateState::Unknown);
        let state = state.map_or("none", |state| state.as_str_name()).to_lowercase();
        gauge(&[&labels(service)[..], &[("state", &state)]].concat(), 1.0)
    });
    page.gauges("swarm_service_update_state", "The state of the last update", states);
}

/// Returns how many tasks a service should have now. A job between two runs needs none.
fn desired_tasks(service: &ServiceSummary) -> u64 {
    let is_between_runs = service.runs.as_ref().is_some_and(|runs| runs.active.is_none());
    if is_between_runs { 0 } else { service.desired.saturating_sub(service.completed) }
}

/// Returns the runs of a job whose schedule is active. Other services, and jobs with a paused schedule, give
/// `None`, so that no alert expects a run of them.
fn scheduled_runs(service: &ServiceSummary) -> Option<&JobRuns> {
    service.runs.as_ref().filter(|runs| runs.next_due().is_some())
}

/// Adds the times from which an alert can tell that a schedule is failing.
fn add_schedules(page: &mut MetricFamilies, services: &[ServiceSummary]) {
    let mut add = |name, help, time_of: fn(&JobRuns) -> i64| {
        let times = services.iter().filter_map(|service| {
            let runs = scheduled_runs(service)?;
            Some(gauge(&labels(service), time_of(runs) as f64))
        });
        page.gauges(name, help, times);
    };

    add(
        "swarm_schedule_last_success_timestamp_seconds",
        "When a run last succeeded; 0 if none has",
        |runs| runs.last_success_at,
    );
    add(
        "swarm_schedule_success_due_timestamp_seconds",
        "From when a schedule counts as failing",
        |runs| runs.success_due_at,
    );
}

fn add_nodes(page: &mut MetricFamilies, nodes: &[NodeSummary]) {
    let mut add = |name, help, of: fn(&NodeSummary) -> f64| {
        page.gauges(
            name,
            help,
            nodes.iter().map(|it| gauge(&[("node", &it.name), ("node_id", &it.id)], of(it))),
        );
    };
    add("swarm_node_ready", "Whether a node is ready", |it| {
        it.status.as_ref().is_some_and(|status| status.state() == State::Ready).into()
    });
    add("swarm_node_cpus", "Processors of a node", |it| it.nano_cpus as f64 / 1e9);
    add("swarm_node_reserved_cpus", "Processors that tasks reserve", |it| {
        it.reserved_nano_cpus as f64 / 1e9
    });
    add("swarm_node_memory_bytes", "Memory of a node", |it| it.memory_bytes as f64);
    add("swarm_node_reserved_memory_bytes", "Memory that tasks reserve", |it| {
        it.reserved_memory_bytes as f64
    });
}

/// Adds a series for each condition of a node. A healthy node has one with the condition `none`.
fn add_conditions(page: &mut MetricFamilies, nodes: &[NodeSummary]) {
    let mut series = Vec::new();
    for node in nodes {
        let mut names = Vec::from_iter(node.condition_messages.keys().map(String::as_str));
        if names.is_empty() {
            names.push("none");
        }

        for name in names {
            let labels = [("node", &*node.name), ("node_id", &*node.id), ("condition", name)];
            series.push(gauge(&labels, 1.0));
        }
    }
    page.gauges("swarm_node_condition", "The faults that a node reports", series);
}

fn add_networks(page: &mut MetricFamilies, networks: &[NetworkSummary]) {
    let mut add = |name, help, of: fn(&NetworkSummary) -> u64| {
        let with_subnet = networks.iter().filter(|it| it.addresses > 0);
        page.gauges(
            name,
            help,
            with_subnet.map(|it| gauge(&[("network", &it.name)], of(it) as f64)),
        );
    };
    add("swarm_network_addresses", "Addresses that the subnets of a network offer", |it| {
        it.addresses
    });
    add("swarm_network_used_addresses", "Addresses of services, tasks and nodes", |it| {
        it.used_addresses
    });
}
