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
use swarm_client::{diff::FieldDiff, resolve::NodeNames};

use crate::{
    output::workload,
    pipeline,
    text::{
        self, Page, human,
        table::{Layout, Table},
    },
};

/// How many failures the page of a service shows.
const FAILURES_MAX: usize = 5;

/// The running tasks of a service, the status of its update, and what that waits for.
pub(super) fn service(service: &Service, status: &ServiceStatus, waits: &[String]) -> Page {
    let mut page = Page::default();
    page.field("ID", &service.id);
    page.field("Name", swarm_client::object::service::name(service));
    page.field("Running", format!("{} of {}", status.running_tasks, status.desired_tasks));
    if let Some(update) = &service.update_status {
        page.field("Update", format!("{}, {}", update.state().as_str_name(), update.message));
    }
    for wait in waits {
        page.field("  Reason", wait);
    }
    page.append(&workload::runs(service));
    page.append(&workload::decisions(service));
    Layout::PAGE.align(&page)
}

/// The nodes that a global service skips, with what each lacks.
pub(super) fn excluded_nodes(answer: &ExplainResponse, nodes: &NodeNames) -> Page {
    if answer.excluded_nodes.is_empty() {
        return Page::default();
    }
    let mut table = Table::new(&["Node without a task", "Reason", "Remedy"]);
    for node in &answer.excluded_nodes {
        for Lack { text, remedy, .. } in &node.lacks {
            table.row(&[nodes.name(&node.node_id), text, remedy]);
        }
    }
    let mut page = Page::default();
    page.paragraph(&table.align(Layout::LIST));
    if answer.excluded_nodes_left_out > 0 {
        page.line(format!("... and {} more nodes", answer.excluded_nodes_left_out));
    }
    page
}

/// Whether a task is known by its node: tasks of global services have no slot.
fn has_no_slot(task: &TaskExplanation) -> bool {
    task.slot == 0 && !task.is_slot_zero && !task.node_id.is_empty()
}

/// The state of one task, its last failure, and the filters that exclude nodes.
pub(super) fn task(task: &TaskExplanation, node: &str, nearest: &str) -> Page {
    let mut page = Page::default();
    page.field("Task", &task.task_id);
    if !has_no_slot(task) {
        page.field("Slot", task.slot);
    }
    let (state, desired) = (task.state().as_str_name(), task.desired_state().as_str_name());
    page.field("State", format!("{state}, desired {desired}"));
    page.optional_field("Node", node);
    page.optional_field("Reason", &task.reason);
    if let Some(since) = &task.since {
        page.field("Since", human::relative(since, &text::now()));
    }
    if let Some(end) = &task.last_end {
        page.append(&end_lines(task, end));
    }
    page.optional_field("Last run", &task.last_stop);
    if let Some(restarts) = restarts(task) {
        page.field("Restarts", restarts);
    }
    if task.suitable_nodes > 0 {
        page.field("Nodes that could run it", task.suitable_nodes);
    }
    if !task.failed.is_empty() {
        page.heading("Nodes that fail:");
    }
    for failed in &task.failed {
        page.field(format!("  {}", failed.filter), failed.nodes);
    }
    if let Some(miss) = &task.nearest {
        page.field("Nearest", nearest);
        for Lack { filter, text, remedy } in &miss.lacks {
            page.field(format!("  {filter}"), format!("{text}; {remedy}"));
        }
    }
    Layout::PAGE.align(&page)
}

/// How the task or its predecessor ended.
fn end_lines(task: &TaskExplanation, end: &TaskEnd) -> Page {
    let mut lines = Page::default();
    let is_other = end.task_id != task.task_id;
    if is_other {
        lines.field("Previous task", format!("{}, {}", end.task_id, end.state().as_str_name()));
    }
    let indent = if is_other { "  " } else { "" };
    if is_other && !end.error.is_empty() {
        lines.field(format!("{indent}Error"), &end.error);
    }
    if let Some(code) = end.exit_code {
        lines.field(format!("{indent}Exit code"), code);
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
pub(super) fn failures(tasks: &[TaskExplanation], nodes: &NodeNames) -> Page {
    let failed = tasks.iter().filter_map(|task| {
        // A running task is explained only because of its node.
        let end = task
            .last_end
            .as_ref()
            .filter(|_| task.state() != protocol::wire::TaskState::Running)?;
        let error = if end.error.is_empty() { end.state().as_str_name() } else { &end.error };
        let restarts = restarts(task).map(|restarts| format!("; restarts: {restarts}"));
        let place = match has_no_slot(task) {
            true => nodes.name(&task.node_id).to_owned(),
            false => format!("Slot {}", task.slot),
        };
        Some((format!("  {place}"), format!("{error}{}", restarts.unwrap_or_default())))
    });
    let failed: Vec<_> = failed.collect();
    let mut lines = Page::default();
    if !failed.is_empty() {
        lines.heading("Failures");
    }
    failed.iter().take(FAILURES_MAX).for_each(|(place, error)| lines.field(place, error));
    if failed.len() > FAILURES_MAX {
        lines.field("  More", "see `swarmctl service explain`");
    }
    lines
}

/// How an update replaces tasks, and where it stands still.
fn update_lines(settings: &UpdateConfig, plan: &PlanResponse, nodes: &NodeNames) -> Page {
    let count = match settings.parallelism {
        0 => "all tasks at once".to_owned(),
        1 => "1 task at a time".to_owned(),
        count => format!("{count} tasks at a time"),
    };
    let order = settings.order().as_str_name().to_lowercase().replace('_', "-");
    let mut line = format!("Update: {count}, {order}");
    // If all tasks are replaced at once, the delay has no effect.
    let delay = settings.delay.filter(|_| settings.parallelism > 0);
    if let Some(delay) = delay.filter(|delay| *delay != Duration::default()) {
        let _ = write!(line, ", delay {}", human::duration(&delay));
    }
    let mut lines = Page::of_lines([line]);
    if let Some(task) = obstacle(settings, plan) {
        let place = match &*task.instance_node_id {
            "" => format!("slot {}", task.slot),
            id => nodes.name(id).to_owned(),
        };
        lines.line(format!("Held up at {place}: {}", task.reason));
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
) -> Page {
    let mut page = Page::default();
    page.line("Changes:");
    for change in changes {
        page.line(format!("  {}", pipeline::printable(change)));
    }
    page.line(format!("Tasks that stay: {}", plan.kept));
    plan.notes.iter().for_each(|note| page.line(format!("Note: {note}")));
    if let Some(settings) = settings {
        page.append(&update_lines(settings, plan, nodes));
    }
    if plan.tasks.is_empty() {
        return page;
    }
    page.line("");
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
    page.append(&table.align(Layout::LIST));
    if plan.left_out > 0 {
        page.line(format!("... and {} more tasks", plan.left_out));
    }
    page
}
