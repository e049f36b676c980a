//! A task starts once the previous task of its instance has stopped, or is on a node that is DOWN.

use actors::store::View;
use protocol::{
    objects::{Task, TaskState},
    wire::node_status::State,
};

use crate::{
    counts::Counts,
    replay::Transition,
    services::{is_started, only_pulls, others},
};

/// Checks the tasks that a transaction has started.
pub fn check(Transition { before, after, changes }: &Transition, counts: &Counts) {
    for (id, change) in &changes.tasks {
        let was_started = change.before.as_ref().is_some_and(|task| is_started(task));
        let Some(task) = change.after.as_ref().filter(|task| is_started(task) && !was_started)
        else {
            continue;
        };
        let has_waited = change.before.is_some();
        // With START_FIRST, one transaction can start a task and stop the old one. A new task
        // that starts at once must not take part in that.
        let store = if has_waited { before } else { after };
        let stopping = others(store, task).into_iter().find(|other| is_stopping(store, other));
        if let Some(stopping) = stopping {
            panic!("restarts: {id} starts while {} still stops", stopping.id);
        }
        let has_pulled = change.before.as_ref().is_some_and(|task| only_pulls(task));
        let kept = others(after, task).into_iter().find(|other| has_pulled && is_started(other));
        if let Some(kept) = kept {
            panic!("restarts: {id} starts although {} should still run", kept.id);
        }
        if has_waited {
            counts.count("check: replacements wait");
            counts.count("seen: replacement started");
        }
    }
}

/// Whether the node of a task still has to stop it. A slot that was removed by scaling down can be
/// used again at once.
fn is_stopping(view: &View, task: &Task) -> bool {
    let node = view.node(&task.node_id);
    task.desired_state == TaskState::SHUTDOWN
        && (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&task.status.state)
        && node.is_some_and(|node| node.status.state() != State::Down)
}

#[cfg(test)]
mod tests {
    use protocol::objects::Object;

    use super::*;
    use crate::replay::testing::{node, task, view, write};

    const RUNNING: TaskState = TaskState::RUNNING;

    /// Starts a task that has waited beside one with these desired and observed states.
    fn start_beside(desired: TaskState, state: TaskState) {
        let counts = Counts::default();
        let old = task("a", 1, desired, state);
        let store = view([Object::from(node()), old.into()]);
        let waits = write(&store, [task("b", 1, TaskState::READY, TaskState::READY)]);
        check(&waits, &counts);
        let starts = write(&waits.after, [task("b", 1, RUNNING, TaskState::READY)]);
        check(&starts, &counts);
    }

    #[test]
    fn replacement_starts_when_nothing_stops_any_more() {
        start_beside(TaskState::SHUTDOWN, TaskState::SHUTDOWN);
        start_beside(TaskState::REMOVE, RUNNING);
        start_beside(TaskState::SHUTDOWN, TaskState::PENDING);
        start_beside(RUNNING, RUNNING);
    }

    #[test]
    #[should_panic(expected = "restarts: b starts while a still stops")]
    fn a_replacement_that_does_not_wait_is_found() {
        start_beside(TaskState::SHUTDOWN, RUNNING);
    }

    #[test]
    #[should_panic(expected = "restarts: b starts while a still stops")]
    fn task_that_is_created_without_waiting_is_found() {
        let old = task("a", 1, TaskState::SHUTDOWN, RUNNING);
        let store = view([Object::from(node()), old.into()]);
        let created = write(&store, [task("b", 1, RUNNING, TaskState::NEW)]);
        check(&created, &Counts::default());
    }
}
