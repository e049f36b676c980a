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

impl wire::Task {
    /// Whether the task has a health check. Only its node can tell that of an image, once the container has started.
    pub fn has_health_check(&self) -> bool {
        let reported = self.status.as_ref().and_then(wire::TaskStatus::container);

        reported.is_some_and(|container| container.has_health_check)
            || self.container().is_some_and(wire::ContainerSpec::has_health_check)
    }

    /// Whether the last report of the task has a running program, even if that has yet to pass its health check.
    pub fn has_process(&self) -> bool {
        let reported = self.status.as_ref().and_then(wire::TaskStatus::container);

        reported.is_some_and(|container| container.pid > 0)
    }
}

impl wire::ContainerSpec {
    /// Whether the spec has the command of a health check. Otherwise the check is disabled, or left to the image.
    pub fn has_health_check(&self) -> bool {
        let kind = self.healthcheck.as_ref().and_then(|check| check.test.first());

        kind.is_some_and(|kind| kind != "NONE")
    }
}

impl Task {
    /// Whether the container runs on although its health checks fail.
    pub fn is_unhealthy(&self) -> bool {
        self.status.state <= TaskState::RUNNING
            && self.status.container.as_ref().is_some_and(|container| container.is_unhealthy)
    }
}
