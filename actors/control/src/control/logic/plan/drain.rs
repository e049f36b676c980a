//! Plans the drain of a node: drains it in a copy of a view, and asks the control loops about each task.

use std::sync::Arc;

use actors_loops::orchestrator::{drain::predict, task::is_wanted};
use actors_placement::group_outage::outages_of_stop;
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Node, Task, TaskState},
    swarm::{DrainedTask, PlanDrainRequest, PlanDrainResponse, drained_task::Action},
    wire::node_spec::Availability,
};

use super::drained_data;
use crate::control::{
    Error,
    logic::{
        node::{self, ManagerStatuses},
        volume_warnings,
    },
};

/// Returns what `swarmctl node drain` would do to the tasks of a node.
pub fn answer(
    view: &View,
    request: &PlanDrainRequest,
    now: Timestamp,
) -> Result<PlanDrainResponse, Error> {
    let stored = node::get(view, &request.node_id)?;
    let mut spec = (*stored.spec).clone();
    spec.set_availability(Availability::Drain);
    spec.paced_drain = true;
    let mut tx = Transaction::begin(view);
    node::update(&mut tx, &request.node_id, stored.meta.version, spec, &ManagerStatuses::new())?;
    if request.immediate {
        let mut node = Node::clone(node::get(&tx, &request.node_id)?);
        Arc::make_mut(&mut node.spec).drain_deadline = Some(now);
        tx.update(node)?;
    }
    let drained = tx.seal(view.index() + 1, now).view;
    let tasks = drained.tasks_on_node(&stored.id);
    let tasks = tasks.filter(|task| is_wanted(task) && task.status.state <= TaskState::RUNNING);
    let mut tasks: Vec<_> = tasks.filter_map(|task| plan_task(view, &drained, task, now)).collect();
    tasks.sort_by(|one, other| (&one.service, one.slot).cmp(&(&other.service, other.slot)));

    let mut warnings = drained_data::warnings(view, stored);
    for outage in outages_of_stop(view, |task| task.node_id == stored.id) {
        warnings.push(outage.describe("drain"));
    }
    Ok(PlanDrainResponse { tasks, warnings })
}

/// Returns what becomes of one task. `drained` is `view` after the drain has begun.
fn plan_task(view: &View, drained: &View, task: &Task, now: Timestamp) -> Option<DrainedTask> {
    let service = drained.service(&task.service_id)?;
    let (mut action, mut reason) = predict(drained, service, task, &now);
    let mut volume_warning = volume_warnings::of_drain(view, task);

    if drained_data::is_held_by_mounts(view, service, view.node(&task.node_id)?) {
        action = match action {
            Action::Move | Action::Keep => Action::Keep,
            Action::Replace | Action::Stop => Action::Stop,
        };
        reason = "bind mounts or port addresses hold the service on this node";
        // The warning about the whole service says how to move it.
        volume_warning = None;
    }

    Some(DrainedTask {
        task_id: task.id.to_string(),
        service: task.service_annotations.name.clone(),
        slot: task.slot,
        action: action.into(),
        reason: reason.to_owned(),
        volume_warning: volume_warning.unwrap_or_default(),
    })
}
