//! The HTTP routes of all services.

use maud::{Html, html};
use protocol::{
    swarm::{HttpOverview, HttpRouteStatus},
    workload::utc,
};
use swarm_client::{Error, routes};

use super::{answered, list_page, paged_table};
use crate::{
    visit::{Content, Visit},
    widgets::{link, short},
};

const HEADINGS: &[&str] =
    &["Route", "Service", "Tasks", "Access", "Certificate", "Expires", "Problems"];

/// The length of the date at the beginning of a time in UTC.
const DATE_CHARS: usize = "2000-01-01".len();

/// Renders the page of all routes.
pub(crate) async fn render(visit: Visit) -> Result<Content, Error> {
    let list = answered(&visit.feeds.routes().await, |http| listing(&visit, http));
    Ok(list_page(&visit, "Routes", "Host or service", list))
}

/// Renders the routes that match the search, and the warnings that concern no single route.
fn listing(visit: &Visit, http: &HttpOverview) -> Html {
    let routes =
        http.routes.iter().filter(|route| visit.query.matches(&[&route.url, &route.service]));

    html! {
        (paged_table(visit, HEADINGS, routes, |route| cells(route)))
        @for warning in &http.warnings { p.muted { (short(warning)) } }
    }
}

/// Renders the table cells of a route: its URL, service and serving tasks, the issuer and expiry date of its
/// certificate, and its problems.
fn cells(route: &HttpRouteStatus) -> Html {
    let has_certificate = route.expires_at != 0;
    html! {
        th scope="row" { (short(&route.url)) }
        td { (link("services", &route.service)) }
        td { (route.serving_tasks) }
        td { (short(&routes::access(route))) }
        td { (route.issuer) }
        td { @if has_certificate { (format!("{:.DATE_CHARS$}", utc(route.expires_at))) } }
        td.text { @for problem in &route.problems { div { (short(problem)) } } }
    }
}
