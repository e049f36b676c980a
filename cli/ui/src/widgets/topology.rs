//! A picture of services between their published ports and their networks.

use maud::{Html, html};
use protocol::swarm::{NetworkSummary, ServiceSummary};
use swarm_client::{
    attention::{ServiceVerdicts, Verdict},
    human::shortened,
};

use super::{ROWS_MAX, empty, path, port};

/// The left edges of the three columns, and the sizes of their boxes.
const PORTS_X: usize = 1;
const SERVICES_X: usize = 301;
const NETWORKS_X: usize = 721;
const WIDTH: usize = 230;
const ROW_HEIGHT: usize = 58;

/// Returns the vertical middle of a row, for a column of `count` boxes that is as high as `rows`.
fn middle(index: usize, count: usize, rows: usize) -> usize {
    26 + (2 * index + 1) * rows * ROW_HEIGHT / (2 * count)
}

pub(crate) fn topology(
    services: &[&ServiceSummary],
    all_networks: &[NetworkSummary],
    verdicts: &ServiceVerdicts,
) -> Html {
    // In the order of their first services, so that few lines cross.
    let mut networks: Vec<&NetworkSummary> = Vec::new();
    for id in services.iter().flat_map(|service| &service.network_ids) {
        if !networks.iter().any(|known| known.id == *id) {
            networks.extend(all_networks.iter().find(|network| network.id == *id));
        }
    }
    if networks.is_empty() && services.iter().all(|service| service.ports.is_empty()) {
        return empty("No service here has a network or a published port.");
    }
    let omitted = networks.split_off(networks.len().min(ROWS_MAX)).len();
    let rows = services.len().max(networks.len());
    html! {
        div.scroll tabindex="0" {
            svg.topology viewBox={ "0 0 " (NETWORKS_X + WIDTH + 1) " " (rows * ROW_HEIGHT + 26) } {
                @for (x, name) in [(PORTS_X, "Published ports"), (SERVICES_X, "Services"), (NETWORKS_X, "Networks")] {
                    text.muted x=(x) y="16" { (name) }
                }
                @for (index, service) in services.iter().enumerate() {
                    (service_row(service, verdicts.of(service), middle(index, services.len(), rows), &networks, rows))
                }
                @for (index, network) in networks.iter().enumerate() {
                    g.network {
                        (labelled_box(NETWORKS_X, middle(index, networks.len(), rows), &network.name, &network.subnets.join(", ")))
                    }
                }
            }
        }
        @if omitted > 0 { p.muted { (omitted) " more networks are not drawn." } }
    }
}

fn service_row(
    service: &ServiceSummary,
    verdict: Verdict<'_>,
    y: usize,
    networks: &[&NetworkSummary],
    rows: usize,
) -> Html {
    let joined = networks.iter().enumerate().filter(|(_, it)| service.network_ids.contains(&it.id));
    let names = Vec::from_iter(joined.clone().map(|(_, network)| &*network.name)).join(", ");
    let published = Vec::from_iter(service.ports.iter().map(port)).join(", ");
    let targets =
        Vec::from_iter(service.ports.iter().map(|it| it.target_port.to_string())).join(", ");
    html! {
        a href=(path("services", &service.name)) {
            title { (service.name) @if !names.is_empty() { " is in " (names) } }
            @if !published.is_empty() {
                (edge((PORTS_X + WIDTH, y), (SERVICES_X, y)))
                (labelled_box(PORTS_X, y, &published, &format!("to port {targets}")))
            }
            @for (index, _) in joined { (edge((SERVICES_X + WIDTH, y), (NETWORKS_X, middle(index, networks.len(), rows)))) }
            g.(verdict.severity.name()) { (labelled_box(SERVICES_X, y, &service.name, verdict.label)) }
        }
    }
}

fn edge((x1, y1): (usize, usize), (x2, y2): (usize, usize)) -> Html {
    let bend = x1.midpoint(x2);
    html! { path d=(format!("M{x1} {y1}C{bend} {y1} {bend} {y2} {x2} {y2}")) {} }
}

fn labelled_box(x: usize, y: usize, name: &str, detail: &str) -> Html {
    html! {
        rect x=(x) y=(y - 23) width=(WIDTH) height="46" rx="8" {}
        text x=(x + 12) y=(y - 3) { (shortened(name, 24)) }
        text.muted x=(x + 12) y=(y + 14) { (shortened(detail, 28)) }
    }
}
