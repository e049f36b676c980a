//! The addresses at which visitors reach the services.

use std::collections::BTreeMap;

use maud::{Html, html};
use protocol::swarm::{HttpOverview, HttpRouteStatus, ServiceSummary};
use swarm_client::attention::{ServiceVerdicts, Verdict};

use crate::{
    health::Severity,
    widgets::{badge, card, link, more, short},
};

const SITES_MAX: usize = 12;

const ROUTE_PROBLEM: Verdict<'static> =
    Verdict { severity: Severity::Warning, label: "route problem" };

/// Renders the routes with their states, those with a problem first. Renders nothing without routes.
pub(super) fn render(
    http: &HttpOverview,
    services: &[ServiceSummary],
    verdicts: &ServiceVerdicts,
) -> Html {
    let by_name = BTreeMap::from_iter(services.iter().map(|service| (&service.name, service)));
    let verdict_of = |route: &HttpRouteStatus| {
        let of_service = by_name.get(&route.service).map(|service| verdicts.of(service));
        let has_ill_service = of_service.is_some_and(|verdict| verdict.severity.is_problem());
        if has_ill_service || route.problems.is_empty() { of_service } else { Some(ROUTE_PROBLEM) }
    };

    let mut sites = Vec::from_iter(http.routes.iter().map(|route| (route, verdict_of(route))));
    sites.sort_by_key(|(_, verdict)| !verdict.is_some_and(|verdict| verdict.severity.is_problem()));

    let list = html! {
        ul.sites {
            @for (route, verdict) in sites.iter().take(SITES_MAX) {
                li {
                    (address(route)) span.muted { " " (link("services", &route.service)) " " }
                    @if let Some(verdict) = verdict { (badge(verdict.severity, verdict.label)) }
                    @if let Some(problem) = route.problems.first() { div.muted { (short(problem)) } }
                }
            }
        }
        (more(sites.len(), SITES_MAX))
    };
    html! { @if !sites.is_empty() { (card("Sites", list)) } }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn site(problems: &[&str]) -> String {
        let problems = problems.iter().map(ToString::to_string).collect();
        let route = HttpRouteStatus { service: "web".into(), problems, ..Default::default() };
        let http = HttpOverview { routes: vec![route], ..Default::default() };
        let web =
            ServiceSummary { name: "web".into(), desired: 1, running: 1, ..Default::default() };

        render(&http, &[web], &ServiceVerdicts::default()).into_string()
    }

    #[test]
    fn site_has_the_state_of_its_service_or_the_problem_of_its_route() {
        assert!(site(&[]).contains(r#"<span class="state "#));

        let html = site(&["no certificate"]);
        assert!(html.contains("route problem") && html.contains("no certificate"), "{html}");
    }
}
