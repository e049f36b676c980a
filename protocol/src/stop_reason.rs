//! Stops on which a node decides by itself, while the task should run.

use crate::{
    objects::{Task, TaskState},
    swarm::{ContainerRestarts, StopReason, container_restarts::Phase},
    wire,
};

impl StopReason {
    /// Returns a word or two for people. They quote nothing from the container, so viewers may read them.
    pub fn phrase(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Unhealthy => Some("unhealthy"),
            Self::HookFailed => Some("failed hook"),
            Self::OutsideStart => Some("restarted outside of swarmd"),
            Self::Disconnected => Some("lost network or socket"),
        }
    }

    /// Returns the clause that says why a container has ended, such as `stopped by the cluster (unhealthy)`.
    pub fn describe_past_stop(self) -> Option<String> {
        self.phrase().map(|phrase| format!("stopped by the cluster ({phrase})"))
    }
}

impl wire::ContainerStatus {
    /// Whether the node has begun to stop the container, and has reported no exit since.
    fn is_being_stopped(&self) -> bool {
        let phase = self.restarts.as_deref().map(ContainerRestarts::phase);
        self.stop_reason() != StopReason::None && phase != Some(Phase::Waiting)
    }
}

impl wire::TaskStatus {
    /// Whether the node is stopping the container for a [`StopReason`].
    pub fn is_being_stopped_by_node(&self) -> bool {
        self.state() <= wire::TaskState::Running
            && self.container().is_some_and(wire::ContainerStatus::is_being_stopped)
    }
}

impl Task {
    /// Whether the node is stopping the container for a [`StopReason`].
    pub fn is_being_stopped_by_node(&self) -> bool {
        self.status.state <= TaskState::RUNNING
            && self.status.container.as_ref().is_some_and(|container| container.is_being_stopped())
    }
}
