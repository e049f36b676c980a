//! Explains why the update of a service waits or is paused.

use actors_loops::orchestrator::{
    task::{is_job, is_stopping, is_wanted},
    updater::{UpdatePolicy, outdated},
};
use actors_state::store::View;
use protocol::{
    objects::{Service, Task, TaskState},
    wire::{update_config::UpdateOrder, update_status::UpdateState},
};

use super::reason;

/// Returns what an update does and waits for, one clause each; nothing without an update.
pub(super) fn clauses(view: &View, service: &Service) -> Vec<String> {
    let Some(status) = service.update_status.as_ref().filter(|_| !is_job(service)) else {
        return Vec::new();
    };
    let remedy = "resume it, or update the service again";
    match status.state() {
        // While canaries run, the message of the status says what the update waits for.
        UpdateState::Updating if service.is_on_trial() => Vec::new(),
        UpdateState::Updating | UpdateState::RollbackStarted => {
            let mut clauses = status.reason().further_clauses();
            clauses.extend(waits(view, service));
            clauses
        }
        UpdateState::Paused | UpdateState::RollbackPaused => {
            let mut clauses = vec![format!("{}: {remedy}", status.message)];
            // After a start-first update, the old task of its slot still runs, so no other part of the explanation
            // shows the failure.
            if let Some(task) = view.task(&status.reason().failed_task_id.as_str().into()) {
                clauses.push(format!("the cause is {}", described(view, task)));
            }
            clauses
        }
        UpdateState::Unknown | UpdateState::Completed | UpdateState::RollbackCompleted => {
            Vec::new()
        }
    }
}

/// How many outdated tasks are left, and what the next step waits for.
fn waits(view: &View, service: &Service) -> Vec<String> {
    let outdated = outdated(view, &service.id).count();
    let tasks = view.tasks_of_service(&service.id);
    let starting: Vec<_> = tasks.filter(|task| is_starting(service, task)).collect();
    let waits = match (&starting[..], outdated) {
        ([], 0) => "all tasks are replaced; it waits to see whether they fail".to_owned(),
        ([], _) => between_steps(view, service),
        ([task], _) => format!("waits until {} runs", described(view, task)),
        ([first, others @ ..], _) => {
            let (first, others) = (described(view, first), others.len());
            format!("waits until {first} and {others} more run")
        }
    };
    let left = (outdated > 0).then(|| format!("outdated tasks left: {outdated}"));
    left.into_iter().chain([waits]).collect()
}

/// What an update waits for while no new task starts.
fn between_steps(view: &View, service: &Service) -> String {
    let policy = UpdatePolicy::in_effect(view, service);
    let stopping = view.tasks_of_service(&service.id).find(|task| is_stopping(view, task));
    match stopping.filter(|_| policy.order == UpdateOrder::StartFirst) {
        Some(task) => format!("waits until task {} has stopped", task.id),
        None if policy.delay.is_zero() => "replaces the next task".to_owned(),
        None => "waits for the update delay".to_owned(),
    }
}

/// Whether the current update has created a task that has not run yet.
fn is_starting(service: &Service, task: &Task) -> bool {
    task.update_iteration != 0
        && task.update_iteration == service.update_iteration
        && is_wanted(task)
        && task.running_since == 0
        && task.status.state < TaskState::RUNNING
}

fn described(view: &View, task: &Task) -> String {
    format!("task {} ({}, {})", task.id, task.status.state, reason(view, task))
}
