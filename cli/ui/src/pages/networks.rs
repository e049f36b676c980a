//! Which services share networks and publish ports, and how full the subnets are.

use std::collections::BTreeMap;

use maud::html;
use swarm_client::Error;

use crate::{
    visit::{Content, Visit},
    widgets::{ROWS_MAX, card, empty, port, search_form, short, table, topology},
};

pub(crate) async fn render(Visit { cluster, query, feeds, .. }: Visit) -> Result<Content, Error> {
    let verdicts = feeds.verdicts(&cluster).await;
    let summary = &cluster.summary;
    let names = BTreeMap::from_iter(summary.networks.iter().map(|it| (&it.id, &*it.name)));
    let services = Vec::from_iter(summary.services.iter().filter(|service| {
        let ports = Vec::from_iter(service.ports.iter().map(port));
        let networks = service.network_ids.iter().filter_map(|id| names.get(id).copied());
        let links = Vec::from_iter(networks.chain(ports.iter().map(String::as_str))).join(" ");
        !links.is_empty() && query.matches(&[&service.name, &links])
    }));
    let networks = Vec::from_iter(
        summary.networks.iter().filter(|it| !it.subnets.is_empty() && query.matches(&[&it.name])),
    );
    let shown = query.paged(&networks, ROWS_MAX).0;
    let rows = html! {
        @for network in shown {
            tr {
                th scope="row" { (network.name) @if network.is_ingress { " " span.tag { "for published ports" } } }
                td { code { (short(&network.subnets.join(", "))) } }
                td {
                    label {
                        progress value=(network.used_addresses) max=(network.addresses.max(1)) {}
                        " " (network.used_addresses) " of " (network.addresses)
                    }
                }
            }
        }
    };
    let subnets = if shown.is_empty() {
        empty("No networks here.")
    } else {
        table(&["Network", "Subnets", "Addresses in use"], rows)
    };
    let body = html! {
        header.title { h1 { "Networks" } (search_form(query.search.as_deref(), "Service, network or port", "")) }
        (card("Connections", topology(query.paged(&services, ROWS_MAX).0, &summary.networks, &verdicts)))
        (card("Subnets", subnets))
        (query.pager(services.len().max(networks.len()), ROWS_MAX))
    };
    Ok(Content { title: "Networks".to_owned(), body })
}
