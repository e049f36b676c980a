//! The parts that several pages have.

mod charts;
pub(crate) mod configuration;
mod tables;
mod topology;

use maud::{Html, Output, ToHtml, html};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use prost_types::Timestamp;
use protocol::{swarm::NodeSummary, wire::PortConfig};
use swarm_client::{human, time};

pub(crate) use self::{
    charts::{UsageLimits, usage_charts},
    tables::{
        change_table, service_table, spec_changes, table, task_counts, task_table, usage_of_task,
    },
    topology::topology,
};
use crate::health::{Health, Severity};

/// The rows of a table on one page.
pub(crate) const ROWS_MAX: usize = 50;

const ESCAPED_IN_PATH: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');

impl ToHtml for Health {
    fn append_html_to(&self, output: &mut Output) {
        output.push(badge(self.0, self.1));
    }
}

/// Renders a condition in the colour of its severity.
pub(crate) fn badge(severity: Severity, label: &str) -> Html {
    html! { span.state.(severity.name()) { (label.to_lowercase()) } }
}

/// The address of an object, such as `/services/web`.
pub(crate) fn path(section: &str, name: &str) -> String {
    format!("/{section}/{}", utf8_percent_encode(name, ESCAPED_IN_PATH))
}

pub(crate) fn link(section: &str, name: &str) -> Html {
    html! { @if !name.is_empty() { a href=(path(section, name)) { (name) } } }
}

/// Several nodes can have one name, so their addresses have the ID.
pub(crate) fn node_link(id: &str, name: &str) -> Html {
    html! { @if !id.is_empty() { a href=(path("nodes", id)) { (short(name)) } } }
}

/// Cuts a text of users or tasks, which bounds the size of a page.
pub(crate) fn short(text: &str) -> String {
    human::shortened(text, 400)
}

pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

pub(crate) fn age(at: Option<Timestamp>) -> Html {
    html! { @if let Some(at) = at { time title=(time::absolute(&at)) { (human::relative(&at, &time::now())) } } }
}

/// The time of day in UTC.
pub(crate) fn clock(at: Option<Timestamp>) -> Html {
    let text = at.as_ref().map(time::absolute).unwrap_or_default();
    html! { time title=(text) { (text.get(11..19).unwrap_or("–")) } }
}

pub(crate) fn port(port: &PortConfig) -> String {
    format!("{}/{}", port.published_port, port.protocol().as_str_name().to_lowercase())
}

/// A section with a heading. Its ID lets a live update keep it when others come and go.
pub(crate) fn card(title: &str, body: impl ToHtml) -> Html {
    html! { section.card id=(title.to_lowercase().replace(' ', "-")) { h2 { (title) } (body) } }
}

pub(crate) fn empty(text: impl ToHtml) -> Html {
    html! { p.empty { (text) } }
}

/// Says how many items a list leaves out.
pub(crate) fn more(total: usize, shown: usize) -> Html {
    html! { @if total > shown { p.muted { "… and " (total - shown) " more" } } }
}

/// Renders a form with `fields` and then a search field. The form submits to its own anchor, `#search`, so that the
/// browser scrolls back to the form, which may be far down the page.
pub(crate) fn search_form(search: Option<&str>, label: &str, fields: impl ToHtml) -> Html {
    html! {
        form.controls #search role="search" action="#search" {
            (fields)
            input type="search" name="search" value=[search] placeholder=(label) aria-label=(label);
            button { "Apply" }
        }
    }
}

pub(crate) fn pager(page: usize, pages: usize, address: impl Fn(usize) -> String) -> Html {
    html! {
        @if pages > 1 || page > 1 {
            nav.pager aria-label="Pages" {
                @if page > 1 { a.button rel="prev" href=(address((page - 1).min(pages))) { "Previous" } }
                span.muted { "Page " (page) " of " (pages) }
                @if page < pages { a.button rel="next" href=(address(page + 1)) { "Next" } }
            }
        }
    }
}

/// What tasks have reserved of a node.
pub(crate) fn reservations(node: &NodeSummary) -> Html {
    let row = |name: &str, reserved: i64, all: i64, unit: fn(i64) -> String| {
        html! {
            label.meter {
                span { (name) }
                progress value=(reserved) max=(all.max(1)) {}
                span { (unit(reserved)) " of " (unit(all)) }
            }
        }
    };
    html! {
        (row("CPUs", node.reserved_nano_cpus, node.nano_cpus, |nanos| (nanos as f64 / 1e9).to_string()))
        (row("Memory", node.reserved_memory_bytes, node.memory_bytes, human::bytes))
    }
}
