//! Explains what a service suffers from nodes that are down or do not respond.

use actors_loops::orchestrator::task::{is_stopping, is_wanted};
use actors_placement::{lost::is_lost, singleton};
use actors_state::store::View;
use protocol::{
    objects::{Node, Service, Task},
    wire::{node_status::State, port_config::PublishMode},
};

/// How many nodes get a sentence of their own.
const NAMED_NODES_MAX: usize = 5;

/// Whether a service still waits for a lost task: the task should run, or it is a singleton whose
/// end must be reported. Nothing waits for the tasks of a removed node.
pub(super) fn is_missed(view: &View, task: &Task) -> bool {
    let is_awaited = is_wanted(task) || is_stopping(view, task);
    is_awaited && is_lost(view, task) && view.node(&task.node_id).is_some()
}

/// Says that the state of a task is outdated, if its node is down.
pub(super) fn lost_reason(view: &View, task: &Task) -> Option<String> {
    if !is_lost(view, task) {
        return None;
    }

    let node = view.node_name(view.node(&task.node_id)?.id.as_str());
    let lost = format!("lost: node {node} is down, so the state is only its last report");
    if is_stopping(view, task) {
        return Some(format!("{lost}; {}", singleton::waiting_for(view, task)));
    }
    Some(lost)
}

/// Returns a sentence for each node that can make clients fail although all tasks count as running.
pub(super) fn warnings(view: &View, service: &Service) -> Vec<String> {
    let mut all = view.nodes().filter_map(|node| warning(view, service, node));
    let mut shown: Vec<_> = all.by_ref().take(NAMED_NODES_MAX).collect();

    let others = all.count();
    if others > 0 {
        shown.push(format!("nodes that are not ready either: {others}, see `swarmctl node ls`"));
    }
    shown
}

fn warning(view: &View, service: &Service, node: &Node) -> Option<String> {
    let state = node.status.state();
    if state == State::Ready {
        return None;
    }

    let name = view.node_name(node.id.as_str());
    let is_down = state == State::Down;
    let mut tasks = view.tasks_on_node(&node.id);
    if !is_down && tasks.any(|task| task.service_id == service.id && singleton::is_live(task)) {
        return Some(format!(
            "node {name} does not respond: its tasks still count and get traffic, but may be dead"
        ));
    }

    // A node without a description has never been ready, so no client uses it.
    if node.description.is_none() || !is_open_on_all_nodes(service) {
        return None;
    }
    let absence = if is_down { "is down" } else { "does not respond" };
    Some(format!("node {name} {absence}: clients that connect to that node may fail"))
}

fn is_open_on_all_nodes(service: &Service) -> bool {
    let mut ports = service.spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    !service.spec.http.is_empty() || ports.any(|port| port.publish_mode() == PublishMode::Ingress)
}
