//! Explains restarts: how the tasks of a slot or node ended, how many restarts they used, and
//! whether another one follows.

use std::{collections::BTreeMap, sync::Arc};

use actors_loops::orchestrator::{
    attempts,
    instance::{Instance, tasks_beside},
    task::{creation_order, is_current, is_stopping, is_wanted},
};
use actors_placement::{
    pull::{has_image, predecessor},
    singleton::waiting_for,
};
use actors_state::store::View;
use protocol::{
    objects::{Service, Task, TaskState},
    restart_policy::Ending,
    swarm::{TaskEnd, TaskExplanation, task_explanation::Restart},
    wire::node_status::State,
};

use super::nodes::is_excluded;

/// Returns the last task of every slot or node that the service still needs, but in which no task
/// should run any more.
pub(in crate::control) fn given_up<'v>(view: &'v View, service: &Service) -> Vec<&'v Arc<Task>> {
    let mut instances: BTreeMap<Instance, Option<&Arc<Task>>> = BTreeMap::new();
    for task in view.tasks_of_service(&service.id).filter(|task| is_current(service, task)) {
        let last = instances.entry(Instance::of(service, task)).or_insert(Some(task));
        if is_wanted(task) {
            *last = None;
        } else if last.is_some_and(|last| is_older(last, task)) {
            *last = Some(task);
        }
    }
    let ended = instances.into_values().flatten();
    ended
        .filter(|task| task.desired_state < TaskState::REMOVE && !is_excluded(view, service, task))
        .collect()
}

/// Returns the reason of a replacement that waits for the previous task to stop, unless it has an error of
/// its own.
pub(super) fn awaited(view: &View, task: &Task) -> Option<String> {
    if task.desired_state >= TaskState::RUNNING || !task.status.err.is_empty() {
        return None;
    }
    if let Some(old) = predecessor(view, task).filter(|_| task.status.state > TaskState::PENDING) {
        let until = if has_image(task) { "the update goes on" } else { "the image is pulled" };
        return Some(format!("{}; task {} runs until {until}", task.status.message, old.id));
    }

    let stopping = tasks_beside(view, task).into_iter().find(|other| is_stopping(view, other))?;
    let node = view.node(&stopping.node_id)?;
    if node.status.state() == State::Down {
        return Some(waiting_for(view, stopping));
    }

    let node = view.node_name(node.id.as_str());
    let waiting = format!("waiting for task {} to stop on {node}", stopping.id);
    let error = &stopping.status.err;
    Some(if error.is_empty() { waiting } else { format!("{waiting}: {error}") })
}

/// Returns the reason of a task whose container crashes again and again. A file in it, such as a PID file, may be why.
pub(super) fn crash_loop(task: &Task) -> Option<String> {
    let keeps_crashing = task.is_restarting() && task.restarts()?.quick_crashes > 1;
    keeps_crashing.then(|| {
        format!("{}; `swarmctl up --force-recreate` gives it a new container", task.status.err)
    })
}

/// Adds the restarts of the slot to the explanation of a task.
pub(super) fn add(view: &View, task: &Arc<Task>, explanation: &mut TaskExplanation) {
    let policy = task.spec.restart.as_ref();
    explanation.restarts = restarts(view, task);
    explanation.restarts_max = policy.map_or(0, |policy| policy.max_attempts);
    explanation.restart = restart(view, task).into();
    explanation.last_end = last_ended(view, task).map(|task| end(task));
    explanation.last_stop = last_stop(task).unwrap_or_default();
}

/// Says why the node has stopped the container of a task, if that is how its last run has ended.
fn last_stop(task: &Task) -> Option<String> {
    if task.status.state > TaskState::RUNNING {
        return task.status.container.as_ref()?.stop_reason().describe_past_stop();
    }

    let exit = task.restarts()?.last_exit.as_ref()?;
    let stop = exit.stop_reason().describe_past_stop()?;
    Some(format!("{stop}: {}", exit.error))
}

/// Returns the number of restarts in the slot or on the node of a task, under the same version of
/// the spec.
fn restarts(view: &View, task: &Task) -> u64 {
    let counts = attempts::restarts(task, tasks_beside(view, task));
    counts.iter().fold(0, |sum, (_, count)| sum.saturating_add(*count))
}

fn restart(view: &View, task: &Task) -> Restart {
    let is_last = || !tasks_beside(view, task).into_iter().any(|other| is_older(task, other));
    // A node that a global service skips gets another task when it is available again.
    let service = view.service(&task.service_id);
    let is_skipped = || service.is_some_and(|service| is_excluded(view, service, task));
    let policy = task.spec.restart.as_ref();
    // A task with the desired state REMOVE has no replacement because its slot is no longer needed.
    let is_stopped = task.desired_state == TaskState::SHUTDOWN;
    let Some(policy) = policy.filter(|_| is_stopped && is_last() && !is_skipped()) else {
        return Restart::Allowed;
    };

    let ending = Ending::of(task.status.state == TaskState::COMPLETE);
    if !policy.restarts_after(ending) || task.has_failed_only_try() {
        Restart::Excluded
    } else if policy.max_attempts > 0 {
        Restart::GaveUp
    } else {
        Restart::Allowed
    }
}

/// Returns the task itself if it has ended, otherwise the last task of its slot or node that had
/// the same spec and ended by itself.
fn last_ended<'v>(view: &'v View, task: &'v Arc<Task>) -> Option<&'v Arc<Task>> {
    if task.status.state > TaskState::RUNNING {
        return Some(task);
    }
    let ended = tasks_beside(view, task).into_iter().filter(|other| {
        let state = other.status.state;
        state > TaskState::RUNNING && state != TaskState::SHUTDOWN && other.spec == task.spec
    });
    ended.reduce(|last, other| if is_older(last, other) { other } else { last })
}

fn end(task: &Task) -> TaskEnd {
    let status = &task.status;
    let exit_code = status.container.as_ref().map(|container| container.exit_code);
    TaskEnd {
        task_id: task.id.as_str().to_owned(),
        state: status.state.number(),
        node_id: task.node_id.as_str().to_owned(),
        error: status.err.to_string(),
        // A failed task with exit code 0 did not end by itself.
        exit_code: exit_code.filter(|code| *code != 0 || status.state == TaskState::COMPLETE),
        ended_at: status.timestamp,
    }
}

fn is_older(one: &Task, other: &Task) -> bool {
    creation_order(one) < creation_order(other)
}
