//! How an agent and the leader agree that a task without progress leaves its node
//! (`docs/internals/design/stalled-tasks.md`).
//!
//! The agent reports the task as *stalled*. The leader *releases* the task if another node can run it. The agent
//! then *abandons* the task, unless it has advanced meanwhile. The release is a label, and the other two are
//! reasons of the status.

use std::sync::Arc;

use crate::{
    id::NodeId,
    objects::{Task, TaskState},
    reason::StatusReason,
    wire,
};

/// The label of a released task. It lists the nodes on which its slot has stalled, separated by commas.
const TRIED_NODES_LABEL: &str = "swarm.tried-nodes";

impl wire::TaskStatus {
    /// Whether the node reports that the task makes no progress.
    pub fn is_stalled(&self) -> bool {
        self.state() < wire::TaskState::Running && self.message_reason() == StatusReason::Stalled
    }
}

impl wire::Task {
    /// Whether the leader allows the node to abandon the task while it is stalled.
    pub fn is_released(&self) -> bool {
        self.annotations.as_ref().is_some_and(|own| own.labels.contains_key(TRIED_NODES_LABEL))
    }

    /// Whether the node has given the task up. A successor follows, whatever the restart policy says.
    pub fn is_abandoned(&self) -> bool {
        self.message_reason() == StatusReason::Abandoned
    }
}

impl Task {
    /// Whether the node reports that the task makes no progress.
    pub fn is_stalled(&self) -> bool {
        let is_on_its_way = (TaskState::PREPARING..TaskState::RUNNING).contains(&self.status.state);
        is_on_its_way && self.status.message.is(StatusReason::Stalled)
    }

    /// Whether the node has given the task up. A successor follows, whatever the restart policy says.
    pub fn is_abandoned(&self) -> bool {
        self.status.state == TaskState::REJECTED && self.status.message.is(StatusReason::Abandoned)
    }

    /// Whether the node reports that it makes no progress with a restart of the container.
    pub fn has_stalled_restart(&self) -> bool {
        self.is_restarting() && self.status.message.is(StatusReason::Stalled)
    }

    /// Returns the nodes that the successor of a released task avoids. Empty for all other tasks.
    pub fn tried_nodes(&self) -> Vec<NodeId> {
        let list = self.annotations.as_ref().and_then(|own| own.labels.get(TRIED_NODES_LABEL));
        list.into_iter().flat_map(|list| list.split(',')).map(NodeId::from).collect()
    }

    /// Allows the node to abandon the task while it is stalled, and records the nodes that its successor avoids.
    pub fn release(&mut self, tried_nodes: &[NodeId]) {
        let list = Vec::from_iter(tried_nodes.iter().map(NodeId::as_str)).join(",");
        let own = Arc::make_mut(self.annotations.get_or_insert_default());
        own.labels.insert(TRIED_NODES_LABEL.to_owned(), list);
    }
}
