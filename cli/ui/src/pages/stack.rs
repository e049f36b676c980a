//! The services of a stack.

use maud::html;
use swarm_client::Error;

use crate::{
    visit::{Content, Visit},
    widgets::{ROWS_MAX, card, service_table, topology},
};

pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let summary = &visit.cluster.summary;
    let services = Vec::from_iter(summary.services.iter().filter(|it| it.stack == visit.name));
    if services.is_empty() {
        return Err(visit.not_found("stack"));
    }
    let (services, pager) = visit.query.paged(&services, ROWS_MAX);
    let title = format!("Stack {}", visit.name);
    let body = html! {
        h1 { (title) }
        (card("Services", service_table(services)))
        (card("Connections", topology(services, &summary.networks)))
        (pager)
    };
    Ok(Content { title, body })
}
