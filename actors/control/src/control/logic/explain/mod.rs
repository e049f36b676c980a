//! Explains why tasks do not run, as data and as sentences. Reads a view and changes nothing.

mod absent_nodes;
mod conditions;
mod networks;
mod nodes;
mod restarts;
mod update;
mod volumes;

use std::sync::Arc;

use actors_loops::orchestrator::{
    instance::Instance,
    task::{is_current, is_serving, is_wanted},
};
use actors_placement::{
    bindings::{Claim, claim},
    scheduler::{ClosestNode, Filter, MissingRequirement, explain, possible_nodes},
    singleton,
};
use actors_state::store::View;
use protocol::{
    constraint::Constraint,
    id::{NodeId, ServiceId},
    objects::{Task, TaskState},
    release::Release,
    swarm::{self, ExplainRequest, ExplainResponse, FailedFilter, NearestMiss, TaskExplanation},
    wire::{node_spec::Availability, node_status::State, port_config::Protocol},
};

pub(super) use self::restarts::given_up;
use crate::control::Error;

/// The maximum number of explained tasks, and of explained nodes. Each task is compared with every
/// node.
const EXPLAINED_MAX: usize = 100;

/// Explains one task, or the tasks of a service that should run and do not, including those that are not
/// restarted any more.
pub fn answer(view: &View, request: &ExplainRequest) -> Result<ExplainResponse, Error> {
    match (request.service_id.as_str(), request.task_id.as_str()) {
        ("", "") => Err(Error::incomplete()),
        (_, "") => of_service(view, &request.service_id),
        ("", _) => {
            let task = super::task::get(view, &request.task_id)?;
            Ok(ExplainResponse { tasks: vec![explained(view, task)], ..Default::default() })
        }
        _ => Err(Error::invalid("a service or a task can be explained, not both at once")),
    }
}

fn of_service(view: &View, id: &str) -> Result<ExplainResponse, Error> {
    let service = super::service::get(view, id)?;
    let tasks = view.tasks_of_service(&ServiceId::from(id));
    let is_missing = |task: &Task| is_current(service, task) && needs_explanation(view, task);
    let mut missing: Vec<_> =
        tasks.filter(|task| is_missing(task) || absent_nodes::is_missed(view, task)).collect();
    missing.extend(given_up(view, service));
    missing.sort_by_key(|task| (Instance::of(service, task), task.id.clone()));
    missing.dedup_by_key(|task| task.id.clone());

    let tasks = missing.iter().take(EXPLAINED_MAX).map(|task| explained(view, task));
    let excluded = nodes::excluded(view, service);
    let left_out = |count: usize| count.saturating_sub(EXPLAINED_MAX) as u64;
    Ok(ExplainResponse {
        tasks: tasks.collect(),
        left_out: left_out(missing.len()),
        excluded_nodes_left_out: left_out(excluded.len()),
        excluded_nodes: excluded
            .into_iter()
            .take(EXPLAINED_MAX)
            .map(|node| nearest(view, node))
            .collect(),
        absent_nodes: absent_nodes::warnings(view, service),
        fits_no_node: possible_nodes(view, &service.spec).is_empty(),
        update: update::clauses(view, service),
        decisions: service
            .workload()
            .map(|workload| workload.decisions.clone())
            .unwrap_or_default(),
    })
}

/// Whether a task should run, and either does not or is affected by a fault of its node.
fn needs_explanation(view: &View, task: &Task) -> bool {
    let is_affected = is_wanted(task) && conditions::affecting(view, task).is_some();
    is_affected || is_not_running(task)
}

/// Whether a task should run or complete, and neither runs nor has completed.
fn is_not_running(task: &Task) -> bool {
    let (state, desired) = (task.status.state, task.desired_state);
    let has_completed = state == TaskState::COMPLETE && desired == TaskState::COMPLETE;

    is_wanted(task) && !is_serving(task) && !has_completed
}

fn explained(view: &View, task: &Arc<Task>) -> TaskExplanation {
    let status = &task.status;
    let mut explanation = TaskExplanation {
        task_id: task.id.as_str().to_owned(),
        service_id: task.service_id.as_str().to_owned(),
        slot: task.slot,
        is_slot_zero: task.slot == 0 && task.has_slot(),
        state: status.state.number(),
        desired_state: task.desired_state.number(),
        node_id: task.node_id.as_str().to_owned(),
        reason: absent_nodes::lost_reason(view, task)
            .unwrap_or_else(|| conditions::add_to_reason(view, task, reason(view, task))),
        since: status.timestamp,
        ..TaskExplanation::default()
    };
    restarts::add(view, task, &mut explanation);

    if is_not_running(task) && task.node_id.is_empty() && can_use_any_node(view, task) {
        let placement = explain(view, task);
        let counted = |(filter, nodes): &(Filter, usize)| FailedFilter {
            filter: name(*filter).to_owned(),
            nodes: *nodes as u64,
        };
        explanation.failed = placement.failed.iter().map(counted).collect();
        explanation.suitable_nodes = placement.suitable as u64;
        explanation.nearest = placement.closest.map(|node| nearest(view, node));
    }
    explanation
}

/// Whether any suitable node would let a task start. No other node helps a task that waits for its
/// volumes, or for the old task of a singleton, so its explanation does not compare nodes.
fn can_use_any_node(view: &View, task: &Task) -> bool {
    let waits_for_volumes =
        matches!(claim(view, task), Claim::Require(_) | Claim::RequireAny(_) | Claim::Wait(_));
    !waits_for_volumes && singleton::awaited(view, task).is_none()
}

/// What a task waits for, otherwise the error or the message of its status.
fn reason(view: &View, task: &Task) -> String {
    let status = &task.status;
    let own = if status.err.is_empty() { &status.message } else { &status.err };
    let awaited = volumes::awaited(view, task).or_else(|| restarts::awaited(view, task));
    awaited_disk(view, task)
        .or(awaited)
        .or_else(|| restarts::crash_loop(task))
        .unwrap_or_else(|| own.to_string())
}

/// Why the node of a task that has not started cannot write to its disk.
fn awaited_disk(view: &View, task: &Task) -> Option<String> {
    let node = view.node(&task.node_id).filter(|_| task.status.state < TaskState::STARTING)?;
    Some(format!("the disk of its node is full or not writable: {}", node.disk_error()?))
}

fn nearest(view: &View, ClosestNode { node, lacks }: ClosestNode) -> NearestMiss {
    NearestMiss {
        node_id: node.as_str().to_owned(),
        lacks: lacks.iter().map(|lack| to_response(view, &node, lack)).collect(),
    }
}

fn name(filter: Filter) -> &'static str {
    match filter {
        Filter::Ready => "ready",
        Filter::Release => "release",
        Filter::Disk => "disk",
        Filter::Engine => "engine",
        Filter::Resources => "resources",
        Filter::Runtime => "runtime",
        Filter::Plugin => "plugin",
        Filter::Overlay => "overlay",
        Filter::Device => "device",
        Filter::Encryption => "encryption",
        Filter::Constraints => "constraints",
        Filter::Platform => "platform",
        Filter::HostPort => "host port",
        Filter::MaxReplicas => "max replicas",
        Filter::Volumes => "volumes",
    }
}

/// Describes a missing requirement and its remedy, in one clause each.
fn to_response(view: &View, node: &NodeId, lack: &MissingRequirement) -> swarm::Lack {
    let (text, remedy) = match lack {
        MissingRequirement::Ready { state, availability } => not_ready(*state, *availability),
        MissingRequirement::Release => retired_release(),
        MissingRequirement::Disk { error } => (
            format!("its disk is full or not writable: {error}"),
            "free space on that disk, or repair it".to_owned(),
        ),
        MissingRequirement::Engine(fault) => (fault.to_string(), fault.kind.remedy().to_owned()),
        MissingRequirement::NanoCpus { wanted, free } => {
            let cpus = |nanos: i64| nanos as f64 / 1e9;
            let text = format!("requires {} CPUs, {} available", cpus(*wanted), cpus(*free));
            (text, "reserve fewer CPUs, or free some there".to_owned())
        }
        MissingRequirement::MemoryBytes { wanted, free } => {
            let mib = |bytes: i64| bytes as f64 / f64::from(1 << 20);
            let (wanted, free) = (mib(*wanted), mib(*free));
            let text = format!("requires {wanted:.1} MiB of memory, {free:.1} MiB available");
            (text, "reserve less memory, or free some there".to_owned())
        }
        MissingRequirement::Generic { kind, wanted: Some(wanted), free } => (
            format!("requires {wanted} {kind}, {free} available"),
            format!("reserve less of {kind}, or free some there"),
        ),
        MissingRequirement::Generic { kind, wanted: None, .. } => (
            format!("{kind} requested by name, which is not supported"),
            format!("ask for a number of {kind}"),
        ),
        MissingRequirement::Runtime { image } => (
            format!("it cannot run image {image}"),
            "use another image, or give the node a runtime for it".to_owned(),
        ),
        MissingRequirement::Device { name } => (
            format!("it has no device {name}"),
            "attach the device to the node, or remove it from the service".to_owned(),
        ),
        MissingRequirement::Extension { name } => missing_extension(name),
        MissingRequirement::Plugin { of, name } => missing_plugin(of, name),
        MissingRequirement::Side(side) => networks::lack(view, node, side),
        MissingRequirement::Constraint { expression } => {
            (format!("the constraint {expression} does not hold"), constraint_remedy(expression))
        }
        MissingRequirement::Platform { offered } => {
            let offered = offered.clone().unwrap_or_default();
            let text = format!("its platform is {}/{}", offered.os, offered.architecture);
            (text, "allow this platform, or add a node with an allowed platform".to_owned())
        }
        MissingRequirement::HostPort { protocol, port } => {
            let protocol = Protocol::try_from(*protocol).map_or("", |one| one.as_str_name());
            let text = format!("its port {port}/{} is in use", protocol.to_lowercase());
            (text, "publish another port, or free this port on the node".to_owned())
        }
        MissingRequirement::MaxReplicas { most, active } => (
            format!("it has {active} tasks of the service, and the limit per node is {most}"),
            "allow more replicas per node, or add a node".to_owned(),
        ),
        MissingRequirement::Volume { source, limit: None } => volumes::lack(view, node, source),
        MissingRequirement::Volume { source, limit: Some(limit) } => (
            format!("volume {source} would exceed its CSI plugin's limit of {limit} per node"),
            "stop a task with another volume there, or add a node".to_owned(),
        ),
    };
    swarm::Lack { filter: name(lack.filter()).to_owned(), text, remedy }
}

fn retired_release() -> (String, String) {
    let text = "its swarmd is too old for new tasks".to_owned();
    (text, format!("upgrade swarmd there to {}", Release::own()))
}

fn missing_extension(name: &str) -> (String, String) {
    let remedy = "run swarmd in place of Docker there, or do without that".to_owned();
    (format!("only swarmd supports {name}"), remedy)
}

fn missing_plugin(kind: &str, name: &str) -> (String, String) {
    (format!("it has no {kind} plugin {name}"), format!("install {name} there, or do without it"))
}

/// Returns the remedy for a constraint that does not match. If no node can satisfy the constraint, this is
/// the reason.
fn constraint_remedy(expression: &str) -> String {
    let constraints = Constraint::parse_all(&[expression.to_owned()]).unwrap_or_default();
    let reason = constraints.iter().find_map(|constraint| constraint.check_satisfiable().err());
    if let Some(reason) = reason {
        return reason.to_string();
    }

    if expression.starts_with("node.id") {
        return "change the constraint; if `swarmctl up` has added it for bind mounts, copy the \
             mounted files to another manager, and run `up --reset-mounts` there"
            .to_owned();
    }
    "change the constraint, or change the node to match it".to_owned()
}

fn not_ready(state: i32, availability: i32) -> (String, String) {
    let state = State::try_from(state).unwrap_or_default();
    let availability = Availability::try_from(availability).unwrap_or_default();
    if state != State::Ready {
        let text = format!("its state is {}", state.as_str_name());
        return (text, "bring the node up".to_owned());
    }
    let text = format!("its availability is {}", availability.as_str_name());
    (text, "activate the node".to_owned())
}
