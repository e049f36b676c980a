//! When the leader ends a task although its node would go on restarting the container.

use std::time::Duration;

use actors_state::store::View;
use protocol::{objects::Task, swarm::container_restarts::Phase};

use crate::orchestrator::{
    instance::tasks_beside,
    task::{creation_order, has_other_node, is_serving, is_wanted},
};

/// How long a container keeps crashing before another node is tried.
const CRASH_LOOP_MAX: Duration = Duration::from_secs(5 * 60);

/// Whether a task must end, as if its node had reported a failure.
pub(super) fn must_end(view: &View, task: &Task) -> bool {
    has_crashed_beside_predecessor(view, task)
        || can_leave_broken_engine(view, task)
        || needs_other_node(view, task)
}

/// Whether a canary or a start-first successor has crashed. It must not take traffic from the working task again.
fn has_crashed_beside_predecessor(view: &View, task: &Task) -> bool {
    let is_predecessor =
        |other: &Task| is_wanted(other) && creation_order(other) < creation_order(task);
    task.first_crash().is_some()
        && tasks_beside(view, task).into_iter().any(|other| is_predecessor(other))
}

fn can_leave_broken_engine(view: &View, task: &Task) -> bool {
    task.restarts().is_some_and(|restarts| restarts.phase() == Phase::Waiting)
        && view.node(&task.node_id).is_some_and(|node| node.is_engine_down())
        && has_other_node(view, task)
}

/// Whether the node may be why a container does not come back, although the node reports no fault.
pub(super) fn needs_other_node(view: &View, task: &Task) -> bool {
    let does_not_come_back = is_hopeless(view, task) || task.has_stalled_restart();

    does_not_come_back && has_other_node(view, task)
}

/// Whether a container has long kept crashing, and has either never worked or has fellow replicas that do.
fn is_hopeless(view: &View, task: &Task) -> bool {
    let Some(restarts) = task.restarts() else { return false };
    if restarts.phase() != Phase::Waiting || restarts.crash_loop_duration() < CRASH_LOOP_MAX {
        return false;
    }

    let mut replicas = view.tasks_of_service(&task.service_id);
    restarts.ready_since.is_none() || replicas.any(|other| is_wanted(other) && is_serving(other))
}
