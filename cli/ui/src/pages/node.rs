//! The page of a node: its conditions, reservations, usage and tasks, and the buttons that drain or activate it.

use maud::{Html, html};
use protocol::{
    operator::OperatorRole,
    swarm::{ListTaskSummariesRequest, NodeSummary},
};
use swarm_client::Error;

use super::usage_and_tasks;
use crate::{
    health::Health,
    visit::{Content, Visit},
    widgets::{ROWS_MAX, UsageLimits, card, more, path, reservations, short},
};

/// Renders the page of a node. The usage charts cover the tasks of all services (the empty service ID), and are
/// scaled to the node's processors and memory.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let node = visit.node()?;
    let request = ListTaskSummariesRequest { node_ids: vec![node.id.clone()], ..visit.task_page() };
    let (tasks, usage) = tokio::join!(visit.tasks(request), visit.feeds.usage("", &node.id));
    let limits = UsageLimits::new(node.nano_cpus, node.memory_bytes);

    let body = html! {
        header.title {
            h1 { (node.name) " " (Health::of_node(node)) }
            @if visit.has_role(OperatorRole::Admin) { (actions(node)) }
        }
        div.columns {
            (card("Conditions", conditions(node)))
            (card("Reserved resources", reservations(node)))
        }
        (usage_and_tasks(&visit, &usage, limits, &tasks))
    };
    Ok(Content { title: node.name.clone(), body })
}

/// Renders the buttons that would change the availability of a node.
fn actions(node: &NodeSummary) -> Html {
    let page = path("nodes", &node.id);
    html! {
        div.controls {
            @if node.availability != "active" {
                a.button href={ (page) "/activate" } { "Activate" }
            }
            @if node.availability != "drain" { a.button href={ (page) "/drain" } { "Drain" } }
        }
    }
}

fn conditions(node: &NodeSummary) -> Html {
    let status = node.status.clone().unwrap_or_default();
    html! {
        dl {
            dt { "Agent" } dd { (status.state().as_str_name().to_lowercase()) " " span.muted { (short(&status.message)) } }
            dt { "Availability" } dd { (node.availability) }
            dt { "Disk" } dd { @if node.disk_error.is_empty() { "no error reported" } (node.disk_error) }
            @for condition in node.conditions() {
                dt { "Condition" } dd { (condition.to_string()) "; " (condition.kind.remedy()) }
            }
            dt { "Role" } dd { (node.role().as_str_name().to_lowercase()) }
            dt { "Address" } dd { (status.addr) }
            dt { "ID" } dd { code { (node.id) } }
            dt { "Labels" }
            dd {
                @if node.labels.is_empty() { "none" }
                @for (key, value) in node.labels.iter().take(ROWS_MAX) { span.tag { (short(key)) "=" (short(value)) } " " }
                (more(node.labels.len(), ROWS_MAX))
            }
        }
    }
}
