//! The services and nodes of a view, with the counts of their tasks.

use std::collections::BTreeMap;

use actors_loops::orchestrator::{
    instance::tasks_beside,
    task::{creation_order, is_current, is_global, is_job},
    updater::outdated,
};
use actors_state::{raft::Status, store::View};
use prost_types::Timestamp;
use protocol::{
    backup_due,
    cluster_image::name_in_files,
    objects::{Node, Service, Task, TaskState},
    swarm::{ClusterSummary, JobRuns, MemberSummary, NodeSummary, RaftSummary, ServiceSummary},
    wire::{service_spec::Mode, task_spec::Runtime},
};
use rollout::health::{ObstacleKind, TaskCondition, runs_once, service_condition};

use super::{backups, condition, is_active, is_lost, networks, restarts::RestartCounts, shortened};
use crate::control::logic::{
    network, service_status,
    volume_warnings::{first_awaited, first_left_behind},
};

const STACK_LABEL: &str = "com.docker.stack.namespace";

#[derive(Default)]
struct TaskTally<'v> {
    running: u64,
    waiting: u64,
    unplaced: u64,
    unreached: u64,
    unhealthy: u64,
    completed: u64,
    finished: u64,
    newest_error: Option<&'v Task>,
    /// A lost task in whose place no other one has run.
    lost: Option<&'v Task>,
}

impl<'v> TaskTally<'v> {
    fn add(&mut self, view: &View, service: &Service, task: &'v Task) {
        if !is_current(service, task) {
            return;
        }

        let condition = condition(view, task);
        if condition.is_serving() {
            self.running += 1;
        } else if condition == TaskCondition::Completed {
            self.completed += u64::from(is_job(service));
            self.finished += u64::from(runs_once(&service.spec) && is_last_of_replica(view, task));
        } else if condition == TaskCondition::Lost {
            self.lost = self.lost.or_else(|| (!is_replaced(view, task)).then_some(task));
        } else if is_active(task) && condition.is_held_by(ObstacleKind::Unhealthy) {
            self.unhealthy += 1;
        } else if is_active(task)
            && (task.status.state < TaskState::RUNNING || task.is_restarting())
        {
            self.waiting += 1;
            self.unplaced += u64::from(task.node_id.is_empty());
            self.unreached += u64::from(condition.is_held_by(ObstacleKind::Route));
        }

        let has_error = !task.status.err.is_empty();
        let is_newest =
            self.newest_error.is_none_or(|other| creation_order(other) < creation_order(task));
        if has_error && is_newest && !has_recovered(view, task) {
            self.newest_error = Some(task);
        }
    }
}

/// Summarizes what is in the store: not raft and the restarts. Reads all tasks.
pub fn summarize(view: &View) -> ClusterSummary {
    let mut nodes = BTreeMap::from_iter(view.nodes().map(|node| (&node.id, of_node(node))));
    let mut services =
        BTreeMap::from_iter(view.services().map(|it| (&it.id, (it, TaskTally::default()))));
    for task in view.tasks() {
        let is_present = is_active(task) && !is_lost(view, task);
        if let Some(node) = nodes.get_mut(&task.node_id) {
            node.tasks += u64::from(is_present);
            let holds_resources =
                (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state);
            if let Some(reserved) = task
                .spec
                .resources
                .as_ref()
                .and_then(|it| it.reservations.as_ref())
                .filter(|_| holds_resources)
            {
                node.reserved_nano_cpus =
                    node.reserved_nano_cpus.saturating_add(reserved.nano_cpus);
                node.reserved_memory_bytes =
                    node.reserved_memory_bytes.saturating_add(reserved.memory_bytes);
            }
        }
        if let Some((service, tally)) = services.get_mut(&task.service_id) {
            tally.add(view, service, task);
        }
    }

    let mut nodes = Vec::from_iter(nodes.into_values());
    nodes.sort_by(|left, right| left.name.cmp(&right.name));
    let mut services =
        Vec::from_iter(services.values().map(|(it, tally)| of_service(view, it, tally)));
    services.sort_by(|left, right| left.name.cmp(&right.name));

    let backup_due_at = view.clusters().find_map(|cluster| backup_due::get(&cluster.spec));
    ClusterSummary {
        backups: Some(backups::summarize(view)),
        services,
        nodes,
        networks: networks::summarize(view),
        backup_due_at: backup_due_at.unwrap_or_default(),
        ..Default::default()
    }
}

/// Adds the restarts to the services of a summary, and judges their conditions.
pub fn add_restarts(summary: &mut ClusterSummary, restarts: &RestartCounts, now: Timestamp) {
    for service in &mut summary.services {
        service.restarts = restarts.of_service(&service.id);
        service.keeps_restarting = restarts.keeps_restarting(&service.id, now);
        service.set_condition(service_condition(service));
    }
}

/// Summarizes one service, without its restarts.
pub fn summarize_service(view: &View, service: &Service) -> ServiceSummary {
    let mut tally = TaskTally::default();
    for task in view.tasks_of_service(&service.id) {
        tally.add(view, service, task);
    }

    of_service(view, service, &tally)
}

/// Whether a task has no successor, and its replica is still asked for.
fn is_last_of_replica(view: &View, task: &Task) -> bool {
    let mut beside = tasks_beside(view, task).into_iter();
    task.desired_state < TaskState::REMOVE
        && beside.all(|other| creation_order(other) <= creation_order(task))
}

/// Whether a later task in the place of this one has run. What becomes of that task has nothing to do with this one's node.
fn is_replaced(view: &View, task: &Task) -> bool {
    let mut beside = tasks_beside(view, task).into_iter();
    beside.any(|other| creation_order(other) > creation_order(task) && other.running_since != 0)
}

/// Whether a later task in the place of this one has run without failing.
fn has_recovered(view: &View, task: &Task) -> bool {
    let has_run = |it: &Task| it.running_since != 0 && it.status.err.is_empty();
    tasks_beside(view, task)
        .iter()
        .any(|it| creation_order(it) > creation_order(task) && has_run(it))
}

/// The name that people know a node by.
pub(super) fn node_name(node: &Node) -> &str {
    [node.name(), node.hostname()]
        .into_iter()
        .find(|name| !name.is_empty())
        .unwrap_or(node.id.as_str())
}

fn of_node(node: &Node) -> NodeSummary {
    let resources = node.description.as_ref().and_then(|it| it.resources.as_ref());
    let conditions = node.conditions();
    let messages = conditions
        .iter()
        .map(|condition| (condition.kind.name().to_owned(), shortened(&condition.message)));

    NodeSummary {
        id: node.id.to_string(),
        name: shortened(node_name(node)),
        role: node.role,
        status: Some(node.status.clone()),
        availability: node.spec.availability().as_str_name().to_lowercase(),
        labels: node.spec.annotations.as_ref().map(|it| it.labels.clone()).unwrap_or_default(),
        nano_cpus: resources.map_or(0, |it| it.nano_cpus),
        memory_bytes: resources.map_or(0, |it| it.memory_bytes),
        disk_error: shortened(node.disk_error().unwrap_or_default()),
        condition_messages: messages.collect(),
        ..NodeSummary::default()
    }
}

fn of_service(view: &View, service: &Service, tally: &TaskTally<'_>) -> ServiceSummary {
    let desired = match &service.spec.mode {
        Some(Mode::Replicated(mode)) => mode.replicas,
        Some(Mode::ReplicatedJob(job)) => job.total_completions,
        Some(Mode::Global(_) | Mode::GlobalJob(_)) | None => {
            service_status::count(view, service.id.as_str()).desired_tasks + tally.completed
        }
    };
    let image = match service.task_spec().and_then(|spec| spec.runtime.as_ref()) {
        Some(Runtime::Container(container)) => shortened(&container.image),
        Some(Runtime::Attachment(_) | Runtime::Generic(_)) | None => String::new(),
    };
    let error = match tally.newest_error {
        Some(task) if service.allocation_error.is_empty() => task.status.err.as_str(),
        Some(_) | None => &*service.allocation_error,
    };
    let stack = service.spec.annotations.as_ref().and_then(|it| it.labels.get(STACK_LABEL));
    let is_updating = service.update_status.as_ref().is_some_and(|it| it.completed_at.is_none());
    let networks = network::networks(&service.spec).iter();
    ServiceSummary {
        id: service.id.to_string(),
        name: service.name().to_owned(),
        stack: stack.map(|name| shortened(name)).unwrap_or_default(),
        image_in_files: name_in_files(&image, service.spec.annotations.as_ref())
            .map(shortened)
            .unwrap_or_default(),
        image,
        is_global: is_global(service),
        is_job: is_job(service),
        desired,
        running: tally.running,
        waiting: tally.waiting,
        completed: tally.completed,
        finished: tally.finished,
        lost_node: shortened(tally.lost.map_or("", |task| view.node_name(task.node_id.as_str()))),
        // The condition also depends on the restarts, which the caller adds.
        condition: Default::default(),
        restarts: 0,
        schedule: service.spec.cron_text().unwrap_or_default().to_owned(),
        unplaced: tally.unplaced,
        unreached: tally.unreached,
        unhealthy: tally.unhealthy,
        is_stopped: service.spec.is_stopped(),
        runs: service.runs().map(without_history),
        autoscale: service.spec.autoscale_range_text().unwrap_or_default().to_owned(),
        has_canaries: service.is_on_trial(),
        keeps_restarting: false,
        data_awaited: shortened(&first_awaited(view, service).unwrap_or_default()),
        data_left_behind: shortened(&first_left_behind(view, service).unwrap_or_default()),
        update: service.update_status.clone(),
        outdated: if is_updating { outdated(view, &service.id).count() as u64 } else { 0 },
        error: shortened(error),
        ports: service.endpoint.as_ref().map(|it| it.ports.clone()).unwrap_or_default(),
        network_ids: networks.map(|network| network.target.clone()).collect(),
    }
}

/// Returns the runs of a job with only the newest result, to keep the summary of a cluster small.
fn without_history(runs: &JobRuns) -> JobRuns {
    let results = runs.results.iter().take(1).cloned().collect();
    JobRuns { results, request_ids: Vec::new(), ..runs.clone() }
}

/// The raft group as one member knows it.
pub fn of_raft(status: &Status) -> RaftSummary {
    let members = status.members.iter().map(|member| MemberSummary {
        node_id: member.node_id.clone(),
        address: member.address.clone(),
        is_leader: status.leader == Some(member.raft_id),
        is_voter: status.voters.contains(&member.raft_id),
        is_reachable: member.raft_id == status.raft_id
            || status.reachable.contains(&member.raft_id),
        is_local: member.raft_id == status.raft_id,
    });
    RaftSummary {
        term: status.term,
        last_index: status.last,
        committed_index: status.committed,
        applied_index: status.applied,
        members: members.collect(),
    }
}
