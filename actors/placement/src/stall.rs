//! Whether a stalled task may leave its node, and which nodes its successor avoids
//! (`docs/internals/design/stalled-tasks.md`).

use std::time::Duration;

use actors_state::store::View;
use protocol::{
    id::NodeId,
    objects::{Task, TaskState},
};

use crate::{
    bindings::{VolumeUser, has_image_volumes},
    pull::only_pulls,
    scheduler::{avoided_nodes, first_failure_on},
    singleton::is_singleton,
    spec::satisfies_constraints,
};

/// How many nodes a slot remembers. The earliest is forgotten first.
const TRIED_NODES_MAX: usize = 64;

/// How long a task waits on the last node before the others are tried again. They may have been repaired.
const NEXT_ROUND_DELAY: Duration = Duration::from_secs(10 * 60);

/// Whether a task is stalled, and would be released if another node could run it.
pub fn awaits_release(view: &View, task: &Task) -> bool {
    task.is_stalled()
        && task.desired_state <= TaskState::COMPLETE
        && task.tried_nodes().is_empty()
        && !is_bound(view, task)
}

/// Whether a task stays on its node, however long it waits there.
fn is_bound(view: &View, task: &Task) -> bool {
    let is_global = !task.has_slot();
    // The agent cannot know it if the service became a singleton after the task was created.
    let is_started_singleton = task.status.state >= TaskState::STARTING
        && is_singleton(view, task)
        && !injected_bug!(StartedTaskAbandoned);

    is_global
        || is_started_singleton
        || VolumeUser::of(view, task).is_some()
        || has_image_volumes(view, task, &task.node_id)
}

/// Returns the nodes that the successor of a stalled task of this age must avoid. `None` if no other node can run
/// it, so that the task keeps waiting.
pub fn plan_release(view: &View, task: &Task, age: Duration) -> Option<Vec<NodeId>> {
    let is_of_slot = |other: &Task| other.service_id == task.service_id && other.slot == task.slot;
    let is_node_unfit =
        first_failure_on(view, view.node(&task.node_id)?, &[task], is_of_slot).is_some();

    // A task that only pulls gets the room of its predecessor only if no node has other room.
    let is_gone = |other: &Task| is_node_unfit && only_pulls(task) && is_of_slot(other);
    let has_node_beside = |avoided: &[NodeId]| {
        view.nodes()
            .filter(|node| !avoided.contains(&node.id) && satisfies_constraints(&task.spec, node))
            .any(|node| first_failure_on(view, node, &[task], is_gone).is_none())
    };

    let mut tried = avoided_nodes(view, task);
    tried.push(task.node_id.clone());
    if tried.len() > TRIED_NODES_MAX {
        tried.remove(0);
    }
    if has_node_beside(&tried) {
        return Some(tried);
    }

    let own_node = vec![task.node_id.clone()];
    let begins_next_round = tried.len() > 1 && (is_node_unfit || age >= NEXT_ROUND_DELAY);
    (begins_next_round && has_node_beside(&own_node)).then_some(own_node)
}
