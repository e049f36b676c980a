//! The addresses at which visitors reach the services.

use maud::{Html, html};
use protocol::swarm::{HttpOverview, HttpRouteStatus};

use crate::widgets::{card, link, more, short};

const SITES_MAX: usize = 12;

/// Renders nothing without routes.
pub(super) fn render(http: &HttpOverview) -> Html {
    let list = html! {
        ul.sites {
            @for route in http.routes.iter().take(SITES_MAX) {
                li { (address(route)) span.muted { " " (link("services", &route.service)) } }
            }
        }
        (more(http.routes.len(), SITES_MAX))
    };
    html! { @if !http.routes.is_empty() { (card("Sites", list)) } }
}

/// Renders the URL of a route as a link, unless its host is a wildcard.
fn address(route: &HttpRouteStatus) -> Html {
    let url = &route.url;
    let is_of_web = url.starts_with("https://") || url.starts_with("http://");

    html! {
        @if is_of_web && !url.contains('*') {
            a href=(url) target="_blank" rel="noreferrer" { (short(url)) }
        } @else {
            (short(url))
        }
    }
}
