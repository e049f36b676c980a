//! What the store says about the services of a stack.
//!
//! A *step* is what a rollout does to one service. It remembers the ID and the spec version with which it has last seen
//! that service.

use std::{collections::BTreeSet, sync::Arc};

use actors_loops::orchestrator::task::{is_current, is_wanted};
use actors_placement::spec::is_dirty;
use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{RolloutStep, rollout_step::Action},
    wire::{node_spec::Availability, node_status},
};
use rollout::{
    NAMESPACE_LABEL, convergence::ServiceSnapshot, object::mode::is_global, planner::Running,
};

use crate::control::logic::{service::to_response, service_status};

/// Returns all existing services with the label of a stack, as a client would list them. "Running" sets them apart from
/// the specs of a revision; their tasks need not run.
pub(super) fn running(view: &View, stack: &str) -> Running {
    view.services()
        .filter(|service| service.spec.label(NAMESPACE_LABEL) == Some(stack))
        .map(|service| (service.name().to_owned(), to_response(service)))
        .collect()
}

/// Returns the service that a step has last seen or written, if it still exists.
pub(super) fn service<'v>(view: &'v View, step: &RolloutStep) -> Option<&'v Arc<Service>> {
    view.service(&step.service_id.as_str().into())
}

/// Returns what a client would get by polling a service, so that the leader can judge convergence with the same code as
/// clients.
pub(super) fn snapshot(view: &View, service: &Service) -> ServiceSnapshot {
    let mut seen = ServiceSnapshot {
        service: to_response(service),
        desired: service_status::count(view, service.id.as_str()).desired_tasks,
        tasks: Vec::new(),
        up_to_date: BTreeSet::new(),
        lost_nodes: BTreeSet::new(),
    };

    for task in view.tasks_of_service(&service.id).filter(|task| is_current(service, task)) {
        let node = view.node(&task.node_id);
        let is_paused = node.is_some_and(|node| node.spec.availability() == Availability::Pause);
        if !is_dirty(task, service, node) {
            seen.up_to_date.insert(task.id.to_string());
        } else if is_paused && is_wanted(task) && is_global(&seen.service) {
            // This outdated task stays until its node is active again, so the wait leaves it out.
            continue;
        }

        if node.is_none_or(|node| node.status.state() == node_status::State::Down) {
            seen.lost_nodes.insert(task.node_id.to_string());
        }
        seen.tasks.push(task.as_ref().into());
    }
    seen
}

/// Whether another client has removed the service of a step.
pub(super) fn is_removed(view: &View, step: &RolloutStep) -> bool {
    let should_exist = step.action() != Action::Remove && !step.service_id.is_empty();
    should_exist && service(view, step).is_none()
}

/// Whether another client has created the service of a step, or changed what its tasks run. Scaling
/// does not count, nor does a rollback, which restores a lower version.
pub(super) fn is_rewritten(view: &View, step: &RolloutStep) -> bool {
    let Some(service) = view.service_named(&step.name) else { return false };
    // The store finds names without regard to case, so it may have found an unrelated service, such as `Web` for `web`.
    if service.name() != step.name {
        return false;
    }

    let is_another_service = service.id.as_str() != step.service_id;
    if is_another_service {
        return true;
    }

    let has_newer_spec = service.spec_version > Some(step.spec_version);
    has_newer_spec && !had_same_tasks_at(service, step.spec_version)
}

/// Whether the task spec of a service was the same at spec version `version` as it is now. Returns false if the service
/// no longer remembers that version.
fn had_same_tasks_at(service: &Service, version: u64) -> bool {
    let history = service.history.iter().map(|entry| (entry.version, &entry.spec));
    let previous = service.previous_spec_version.zip(service.previous_spec.as_ref());

    history
        .chain(previous)
        .any(|(earlier, spec)| earlier == version && spec.task == service.spec.task)
}
