//! Tables of services, tasks and changes.

use maud::{Html, html};
use protocol::{
    cluster_image,
    image::ImageReference,
    swarm::{GetUsageResponse, ServiceSummary, TaskSummary, UsageSample},
    wire::ServiceSpec,
};
use swarm_client::{
    attention::ServiceVerdicts,
    diff::{FieldDiff, diff},
    human, json,
};

use super::{age, badge, empty, link, more, node_link, path, port, short};
use crate::health::Health;

const CHANGES_MAX: usize = 15;
const IMAGE_CHARS_MAX: usize = 60;
const PORTS_MAX: usize = 3;

/// On a narrow screen it scrolls, also by keyboard.
pub(crate) fn table(headings: &[&str], rows: Html) -> Html {
    html! {
        div.scroll tabindex="0" {
            table {
                thead { tr { @for heading in headings { th scope="col" { (heading) } } } }
                tbody { (rows) }
            }
        }
    }
}

pub(crate) fn task_counts(service: &ServiceSummary) -> String {
    match service.is_job {
        true => format!("{}/{} completed", service.completed, service.desired),
        false => format!("{}/{} running", service.running, service.desired),
    }
}

/// Names the image of a service. A whole digest would fill the column, but its beginning is all that tells the builds of
/// a stored image apart.
fn image_version(service: &ServiceSummary) -> String {
    let Some(stored) = cluster_image::reference(&service.image) else {
        return human::shortened(
            ImageReference::of(&service.image).without_digest,
            IMAGE_CHARS_MAX,
        );
    };

    let name = if service.image_in_files.is_empty() {
        stored.without_digest
    } else {
        &service.image_in_files
    };
    let name = human::shortened(name, IMAGE_CHARS_MAX);
    match stored.digest.and_then(cluster_image::hex) {
        Some(digits) => format!("{name} ({digits:.12})"),
        None => name,
    }
}

/// Renders a row for each service.
pub(crate) fn service_table(services: &[&ServiceSummary], verdicts: &ServiceVerdicts) -> Html {
    let rows = html! {
        @for service in services {
            @let verdict = verdicts.of(service);
            tr id=(service.id) {
                th scope="row" { (link("services", &service.name)) }
                td { (badge(verdict.severity, verdict.label)) }
                td { (task_counts(service)) @if service.is_global { " " span.tag { "global" } } }
                td { (service.restarts) }
                td { (link("stacks", &service.stack)) }
                td { code { (image_version(service)) } }
                td {
                    @for one in service.ports.iter().take(PORTS_MAX) { span.tag { (port(one)) } " " }
                    @if service.ports.len() > PORTS_MAX { "…" }
                }
            }
        }
    };
    table(&["Service", "Health", "Tasks", "Restarts", "Stack", "Image", "Ports"], rows)
}

/// Renders a row for each task, with its newest usage where that is known.
pub(crate) fn task_table(tasks: &[TaskSummary], usage: Option<&GetUsageResponse>) -> Html {
    if tasks.is_empty() {
        return empty("No tasks.");
    }

    let rows = html! {
        @for task in tasks {
            @let sample = usage.and_then(|usage| usage_of_task(usage, &task.id));
            tr id=(task.id) {
                th scope="row" { (task_link(task)) }
                td { (Health::of_task(task)) }
                td { (node_link(&task.node_id, &task.node)) }
                td { (age(task.since)) }
                @if let Some(sample) = sample {
                    td { (human::cpu_percent(sample.nano_cpus)) }
                    td { (human::bytes(sample.memory_bytes as i64)) }
                } @else {
                    td { "–" }
                    td { "–" }
                }
                td { (task.restarts) }
                td.text { (task.error) }
            }
        }
    };
    table(&["Task", "State", "Node", "Since", "CPU", "Memory", "Restarts", "Error"], rows)
}

/// Renders the name of a task, which leads to its page if the task belongs to a service.
fn task_link(task: &TaskSummary) -> Html {
    let address = if task.service.is_empty() { None } else { Some(path("tasks", &task.id)) };
    html! { a href=[address] title=(task.id) { (task.name) } }
}

/// Returns the newest sample of a task. A response has samples only for the busiest tasks.
pub(crate) fn usage_of_task(usage: &GetUsageResponse, id: &str) -> Option<UsageSample> {
    let row = usage.tasks.iter().find(|row| row.task.as_ref().is_some_and(|task| task.id == id))?;
    row.usage
}

/// The only way in which a spec gets onto a page.
pub(crate) fn spec_changes(before: &ServiceSpec, after: &ServiceSpec) -> Vec<FieldDiff> {
    let [before, after] = [before, after].map(|spec| json::of("ServiceSpec", spec));
    diff(&before, &after).into_iter().map(FieldDiff::redacted).collect()
}

pub(crate) fn change_table(changes: &[FieldDiff]) -> Html {
    if changes.is_empty() {
        return empty("The spec does not change.");
    }
    let rows = html! {
        @for FieldDiff { field, before, after } in changes.iter().take(CHANGES_MAX) {
            tr {
                td.text { code { (short(field)) } }
                td.text { @if !before.is_null() { del { (short(&before.to_string())) } } }
                td.text { @if !after.is_null() { ins { (short(&after.to_string())) } } }
            }
        }
    };
    html! { div.changes { (table(&["Field", "Before", "After"], rows)) } (more(changes.len(), CHANGES_MAX)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_image_has_its_tag_and_its_build() {
        let service = ServiceSummary {
            image: format!("swarm.invalid/app@sha256:{}", "ab".repeat(32)),
            image_in_files: "app:1.2".to_owned(),
            ..Default::default()
        };

        let table = service_table(&[&service], &ServiceVerdicts::default());

        assert!(table.into_string().contains(">app:1.2 (abababababab)<"));
    }
}
