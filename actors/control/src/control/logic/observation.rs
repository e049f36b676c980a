//! What the leader sees of one service. Its own rollouts and the waits of clients all judge this observation.

use std::collections::BTreeSet;

use actors_loops::orchestrator::task::{is_current, is_global, is_wanted};
use actors_placement::{lost::is_lost, spec::is_dirty};
use actors_state::store::View;
use protocol::{
    objects::{Service, Task},
    swarm::ServiceObservation,
    wire::{self, ContainerSpec, TaskSpec, node_spec::Availability, task_spec::Runtime},
};

use super::{service::to_response, service_status};

/// Observes a service with the tasks of its current run.
pub fn observe(view: &View, service: &Service) -> ServiceObservation {
    let mut tasks = Vec::new();
    let mut up_to_date = Vec::new();
    let mut lost_nodes = BTreeSet::new();

    for task in view.tasks_of_service(&service.id).filter(|task| is_current(service, task)) {
        let node = view.node(&task.node_id);
        let is_paused = node.is_some_and(|node| {
            node.spec.availability() == Availability::Pause || node.is_retired()
        });

        if !is_dirty(task, service, node) {
            up_to_date.push(task.id.to_string());
        } else if is_paused && is_wanted(task) && is_global(service) {
            // This outdated task stays until its node is active again or upgraded, so the wait leaves it out.
            continue;
        }

        if is_lost(view, task) {
            lost_nodes.insert(task.node_id.to_string());
        }
        tasks.push(outline(task));
    }

    ServiceObservation {
        service: Some(to_response(service)),
        desired: service_status::count(view, service.id.as_str()).desired_tasks,
        tasks,
        up_to_date,
        lost_nodes: lost_nodes.into_iter().collect(),
    }
}

/// Returns those parts of a task on which conditions depend. Its whole spec would be repeated for every replica.
fn outline(task: &Task) -> wire::Task {
    let stop_grace_period = task.spec.container().and_then(|container| container.stop_grace_period);
    let container = ContainerSpec { stop_grace_period, ..Default::default() };
    let spec = TaskSpec {
        runtime: Some(Runtime::Container(container)),
        force_update: task.spec.force_update,
        ..Default::default()
    };

    let mut outline = Task {
        id: task.id.clone(),
        meta: task.meta,
        spec: spec.into(),
        spec_version: task.spec_version,
        service_id: task.service_id.clone(),
        slot: task.slot,
        node_id: task.node_id.clone(),
        status: task.status.clone(),
        desired_state: task.desired_state,
        ..Task::default()
    };
    if task.facts().is_tried_once {
        outline.edit_facts(|facts| facts.is_tried_once = true);
    }
    wire::Task::from(&outline)
}
