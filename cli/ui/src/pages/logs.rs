//! The logs of a service or a task: their last lines on a page, and all of them as a file.

use axum::{
    body::Body,
    http::header,
    response::{IntoResponse, Response},
};
use futures_util::{Stream, StreamExt, stream};
use maud::{Html, html};
use protocol::swarm::TaskSummary;
use swarm_client::{Error, time};

use crate::{
    feeds::{LogFilter, LogTail, TaskLine, TaskLines},
    health::Health,
    visit::Visit,
    widgets::{card, clock, empty, path, search_form, short},
};

/// Returns the log filter that the search form asks for. The choice "All tasks" arrives as an empty task ID.
pub(super) fn filter(visit: &Visit, service_id: &str) -> LogFilter {
    LogFilter {
        service_id: service_id.to_owned(),
        task_id: visit.query.task.clone().filter(|id| !id.is_empty()),
        search: visit.query.search.clone().unwrap_or_default(),
    }
}

/// Renders the last lines, under a form that searches them and selects one of `tasks`.
pub(super) fn section(filter: &LogFilter, tail: &LogTail, tasks: &[TaskSummary]) -> Html {
    let fields = html! {
        a.button href=(download_address(filter)) { "Download" }
        @if !tasks.is_empty() { (task_selection(filter.task_id.as_deref(), tasks)) }
    };

    let body = html! {
        (search_form(Some(&filter.search), "Words in a line", fields))
        @if !tail.lines.is_empty() {
            div.logs tabindex="0" {
                div { @for line in &tail.lines { (line_on_page(line)) } }
            }
        } @else if filter.search.is_empty() {
            (empty("No output so far."))
        } @else {
            (empty("No line matches."))
        }
        @if let Some(warning) = &tail.warning { p.muted { (short(warning)) } }
    };
    card("Logs", body)
}

/// Returns the address of the file with all lines that match a filter.
fn download_address(filter: &LogFilter) -> String {
    let task = filter.task_id.as_deref().unwrap_or_default();
    let query = serde_urlencoded::to_string([("task", task), ("search", &filter.search)])
        .expect("these are texts");
    format!("{}/logs?{query}", path("services", &filter.service_id))
}

/// Renders the menu that selects a task. If the selected task is not in `tasks`, it gets an extra entry, so that
/// the form keeps the selection.
fn task_selection(selected: Option<&str>, tasks: &[TaskSummary]) -> Html {
    let is_selected = |task: &TaskSummary| selected == Some(task.id.as_str());

    html! {
        select name="task" aria-label="Task" {
            option value="" { "All tasks" }
            @if let Some(id) = selected {
                @if !tasks.iter().any(is_selected) { option selected { (short(id)) } }
            }
            @for task in tasks {
                @let Health(_, state) = Health::of_task(task);
                option id={ "logs-" (task.id) } value=(task.id) selected[is_selected(task)] {
                    (task.name) ", " (state.to_lowercase())
                }
            }
        }
    }
}

fn line_on_page(line: &TaskLine) -> Html {
    html! {
        div {
            span.muted { (clock(line.time)) " " (line.task) @if line.is_stderr { " (stderr)" } }
            " " (line.text)
        }
    }
}

/// Streams all matching lines of a service as a file.
pub(crate) async fn download(visit: &Visit) -> Result<Response, Error> {
    let service = visit.service()?;
    let source = filter(visit, &service.id).all_lines(visit.client()?).await?;
    let mut parts = file_parts(source).boxed();

    // An error before the first part can still become a page. A later error breaks the download
    // off, so that the file does not look complete.
    let first = parts.next().await.transpose()?;
    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(parts));

    let headers = [
        (header::CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{}.log\"", service.name)),
    ];
    Ok((headers, body).into_response())
}

/// Returns a part of the file for each batch of lines, and a last part for the warnings that come
/// with the end of the logs.
fn file_parts(source: TaskLines) -> impl Stream<Item = Result<String, Error>> {
    // The state is the source, or `None` once the logs have ended. Each step returns a part and the next state;
    // `Ok(None)` ends the stream.
    stream::try_unfold(Some(source), async |open_source| {
        let Some(mut source) = open_source else { return Ok(None) };
        let lines = source.next().await?;
        let warnings = source.reader.take_warnings();

        Ok(Some(match lines {
            Some(lines) => (file_text(&lines, &warnings), Some(source)),
            None => (file_text(&[], &warnings), None),
        }))
    })
}

/// Formats lines for the file, followed by the warnings about missing lines.
fn file_text(lines: &[TaskLine], warnings: &[String]) -> String {
    let lines = lines.iter().map(|line| {
        let time = time::absolute(&line.time.unwrap_or_default());
        format!("{time} {} {}\n", line.task, line.text)
    });
    let warnings = warnings.iter().map(|warning| format!("Warning: {warning}\n"));

    lines.chain(warnings).collect()
}
