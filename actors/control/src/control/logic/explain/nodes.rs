//! Explains why a global service or job has no task on a node.

use std::sync::Arc;

use actors_loops::orchestrator::task::{is_current, is_global, is_job, is_wanted};
use actors_placement::scheduler::{ClosestNode, MissingRequirement};
use actors_state::store::View;
use protocol::{
    constraint::Constraint,
    objects::{Node, Service, Task},
    wire::{node_spec::Availability, node_status::State},
};

/// Returns the nodes that have no task of a global service or job and get none, with the reasons.
pub(super) fn excluded(view: &View, service: &Service) -> Vec<ClosestNode> {
    if !is_global(service) {
        return Vec::new();
    }
    let constraints = constraints(service);
    let has_task = |node: &Node| {
        let mut tasks = view.tasks_on_node(&node.id);
        tasks.any(|task| {
            task.service_id == service.id && is_wanted(task) && is_current(service, task)
        })
    };
    let nodes = view.nodes().map(|node| (node, missing_requirements(service, &constraints, node)));
    nodes
        .filter(|(node, lacks)| !lacks.is_empty() && !has_task(node))
        .map(|(node, lacks)| ClosestNode { node: node.id.clone(), lacks })
        .collect()
}

/// Whether a task of a global service or job is on a node that gets no more tasks of it.
pub(super) fn is_excluded(view: &View, service: &Service, task: &Task) -> bool {
    if !is_global(service) {
        return false;
    }
    let constraints = constraints(service);
    let fits = |node: &Arc<Node>| missing_requirements(service, &constraints, node).is_empty();
    !view.node(&task.node_id).is_some_and(fits)
}

fn constraints(service: &Service) -> Vec<Constraint> {
    let placement = service.task_spec().and_then(|task| task.placement.as_ref());
    let texts = placement.map_or(&[][..], |placement| &placement.constraints);
    // The API accepts only constraints that can be parsed.
    Constraint::parse_all(texts).unwrap_or_default()
}

/// Why the orchestrator creates no task of a global service on a node. The scheduler checks
/// everything else, and the pending task shows it.
fn missing_requirements(
    service: &Service,
    constraints: &[Constraint],
    node: &Node,
) -> Vec<MissingRequirement> {
    let (state, availability) = (node.status.state(), node.spec.availability());
    // Services do not wait for a node that has not reported to a new leader yet. Jobs do.
    let is_up = if is_job(service) { state == State::Ready } else { state != State::Down };
    let state = if is_up { State::Ready } else { state };
    let is_available = is_up && availability == Availability::Active;
    let ready = (!is_available).then(|| MissingRequirement::Ready {
        state: state.into(),
        availability: availability.into(),
    });
    let release = node.is_retired().then_some(MissingRequirement::Release);
    let unmet = constraints.iter().filter(|constraint| !constraint.matches(node));
    let unmet = unmet.map(ToString::to_string);
    let unmet = unmet.map(|expression| MissingRequirement::Constraint { expression });
    ready.into_iter().chain(release).chain(unmet).collect()
}
