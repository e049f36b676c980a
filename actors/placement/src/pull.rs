//! Replacements that only pull their image, while the task that they replace still runs. The updater
//! creates them, the scheduler may give them the room of that task, and the agent reports the image
//! (`docs/internals/design/updater.md`).

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    image::is_host,
    objects::{Service, Task, TaskState},
    reason::StatusReason,
};

/// The desired state of such a task. Agents that know nothing of this prepare it and report READY.
pub const PULLING: TaskState = TaskState::PREPARING;

/// Whether the tasks of a service are containers.
pub fn needs_image(service: &Service) -> bool {
    service.spec.container().is_some_and(|container| !is_host(&container.image))
}

/// Whether a task may do nothing but pull its image.
pub fn only_pulls(task: &Task) -> bool {
    task.desired_state == PULLING
}

/// Whether a task that only pulls has reported that its image is on its node.
pub fn has_image(task: &Task) -> bool {
    if !only_pulls(task) {
        return false;
    }

    match task.status.state {
        TaskState::PREPARING => task.status.message.is(StatusReason::Pulled),
        // Docker engines cannot stop after the pull. They prepare the whole task, which
        // includes the image.
        TaskState::READY => true,
        _ => false,
    }
}

/// The task that should keep running while this one only pulls.
pub fn predecessor<'v>(view: &'v View, task: &Task) -> Option<&'v Arc<Task>> {
    let is_kept = |other: &&Arc<Task>| {
        other.service_id == task.service_id && other.desired_state == TaskState::RUNNING
    };
    match task.slot {
        _ if !only_pulls(task) => None,
        0 => view.tasks_on_node(&task.node_id).find(is_kept),
        slot => view.tasks_in_slot(&task.service_id, slot).find(is_kept),
    }
}
