//! One module for each page, and the parts that pages share, such as searchable lists and tables of tasks.

#![allow(clippy::unused_async, reason = "all pages have one signature")]

pub(crate) mod actors;
pub(crate) mod events;
pub(crate) mod logs;
pub(crate) mod map;
pub(crate) mod networks;
pub(crate) mod node;
pub(crate) mod overview;
pub(crate) mod routes;
pub(crate) mod schedules;
pub(crate) mod secrets;
pub(crate) mod service;
pub(crate) mod stack;
pub(crate) mod task;
pub(crate) mod volumes;
mod workload;

use maud::{Html, html};
use protocol::swarm::{GetUsageResponse, ListTaskSummariesResponse};
use swarm_client::Error;

use crate::{
    feeds::{Polled, last_answer},
    visit::{Content, Visit},
    widgets::{ROWS_MAX, UsageLimits, card, empty, search_form, table, task_table, usage_charts},
};

/// The sections that services and nodes have in common.
fn usage_and_tasks(
    visit: &Visit,
    usage: &Polled<GetUsageResponse>,
    limits: UsageLimits,
    tasks: &Result<ListTaskSummariesResponse, Error>,
) -> Html {
    let table = html! {
        @match tasks {
            Ok(listed) => {
                (task_table(&listed.tasks, last_answer(usage)))
                (visit.query.pager(listed.total as usize, ROWS_MAX))
            }
            Err(error) => (empty(error.to_string())),
        }
    };
    html! { (usage_charts(usage.as_deref(), limits)) (card("Tasks", table)) }
}

/// Renders the answer of a feed, or why there is none.
fn answered<T>(polled: &Polled<T>, render: impl FnOnce(&T) -> Html) -> Html {
    match polled.as_deref() {
        None => empty("Waiting for the leader."),
        Some(Err(error)) => empty(error.to_string()),
        Some(Ok(answer)) => render(answer),
    }
}

/// Renders the items of the requested page as a table, with links to the other pages.
fn paged_table<T>(
    visit: &Visit,
    headings: &[&str],
    items: impl Iterator<Item = T>,
    cells: impl Fn(&T) -> Html,
) -> Html {
    let items = Vec::from_iter(items);
    let (items, pager) = visit.query.paged(&items, ROWS_MAX);
    let rows = html! { @for item in items { tr { (cells(item)) } } };

    html! {
        @if items.is_empty() {
            (empty("Nothing on this page."))
        } @else {
            (table(headings, rows))
        }
        (pager)
    }
}

/// Builds a page with one list and a search form. `hint` says what can be searched for.
fn list_page(visit: &Visit, title: &str, hint: &str, list: Html) -> Content {
    let body = html! {
        header.title {
            h1 { (title) }
            (search_form(visit.query.search.as_deref(), hint, html! {}))
        }
        section.card { (list) }
    };
    Content { title: title.to_owned(), body }
}
