//! Containers that run on although their health checks fail (`docs/reference/project-containers.md#health-checks`).

use crate::{
    objects::{Task, TaskState},
    wire::{self, task_status::RuntimeStatus},
};

/// How the error of such a task begins. It is for people: programs read `is_unhealthy` in the status.
pub const KEPT_RUNNING: &str = "unhealthy, and kept running";

impl wire::TaskStatus {
    /// Returns what the node reports about the container, once the task has begun to start.
    pub fn container(&self) -> Option<&wire::ContainerStatus> {
        let RuntimeStatus::Container(container) = self.runtime_status.as_ref()?;
        Some(container)
    }

    /// Whether the container runs on although its health checks fail.
    pub fn is_unhealthy(&self) -> bool {
        self.state() <= wire::TaskState::Running
            && self.container().is_some_and(|container| container.is_unhealthy)
    }
}

impl Task {
    /// Whether the container runs on although its health checks fail.
    pub fn is_unhealthy(&self) -> bool {
        self.status.state <= TaskState::RUNNING
            && self.status.container.as_ref().is_some_and(|container| container.is_unhealthy)
    }
}
