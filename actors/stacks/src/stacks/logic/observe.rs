//! What the store says about the services of a stack.
//!
//! A *step* is what a rollout does to one service. It remembers the ID and the spec version with which it has last seen
//! that service.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    objects::{Node, Service},
    swarm::{RolloutStep, Stack, rollout_step::Action},
    wire::node_status,
};
use rollout::{NAMESPACE_LABEL, convergence::ServiceSnapshot, planner::Running};

use crate::control::logic::{observation, service::to_response};

/// Returns all existing services with the label of a stack, as a client would list them. "Running" sets them apart from
/// the specs of a revision; their tasks need not run.
pub fn running(view: &View, stack: &str) -> Running {
    view.services()
        .filter(|service| service.spec.label(NAMESPACE_LABEL) == Some(stack))
        .map(|service| (service.name().to_owned(), to_response(service)))
        .collect()
}

/// Returns the service that a step has last seen or written, if it still exists.
pub(super) fn service<'v>(view: &'v View, step: &RolloutStep) -> Option<&'v Arc<Service>> {
    view.service(&step.service_id.as_str().into())
}

/// Returns a service with its tasks, as a wait judges it.
pub fn snapshot(view: &View, service: &Service) -> ServiceSnapshot {
    let mut seen = ServiceSnapshot::from(observation::observe(view, service));

    if injected_bug!(ObstaclesIgnored) {
        seen.tasks
            .iter_mut()
            .flat_map(|task| &mut task.status)
            .for_each(protocol::wire::TaskStatus::clear_error);
    }
    seen
}

/// Returns the steps of a rollout whose services neither serve, nor have completed, nor are stopped on purpose.
pub(super) fn steps_that_are_down<'s>(view: &View, stack: &'s Stack) -> Vec<&'s RolloutStep> {
    let is_down = |step: &&RolloutStep| {
        service(view, step).is_some_and(|service| !snapshot(view, service).is_up())
    };

    stack.steps.iter().filter(|step| step.action() != Action::Leave).filter(is_down).collect()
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

/// Whether a node has yet to report to this leader. After an election, a healthy node is UNKNOWN until it calls the new
/// leader. A busy node can be READY before it has described itself.
pub fn has_yet_to_report(node: &Node) -> bool {
    match node.status.state() {
        node_status::State::Unknown => true,
        node_status::State::Ready => node.description.is_none(),
        node_status::State::Down | node_status::State::Disconnected => false,
    }
}
