//! The text output of explanations and plans.

use std::fmt::Write;

use prost_types::Duration;
use protocol::{
    swarm::{
        ExplainResponse, Lack, PlanResponse, PlannedTask, TaskEnd, TaskExplanation,
        planned_task::Action, task_explanation::Restart,
    },
    wire::{Service, UpdateConfig, list_service_statuses_response::ServiceStatus},
};

use super::diff::FieldDiff;
use crate::{
    resolve::NodeNames,
    text::{
        self, human,
        table::{Layout, Table},
    },
};

/// How many failures the page of a service shows.
const FAILURES_MAX: usize = 5;

/// The running tasks of a service, the status of its update, and what that waits for.
pub(super) fn service(service: &Service, status: &ServiceStatus, waits: &[String]) -> String {
    let mut page = format!("ID\t: {}\n", service.id);
    let _ = writeln!(page, "Name\t: {}", crate::object::service::name(service));
    let _ = writeln!(page, "Running\t: {} of {}", status.running_tasks, status.desired_tasks);
    if let Some(update) = &service.update_status {
        let _ = writeln!(page, "Update\t: {}, {}", update.state().as_str_name(), update.message);
    }
    for wait in waits {
        let _ = writeln!(page, "  Reason\t: {}", human::one_line(wait));
    }
    Layout::PAGE.align(&page)
}

/// The nodes that a global service skips, with what each lacks.
pub(super) fn excluded_nodes(answer: &ExplainResponse, nodes: &NodeNames) -> String {
    if answer.excluded_nodes.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["Node without a task", "Reason", "Remedy"]);
    for node in &answer.excluded_nodes {
        for Lack { text, remedy, .. } in &node.lacks {
            table.row(&[nodes.name(&node.node_id), text, remedy]);
        }
    }
    let mut page = format!("\n{}", table.align(Layout::LIST));
    if answer.excluded_nodes_left_out > 0 {
        let _ = writeln!(page, "... and {} more nodes", answer.excluded_nodes_left_out);
    }
    page
}

/// Whether a task is known by its node: tasks of global services have no slot.
fn has_no_slot(task: &TaskExplanation) -> bool {
    task.slot == 0 && !task.node_id.is_empty()
}

/// The state of one task, its last failure, and the filters that exclude nodes.
pub(super) fn task(task: &TaskExplanation, node: &str, nearest: &str) -> String {
    let mut page = format!("Task\t: {}\n", task.task_id);
    if !has_no_slot(task) {
        let _ = writeln!(page, "Slot\t: {}", task.slot);
    }
    let (state, desired) = (task.state().as_str_name(), task.desired_state().as_str_name());
    let _ = writeln!(page, "State\t: {state}, desired {desired}");
    if !node.is_empty() {
        let _ = writeln!(page, "Node\t: {node}");
    }
    if !task.reason.is_empty() {
        let _ = writeln!(page, "Reason\t: {}", human::one_line(&task.reason));
    }
    if let Some(since) = &task.since {
        let _ = writeln!(page, "Since\t: {}", human::relative(since, &text::now()));
    }
    if let Some(end) = &task.last_end {
        page.push_str(&end_lines(task, end));
    }
    if let Some(restarts) = restarts(task) {
        let _ = writeln!(page, "Restarts\t: {restarts}");
    }
    if task.suitable_nodes > 0 {
        let _ = writeln!(page, "Nodes that could run it\t: {}", task.suitable_nodes);
    }
    if !task.failed.is_empty() {
        page.push_str("Nodes that fail:\t\n");
    }
    for failed in &task.failed {
        let _ = writeln!(page, "  {}\t: {}", failed.filter, failed.nodes);
    }
    if let Some(miss) = &task.nearest {
        let _ = writeln!(page, "Nearest\t: {nearest}");
        for Lack { filter, text, remedy } in &miss.lacks {
            let _ = writeln!(page, "  {filter}\t: {text}; {remedy}");
        }
    }
    Layout::PAGE.align(&page)
}

/// How the task or its predecessor ended.
fn end_lines(task: &TaskExplanation, end: &TaskEnd) -> String {
    let mut lines = String::new();
    let is_other = end.task_id != task.task_id;
    if is_other {
        let _ = writeln!(lines, "Previous task\t: {}, {}", end.task_id, end.state().as_str_name());
    }
    let indent = if is_other { "  " } else { "" };
    if is_other && !end.error.is_empty() {
        let _ = writeln!(lines, "{indent}Error\t: {}", human::one_line(&end.error));
    }
    if let Some(code) = end.exit_code {
        let _ = writeln!(lines, "{indent}Exit code\t: {code}");
    }
    lines
}

/// Returns the number of restarts of a slot, and whether it is restarted again; none without restarts as long
/// as they are allowed.
fn restarts(task: &TaskExplanation) -> Option<String> {
    let count = match (task.restarts, task.restarts_max) {
        (0, 0) => "none".to_owned(),
        // Without a maximum, the manager does not keep all restarts.
        (known, 0) => format!("at least {known}"),
        (used, max) => format!("{used} of {max}"),
    };
    match task.restart() {
        Restart::Allowed if task.restarts == 0 => None,
        Restart::Allowed => Some(count),
        Restart::GaveUp => Some(format!("{count}, gave up")),
        Restart::Excluded => Some(format!("{count}, excluded by the restart condition")),
    }
}

/// The failures as lines for the page of a service.
pub(super) fn failures(tasks: &[TaskExplanation], nodes: &NodeNames) -> String {
    let failed = tasks.iter().filter_map(|task| {
        let end = task.last_end.as_ref()?;
        let error = if end.error.is_empty() { end.state().as_str_name() } else { &end.error };
        let error = human::one_line(error);
        let restarts = restarts(task).map(|restarts| format!("; restarts: {restarts}"));
        let place = match has_no_slot(task) {
            true => nodes.name(&task.node_id).to_owned(),
            false => format!("Slot {}", task.slot),
        };
        Some(format!("  {place}\t: {error}{}\n", restarts.unwrap_or_default()))
    });
    let failed: Vec<_> = failed.collect();
    let mut lines = String::new();
    if !failed.is_empty() {
        lines.push_str("Failures\t\n");
    }
    lines.extend(failed.iter().take(FAILURES_MAX).map(String::as_str));
    if failed.len() > FAILURES_MAX {
        lines.push_str("  More\t: see `swarmctl service explain`\n");
    }
    lines
}

/// How an update replaces tasks, and where it stands still.
fn update_lines(settings: &UpdateConfig, plan: &PlanResponse, nodes: &NodeNames) -> String {
    let count = match settings.parallelism {
        0 => "all tasks at once".to_owned(),
        1 => "1 task at a time".to_owned(),
        count => format!("{count} tasks at a time"),
    };
    let order = settings.order().as_str_name().to_lowercase().replace('_', "-");
    let mut lines = format!("Update: {count}, {order}");
    // If all tasks are replaced at once, the delay has no effect.
    let delay = settings.delay.filter(|_| settings.parallelism > 0);
    if let Some(delay) = delay.filter(|delay| *delay != Duration::default()) {
        let _ = write!(lines, ", delay {}", human::duration(&delay));
    }
    lines.push('\n');
    if let Some(task) = obstacle(settings, plan) {
        let place = match &*task.instance_node_id {
            "" => format!("slot {}", task.slot),
            id => nodes.name(id).to_owned(),
        };
        let _ = writeln!(lines, "Held up at {place}: {}", human::one_line(&task.reason));
    }
    lines
}

/// The task at which an update stands still: by then, as many new tasks have no node as it replaces
/// at a time.
fn obstacle<'p>(settings: &UpdateConfig, plan: &'p PlanResponse) -> Option<&'p PlannedTask> {
    let parallelism = usize::try_from(settings.parallelism).unwrap_or(usize::MAX);
    let replaced = plan.tasks.iter().filter(|task| task.action() == Action::Replace);
    replaced.filter(|task| task.node_id.is_empty()).nth(parallelism.checked_sub(1)?)
}

/// The planned changes, the `settings` if tasks are replaced, and the slot and the node of each
/// planned task. Tasks of global services have no slot.
pub(super) fn plan(
    changes: &[FieldDiff],
    plan: &PlanResponse,
    settings: Option<&UpdateConfig>,
    nodes: &NodeNames,
) -> String {
    let mut page = "Changes:\n".to_owned();
    for change in changes {
        let _ = writeln!(page, "  {change}");
    }
    let _ = writeln!(page, "Tasks that stay: {}", plan.kept);
    if let Some(settings) = settings {
        page.push_str(&update_lines(settings, plan, nodes));
    }
    if plan.tasks.is_empty() {
        return page;
    }
    page.push('\n');
    let is_global = plan.tasks.iter().any(|task| !task.instance_node_id.is_empty());
    let mut table = match is_global {
        true => Table::new(&["Node", "Action", "Reason"]),
        false => Table::new(&["Slot", "Action", "Node", "Reason"]),
    };
    for task in &plan.tasks {
        let action = task.action().as_str_name();
        if is_global {
            table.row(&[nodes.name(&task.instance_node_id), action, &task.reason]);
        } else {
            let slot = task.slot.to_string();
            table.row(&[&slot, action, nodes.name(&task.node_id), &task.reason]);
        }
    }
    page.push_str(&table.align(Layout::LIST));
    if plan.left_out > 0 {
        let _ = writeln!(page, "... and {} more tasks", plan.left_out);
    }
    page
}
