//! The names of secrets and configs, and their users.

use maud::{Html, html};
use swarm_client::Error;

use super::{answered, list_page, paged_table};
use crate::{
    feeds::{PayloadList, PayloadRow},
    visit::{Content, Visit},
    widgets::{age, link, more},
};

const HEADINGS: &[&str] = &["Name", "Kind", "Created", "Users"];

/// How many services a row names.
const USERS_MAX: usize = 20;

/// Renders the page of all secrets and configs.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let list = answered(&visit.feeds.payloads().await, |payloads| listing(&visit, payloads));
    Ok(list_page(&visit, "Secrets and configs", "Name or service", list))
}

/// Renders the secrets and configs whose name, kind or users match the search. If either kind could not be listed,
/// the error follows the table.
fn listing(visit: &Visit, payloads: &PayloadList) -> Html {
    let matching = payloads.rows.iter().filter(|row| {
        let users = row.users.iter().map(String::as_str);
        let texts = Vec::from_iter(users.chain([row.name.as_str(), row.kind]));
        visit.query.matches(&texts)
    });

    html! {
        (paged_table(visit, HEADINGS, matching, |row| cells(row)))
        @if let Some(error) = &payloads.failure { p.muted { (error) } }
    }
}

/// Renders the table cells of a secret or config: its name, kind and age, and links to the first services that use
/// it.
fn cells(row: &PayloadRow) -> Html {
    html! {
        th scope="row" { (row.name) }
        td { (row.kind) }
        td { (age(row.created_at)) }
        td.text {
            @for user in row.users.iter().take(USERS_MAX) { (link("services", user)) " " }
            (more(row.users.len(), USERS_MAX))
        }
    }
}
