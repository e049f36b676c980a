//! Which nodes may read the cluster for a task with the role `viewer`.

use actors_state::store::View;
use protocol::{
    docker_api::SocketRole,
    id::NodeId,
    objects::{Task, TaskState},
    wire::NodeRole,
};

/// The start of the paths of these calls.
pub(super) const SERVICE: &str = "/swarm.v1.Viewer/";

/// Whether a node is a manager, or has a viewer that should run and has not ended.
pub fn may_view(id: &NodeId, view: &View) -> bool {
    let is_viewer = |task: &Task| {
        task.desired_state < TaskState::SHUTDOWN
            && (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state)
            && SocketRole::of(Some(&task.service_annotations)) == SocketRole::Viewer
    };
    view.node(id).is_some_and(|node| node.role == i32::from(NodeRole::Manager))
        || view.tasks_on_node(id).any(|task| is_viewer(task))
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use protocol::{docker_api::ROLE_LABEL, wire::Annotations};

    use super::*;

    #[test]
    fn worker_views_only_while_it_has_a_live_viewer() {
        use TaskState as State;
        for (node, role, state, desired_state, expected) in [
            ("w", "viewer", State::RUNNING, State::RUNNING, true),
            ("w", "viewer", State::ASSIGNED, State::COMPLETE, true),
            ("w", "viewer", State::PENDING, State::RUNNING, false),
            ("w", "viewer", State::RUNNING, State::SHUTDOWN, false),
            ("w", "viewer", State::FAILED, State::RUNNING, false),
            ("w", "full", State::RUNNING, State::RUNNING, false),
            ("other", "viewer", State::RUNNING, State::RUNNING, false),
        ] {
            let labels = [(ROLE_LABEL.to_owned(), role.to_owned())].into();
            let mut task = Task {
                id: "t".into(),
                node_id: node.into(),
                desired_state,
                service_annotations: Annotations { labels, ..Default::default() }.into(),
                ..Task::default()
            };
            task.status.state = state;
            let mut transaction = Transaction::begin(&View::default());
            transaction.create(task).unwrap();
            let found = may_view(&"w".into(), &transaction);
            assert_eq!(found, expected, "{role} on {node}: {state}, should be {desired_state}");
        }
    }
}
