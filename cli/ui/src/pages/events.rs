//! The timeline of events, which can be searched and filtered by type. Repeated events share a row.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map::Entry},
};

use maud::{Html, html};
use protocol::workload::DecisionEvent;
use swarm_client::{Error, events::ClusterEvent};

use crate::{
    feeds::{ClusterState, Timeline},
    health::Severity,
    visit::{Content, Query, Visit},
    widgets::{ROWS_MAX, clock, empty, node_link, path, search_form, table},
};

const KINDS: [&str; 5] = ["service", "update", "task", "node", "leader"];

/// An event as the table shows it.
struct EventRow<'e> {
    event: &'e ClusterEvent,
    node_name: &'e str,
    /// For how many equal events the row stands.
    count: usize,
}

/// Renders the events that match the form, newest first.
pub(crate) async fn render(Visit { feeds, cluster, query, .. }: Visit) -> Result<Content, Error> {
    let timeline = feeds.timeline.borrow();
    let events = merge_repetitions(matching_events(&timeline, &cluster, &query));
    let (events, pager) = query.paged(&events, ROWS_MAX);
    let rows = html! { @for event in events { (row(event)) } };

    let kind = query.kind.as_deref().unwrap_or_default();
    let kinds = html! {
        select name="kind" aria-label="Type" {
            option value="" { "All types" }
            @for one in KINDS { option selected[one == kind] { (one) } }
        }
    };
    let form = search_form(query.search.as_deref(), "Name, node or text", kinds);

    let body = html! {
        header.title { h1 { "Events" } (form) }
        section.card {
            @if events.is_empty() {
                (empty("No events match. New ones appear here as they happen."))
            } @else {
                (table(&["Time (UTC)", "Object", "Event", "Node", "Detail"], rows))
            }
            (pager)
        }
    };
    Ok(Content { title: "Events".to_owned(), body })
}

/// Returns the events of the selected type that match the search, newest first. An event shows the present name of
/// its node, or the recorded name if the node has left the cluster.
fn matching_events<'e>(
    timeline: &'e Timeline,
    cluster: &'e ClusterState,
    query: &Query,
) -> Vec<EventRow<'e>> {
    // The form sends an empty value for all types.
    let selected_kind = query.kind.as_deref().filter(|kind| !kind.is_empty());
    let node_names = cluster.node_names();

    let mut rows = Vec::new();
    for event in timeline.others.iter().chain(&timeline.of_tasks) {
        if selected_kind.is_some_and(|kind| kind != event.kind) {
            continue;
        }

        let node_name = node_names.get(event.node_id.as_str()).copied().unwrap_or(&event.node);
        if query.matches(&[&event.name, &event.event, &event.detail, node_name]) {
            rows.push(EventRow { event, node_name, count: 1 });
        }
    }

    rows.sort_by_key(|row| Reverse(row.event.version));
    rows
}

/// Merges events that differ only in their time and object ID into the first such row, and counts them there, so
/// that a task that keeps failing does not fill the page.
fn merge_repetitions(rows: Vec<EventRow<'_>>) -> Vec<EventRow<'_>> {
    let mut merged = Vec::new();
    let mut positions = BTreeMap::new();

    for row in rows {
        let ClusterEvent { kind, name, event, node_id, detail, .. } = row.event;
        match positions.entry((kind, name, event, node_id, detail)) {
            Entry::Vacant(position) => {
                position.insert(merged.len());
                merged.push(row);
            }
            Entry::Occupied(position) => merged[*position.get()].count += row.count,
        }
    }
    merged
}

/// Returns how good or bad an event is, which selects its colour.
fn severity(event: &ClusterEvent) -> Severity {
    if let Some(decision) = DecisionEvent::from_name(&event.event) {
        return decision_severity(decision);
    }

    match &*event.event {
        "failed" | "rejected" | "orphaned" | "down" | "condition" => Severity::Bad,
        "paused" | "rollback-started" | "rollback-paused" | "rolled-back" | "unknown" => {
            Severity::Warning
        }
        "running" | "completed" | "complete" | "elected" | "condition-cleared" => Severity::Good,
        // A task can be `ready` too, but is then still starting.
        "ready" if event.kind == "node" => Severity::Good,
        "removed" | "shutdown" => Severity::Off,
        _ => Severity::Busy,
    }
}

/// Returns how good or bad a decision about runs, canaries or replicas is.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other decisions report progress")]
fn decision_severity(decision: DecisionEvent) -> Severity {
    match decision {
        DecisionEvent::RunFailed | DecisionEvent::RunMissed | DecisionEvent::CanaryFailed => {
            Severity::Bad
        }
        DecisionEvent::RunSkipped
        | DecisionEvent::AutoscaleLimited
        | DecisionEvent::ScheduleReset => Severity::Warning,
        DecisionEvent::RunSucceeded | DecisionEvent::CanaryPromoted => Severity::Good,
        _ => Severity::Busy,
    }
}

/// Renders one event. The ID lets a live update keep the row when newer events arrive.
fn row(&EventRow { event, node_name, count }: &EventRow<'_>) -> Html {
    html! {
        tr id={ (event.kind) (event.version) (event.id) (event.event) } {
            td { (clock(event.time)) }
            td {
                span.muted { (event.kind) } " "
                @if !event.service.is_empty() {
                    a href=(path("services", &event.service)) { (event.name) }
                }
            }
            td {
                span.state.(severity(event).name()) { (event.event) }
                @if count > 1 { " " span.tag { (count) " times" } }
            }
            td { (node_link(&event.node_id, node_name)) }
            td.text { (event.detail) }
        }
    }
}
