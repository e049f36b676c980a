//! Predicts what a drain does to a task, from the decisions of the restart supervisor and the updater.

use actors_placement::spec::is_dirty;
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    objects::{Service, Task},
    swarm::drained_task::Action,
    wire::restart_policy::RestartCondition,
};

use super::{
    instance::tasks_beside,
    restart::{IgnoreReason, RestartDecision, decide_restart},
    restart_policy::should_restart,
    task::{is_global, starts_first},
    updater::is_paused,
};

/// Returns what happens to a task, and why. Its node is drained in `view`.
pub fn predict(
    view: &View,
    service: &Service,
    task: &Task,
    now: &Timestamp,
) -> (Action, &'static str) {
    let decision = decide_restart(view, &task.id, now);
    if is_global(service) {
        return (Action::Stop, "the service runs only on nodes that accept tasks");
    }
    if decision == RestartDecision::Ignore(IgnoreReason::Leaving) {
        let is_held = is_paused(service) && is_dirty(task, service, view.node(&task.node_id));
        return match (starts_first(service), is_held) {
            (true, true) => (Action::Keep, "the update of the service is paused"),
            (true, false) => (Action::Move, "the task stops when another one runs elsewhere"),
            (false, _) => (
                Action::Replace,
                "the task stops in its turn, and another one starts elsewhere if a node has room",
            ),
        };
    }
    if !should_restart(task, tasks_beside(view, task)) {
        let has_attempts =
            task.spec.restart.is_some_and(|restart| restart.condition() != RestartCondition::None);
        let reason = if has_attempts {
            "the restart attempts are used up"
        } else {
            "the restart condition is none"
        };
        return (Action::Stop, reason);
    }
    if decision == RestartDecision::Finish {
        return (Action::Stop, "another task of the slot takes its place");
    }
    (Action::Replace, "the task stops at once, and another one starts elsewhere if a node has room")
}
