//! The view from which the leader explains tasks to a viewer.
//!
//! The sentences of an explanation quote errors in many places, and no filter of fields can find a quotation in a
//! sentence. So the errors lose their causes before any sentence is made.

use std::sync::Arc;

use actors_security::access::logic::visibility;
use actors_state::store::{Transaction, View};
use protocol::{
    objects::{Task, TaskState, Volume},
    swarm::{ExplainRequest, ExplainResponse},
    wire,
};

use super::explain;
use crate::control::Error;

/// Explains a task or a service like [`explain::answer`], without the causes that nodes and plugins have reported.
pub fn explain(view: &View, request: &ExplainRequest) -> Result<ExplainResponse, Error> {
    // This transaction is never committed.
    let mut visible = Transaction::begin(view);

    for task in quoted_tasks(view, request).into_iter().filter(|task| has_report_of_error(task)) {
        let status = visibility::of_task_status(&wire::TaskStatus::from(&task.status));
        visible.update(Task { status: status.into(), ..Task::clone(task) })?;
    }

    for volume in view.volumes().filter(|volume| has_message(&volume.body)) {
        let body = Arc::new(visibility::of_volume(&volume.body));
        visible.update(Volume { body, ..Volume::clone(volume) })?;
    }

    explain::answer(&visible, request)
}

/// Returns the tasks whose errors an explanation can quote: all of the service that it is about.
fn quoted_tasks<'v>(view: &'v View, request: &ExplainRequest) -> Vec<&'v Arc<Task>> {
    let requested = view.task(&request.task_id.as_str().into());
    let service_id = requested.map_or(request.service_id.as_str(), |task| task.service_id.as_str());

    if service_id.is_empty() {
        return Vec::from_iter(requested);
    }
    view.tasks_of_service(&service_id.into()).collect()
}

/// The error of a task that is still pending comes from the leader, which quotes no confidential values.
fn has_report_of_error(task: &Task) -> bool {
    let has_error = !task.status.err.is_empty() || task.restart_count() > 0;
    has_error && task.status.state > TaskState::PENDING
}

fn has_message(volume: &wire::Volume) -> bool {
    !volume.message.is_empty()
        || volume.publish_status.iter().any(|status| !status.message.is_empty())
}
