//! The states, the container and the errors of a task.

use std::cmp::Reverse;

use protocol::wire::{Task, TaskSpec, TaskState, task_status::RuntimeStatus};

pub use super::instance::Instance;

/// Returns the desired states for which `fits` is true, as filters need them.
pub fn states(fits: impl Fn(TaskState) -> bool) -> Vec<i32> {
    let every =
        (0..=TaskState::Orphaned as i32).filter_map(|state| TaskState::try_from(state).ok());
    every.filter(|state| fits(*state)).map(i32::from).collect()
}

/// Whether a task should run or, as a part of a job, complete. Pages omit the others.
pub fn is_wanted(task: &Task) -> bool {
    task.desired_state <= TaskState::Complete as i32
}

/// Whether a task is RUNNING, and not in the middle of a restart.
pub fn is_running(task: &Task) -> bool {
    task.status
        .as_ref()
        .is_some_and(|status| status.state() == TaskState::Running && !status.is_restarting())
}

/// Whether the container of a task may be running.
pub fn has_started(task: &Task) -> bool {
    matches!(state(task), TaskState::Starting | TaskState::Running)
}

/// The observed state of a task.
pub fn state(task: &Task) -> TaskState {
    task.status.as_ref().map(|status| status.state()).unwrap_or_default()
}

/// The image that tasks run, or an empty text.
pub fn image(spec: Option<&TaskSpec>) -> &str {
    spec.and_then(|task| task.container()).map_or("", |container| &container.image)
}

/// The name of a task's service. The task has a copy, which stays valid because no service can be renamed.
pub fn service_name(task: &Task) -> &str {
    task.service_annotations.as_ref().map_or("", |service| &service.name)
}

/// The sort key that puts the newest task first.
pub fn created(task: &Task) -> Reverse<(i64, i32)> {
    let created = task.meta.and_then(|meta| meta.created_at).unwrap_or_default();
    Reverse((created.seconds, created.nanos))
}

/// The error of a task, and the exit code of its process unless the error names it.
pub fn failure(task: &Task) -> String {
    let status = task.status.clone().unwrap_or_default();
    let exit_code = match &status.runtime_status {
        // The code of a stopped process is that of the signal.
        Some(RuntimeStatus::Container(container)) if status.state() == TaskState::Failed => {
            container.exit_code
        }
        Some(RuntimeStatus::Container(_)) | None => 0,
    };
    match status.err.as_str() {
        error if exit_code == 0 || error.contains(&format!("({exit_code})")) => error.to_owned(),
        "" => format!("exit code {exit_code}"),
        error => format!("{error} (exit code {exit_code})"),
    }
}
