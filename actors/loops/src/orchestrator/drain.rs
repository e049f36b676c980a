//! Predicts what a drain does to a task, from the decisions of the restart supervisor and the updater.

use actors_placement::{bindings::VolumeUser, spec::is_dirty};
use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    objects::{Service, Task},
    swarm::drained_task::Action,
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
    if decision == RestartDecision::Ignore(IgnoreReason::Gone) {
        return (Action::Stop, "the service no longer needs the task");
    }

    let is_left_to_updater = decision == RestartDecision::Ignore(IgnoreReason::Leaving);
    if VolumeUser::of(view, task).is_some_and(|user| user.is_required) {
        // No successor can start elsewhere, so a task that waits for one keeps running.
        let awaits_successor = is_left_to_updater && starts_first(service);
        let action = if awaits_successor { Action::Keep } else { Action::Stop };
        return (action, "the next task requires the volumes on this node");
    }

    if is_left_to_updater {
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
        let has_attempts = !task.spec.is_never_restarted();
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

#[cfg(test)]
mod tests {
    use protocol::wire::restart_policy::RestartCondition;
    use std::sync::Arc;

    use protocol::wire::{UpdateConfig, UpdateStatus, update_status::UpdateState};

    use super::*;
    use crate::orchestrator::testing::{
        GLOBAL, at, change_node, commit, served, service, service_in, spec, starting_first,
    };

    /// The prediction for the only task of a service, on the drained node.
    fn predicted(service: &Service, task: &str, is_paced: bool, now: i64) -> String {
        let view = commit(&served(service, task), 1, |tx| {
            change_node(tx, "drained", |node| {
                let spec = Arc::make_mut(&mut node.spec);
                (spec.paced_drain, spec.drain_deadline) = (is_paced, Some(at(100)));
            });
        });
        let (action, reason) = predict(&view, service, view.tasks().next().unwrap(), &at(now));
        format!("{}: {reason}", action.as_str_name())
    }

    #[test]
    fn prediction_follows_the_service_and_the_drain() {
        let any = spec(RestartCondition::Any, 0);
        let first = starting_first(service(1, &any));
        let mut paused = first.clone();
        paused.update_status =
            Some(UpdateStatus { state: UpdateState::Paused.into(), ..Default::default() });
        let mut in_turns = service(1, &any);
        Arc::make_mut(&mut in_turns.spec).update =
            Some(UpdateConfig { parallelism: 1, ..Default::default() });
        let (running, outdated) = ("1:running@drained", "1!:running@drained");
        for (service, task, is_paced, now, expected) in [
            (&first, running, true, 2, "MOVE"),
            (&first, running, true, 100, "REPLACE: the task stops at once"),
            (&first, "1:starting@drained", true, 2, "REPLACE: the task stops at once"),
            (&paused, outdated, true, 2, "KEEP"),
            (&paused, running, true, 2, "MOVE"),
            (&in_turns, running, true, 2, "REPLACE: the task stops in its turn"),
            (&in_turns, running, false, 2, "REPLACE: the task stops at once"),
            (
                &service(1, &spec(RestartCondition::None, 0)),
                running,
                true,
                2,
                "STOP: the restart condition",
            ),
            (
                &service_in(GLOBAL, &any),
                "0:running@drained",
                true,
                2,
                "STOP: the service runs only",
            ),
        ] {
            let found = predicted(service, task, is_paced, now);
            assert!(found.starts_with(expected), "{task} at {now}: {found}, not {expected}");
        }
    }
}
