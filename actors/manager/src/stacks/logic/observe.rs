//! What the store says about the services of a stack.

use std::{collections::BTreeSet, sync::Arc};

use actors_loops::orchestrator::task::{is_current, is_wanted};
use actors_placement::spec::is_dirty;
use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{RolloutStep, Stack, rollout_step::Action, stack_revision::State},
    wire::{node_spec::Availability, node_status},
};
use rollout::{
    NAMESPACE_LABEL,
    convergence::ServiceSnapshot,
    object::mode::is_global,
    planner::{Planner, Running, is_change},
};

use crate::control::logic::{service::to_response, service_status};

pub(super) fn running(view: &View, stack: &str) -> Running {
    let own = view.services().filter(|it| it.spec.label(NAMESPACE_LABEL) == Some(stack));
    own.map(|it| (it.name().to_owned(), to_response(it))).collect()
}

pub(super) fn service<'v>(view: &'v View, step: &RolloutStep) -> Option<&'v Arc<Service>> {
    view.service(&step.service_id.as_str().into())
}

/// What a client would get by polling.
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
            // It is replaced only when its node is active again.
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
    step.action() != Action::Remove && !step.service_id.is_empty() && service(view, step).is_none()
}

/// Whether another client has created the service of a step, or changed what its tasks run. Scaling does not
/// count, nor does a rollback, which restores a lower version.
pub(super) fn is_rewritten(view: &View, step: &RolloutStep) -> bool {
    let Some(service) = view.service_named(&step.name).filter(|it| it.name() == step.name) else {
        return false;
    };
    let previous = service.previous_spec_version.zip(service.previous_spec.as_ref());
    let mut earlier = service.history.iter().map(|it| (it.version, &it.spec)).chain(previous);
    service.id.as_str() != step.service_id
        || service.spec_version > Some(step.spec_version)
            && !earlier.any(|(version, spec)| {
                version == step.spec_version && spec.task == service.spec.task
            })
}

/// How a rollout ends that would otherwise undo what another client has done, such as `docker stack rm`.
pub(super) fn interference(
    view: &View,
    stack: &Stack,
    planner: &Planner,
) -> Option<(State, String)> {
    stack.steps.iter().filter(|step| step.action() != Action::Leave).find_map(|step| {
        let name = &step.name;
        if is_removed(view, step) {
            return Some((State::Failed, format!("service {name} was removed during the rollout")));
        }
        let differs =
            || planner.change(name, view.service_named(name).map(|it| &*it.spec)).is_some();
        let is_overtaken =
            !step.is_done && is_change(step) && is_rewritten(view, step) && differs();
        is_overtaken.then(|| {
            (
                State::Superseded,
                format!("another client has changed service {name} during the rollout"),
            )
        })
    })
}
