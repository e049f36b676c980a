//! Keeps Docker's clients from taking the tasks of nodes that are down for running ones.

use std::collections::BTreeSet;

use protocol::wire::{Node, Task, TaskState};
use swarm_client::object::node::is_down;

/// The IDs of the nodes that are down.
pub(super) struct DownNodes(BTreeSet<String>);

impl DownNodes {
    pub(super) fn among(nodes: impl Iterator<Item = Node>) -> Self {
        Self(nodes.filter(is_down).map(|node| node.id).collect())
    }

    /// Shows a lost task as orphaned, the only one of Docker's states that stands for a lost node.
    pub(super) fn mark(&self, mut task: Task) -> Task {
        if self.0.contains(&task.node_id)
            && let Some(status) = &mut task.status
            && (TaskState::Assigned..=TaskState::Running).contains(&status.state())
        {
            status.set_state(TaskState::Orphaned);
            status.set_message("node is down");
        }
        task
    }
}

#[cfg(test)]
mod tests {
    use protocol::wire::TaskStatus;
    use swarm_client::object::task::state;

    use super::*;

    #[test]
    fn only_unfinished_tasks_of_down_nodes_are_orphaned() {
        let nodes = DownNodes(["down".to_owned()].into());
        for (node_id, reported, shown) in [
            ("down", TaskState::Running, TaskState::Orphaned),
            ("down", TaskState::Complete, TaskState::Complete),
            ("up", TaskState::Running, TaskState::Running),
        ] {
            let status = Some(TaskStatus { state: reported.into(), ..TaskStatus::default() });
            let task = Task { node_id: node_id.to_owned(), status, ..Task::default() };

            assert_eq!(state(&nodes.mark(task)), shown);
        }
    }
}
