//! The cluster map: nodes with their tasks as tiles, grouped by a label, and the tasks that are on no node.

use std::collections::BTreeSet;

use maud::{Html, html};
use protocol::{
    swarm::{ListTaskSummariesRequest, NodeSummary, ServiceSummary, TaskSummary},
    wire::NodeRole,
};
use swarm_client::{Error, human::shortened};

use crate::{
    health::{Health, Severity},
    visit::{Content, Query, Visit},
    widgets::{card, counted, empty, more, node_link, path, reservations, search_form, short},
};

const NODES_MAX: usize = 60;
const TILES_MAX: u32 = 48;

/// With more tasks on a node, its tiles have no names.
const NAMED_TILES_MAX: u64 = 16;

/// How many labels are offered for grouping.
const LABELS_MAX: usize = 100;

/// How much of the name of a task its tile shows.
const TILE_CHARS_MAX: usize = 70;

/// A node, with its value of the label by which the map is grouped.
struct GroupedNode<'n> {
    node: &'n NodeSummary,
    group: Option<&'n str>,
}

/// Tasks of a service that are on no node for the same reason.
struct MissingTasks<'s> {
    service: &'s ServiceSummary,
    count: u64,
    health: Health,
}

/// Renders one page of the nodes that match the search, grouped by a label.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let summary = &visit.cluster.summary;
    let query = &visit.query;
    let label = query.group.as_deref().unwrap_or_default();
    let nodes = matching_nodes(&summary.nodes, query, label);
    let (nodes, pager) = query.paged(&nodes, NODES_MAX);

    let node_ids = nodes.iter().map(|grouped| grouped.node.id.clone()).collect();
    let request = ListTaskSummariesRequest { node_ids, limit: TILES_MAX, ..Default::default() };
    // If the tasks cannot be listed, each node still has its count.
    let tasks = visit.tasks(request).await.unwrap_or_default().tasks;

    let grouping = label_selection(&summary.nodes, label);
    let body = html! {
        header.title {
            h1 { "Cluster map" }
            (search_form(query.search.as_deref(), "Name, state or group", grouping))
        }
        p.muted { "Each tile is a task. The bars show what tasks have reserved." }
        (missing_tasks_card(&summary.services))
        @if nodes.is_empty() { (empty("No node matches.")) }
        @for members in nodes.chunk_by(|left, right| left.group == right.group) {
            @if let Some(value) = members[0].group {
                h2 { (short(label)) " = " (short(value)) }
            } @else if !label.is_empty() {
                h2 { "Without " (short(label)) }
            }
            div.map { @for member in members { (node_card(member.node, &tasks)) } }
        }
        (pager)
    };
    Ok(Content { title: "Cluster map".to_owned(), body })
}

/// Returns the nodes that match the search, ordered by group. Nodes without the label come last,
/// and within a group those with a problem come first.
fn matching_nodes<'n>(all: &'n [NodeSummary], query: &Query, label: &str) -> Vec<GroupedNode<'n>> {
    let mut nodes = Vec::new();
    for node in all {
        let group = node.labels.get(label).map(String::as_str);
        let Health(_, state) = Health::of_node(node);
        if query.matches(&[&node.name, state, group.unwrap_or_default()]) {
            nodes.push(GroupedNode { node, group });
        }
    }

    nodes.sort_by_key(|&GroupedNode { node, group }| {
        (group.is_none(), group, !Health::of_node(node).is_problem())
    });
    nodes
}

/// Renders the menu of the labels by which nodes can be grouped.
fn label_selection(nodes: &[NodeSummary], selected: &str) -> Html {
    let labels = BTreeSet::from_iter(nodes.iter().flat_map(|node| node.labels.keys()));
    html! {
        select name="group" aria-label="Group by label" {
            option value="" { "No groups" }
            @for key in labels.into_iter().take(LABELS_MAX).map(|key| short(key)) {
                option value=(key) selected[key == selected] { "Group by " (key) }
            }
        }
    }
}

/// Shows the tasks that have no tile on a node. Without them, the map of a broken cluster would
/// look healthy.
fn missing_tasks_card(services: &[ServiceSummary]) -> Html {
    let groups = Vec::from_iter(services.iter().flat_map(missing_tasks));
    if groups.is_empty() {
        return html! {};
    }

    let tiles = html! {
        div.tiles {
            @for MissingTasks { service, count, health } in groups.iter().take(TILES_MAX as usize) {
                @let Health(severity, state) = health;
                @let address = path("services", &service.name);
                a.state.(severity.name()) href=(address) title=(service.error) {
                    (service.name) ": " (count) " " (state)
                }
            }
        }
        (more(groups.len(), TILES_MAX as usize))
    };
    card("On no node", tiles)
}

/// Counts the tasks of a service that have failed without a replacement, and those that wait for a
/// node.
fn missing_tasks(service: &ServiceSummary) -> impl Iterator<Item = MissingTasks<'_>> {
    let absent = service.desired.saturating_sub(service.running + service.waiting);
    // Absent tasks count as failed only if the service reports an error. Those of a job may have completed instead.
    let have_failed = !service.error.is_empty() && !service.is_job;

    let failed = MissingTasks {
        service,
        count: if have_failed { absent } else { 0 },
        health: Health(Severity::Bad, "failed"),
    };
    let pending = MissingTasks {
        service,
        count: service.unplaced,
        health: Health(Severity::Warning, "pending"),
    };
    [failed, pending].into_iter().filter(|missing| missing.count > 0)
}

/// Renders a node with its reservations, and a tile for each of its tasks among `tasks`.
fn node_card(node: &NodeSummary, tasks: &[TaskSummary]) -> Html {
    let tasks = Vec::from_iter(tasks.iter().filter(|task| task.node_id == node.id));
    let role = if node.role() == NodeRole::Manager { "manager" } else { "worker" };

    html! {
        section.card id=(node.id) {
            header.title { h3 { (node_link(&node.id, &node.name)) } (Health::of_node(node)) }
            p.muted { (role) ", " (counted(node.tasks, "task")) }
            (reservations(node))
            div.tiles {
                @for task in &tasks { (tile(node, task)) }
                @if node.tasks > TILES_MAX.into() {
                    a href=(path("nodes", &node.id)) { "+" (node.tasks - tasks.len() as u64) }
                }
            }
        }
    }
}

/// Renders a task in the colour of its state. A crowded node has no room for all names, so only the tasks that need
/// attention keep theirs: those that replace a failed task.
fn tile(node: &NodeSummary, task: &TaskSummary) -> Html {
    let Health(severity, state) = Health::of_task(task);
    let address = path("tasks", &task.id);
    let shows_name = node.tasks <= NAMED_TILES_MAX || task.follows_failure;

    let name = shortened(&task.name, TILE_CHARS_MAX);
    // The name of a global task ends with that of its node, which the card already shows.
    let without_node = name.strip_suffix(&node.name).and_then(|rest| rest.strip_suffix('.'));

    html! {
        a.state.(severity.name()) href=(address) title={ (name) ": " (state.to_lowercase()) } {
            @if shows_name { (without_node.unwrap_or(&name)) }
        }
    }
}
