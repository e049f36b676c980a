//! `network check`: the leader has every machine send packets to every other one.

use protocol::swarm::{CheckNetworkRequest, CheckNetworkResponse};
use swarm_client::{Client, Error};

use crate::{
    output::{Format, json},
    text::{self, Page},
};

/// Checks a network, and fails if a pair of machines does.
pub(super) async fn run(client: &mut Client, name: &str, format: Format) -> Result<(), Error> {
    let network_id = client.network(name).await?.id;
    let response = client.networks.check_network(CheckNetworkRequest { network_id }).await?;
    let response = response.into_inner();
    match format {
        Format::Json => json::print(&json::ours("CheckNetworkResponse", &response))?,
        Format::Table | Format::Template(_) => text::print(&page(&response))?,
    }
    match (response.machines, response.failures.is_empty()) {
        (0, _) => Err(Error::Failed(format!("no node can carry network {name}"))),
        (_, false) => Err(Error::Failed(format!("network {name} does not work between all nodes"))),
        (_, true) => Ok(()),
    }
}

fn page(response: &CheckNetworkResponse) -> Page {
    let CheckNetworkResponse { machines, mtu, failures, skipped } = response;
    let line = |label: &str, text: &String| format!("{label}: {text}");
    let lines = skipped.iter().map(|text| line("Skipped", text));
    let mut page = Page::of_lines(lines.chain(failures.iter().map(|text| line("Failed", text))));
    match machines {
        _ if !failures.is_empty() => {}
        0 => {}
        1 => page.line("OK: the router works, and there is no other machine to reach"),
        _ => page.line(format!("OK: {machines} machines reach each other with {mtu} bytes")),
    }
    page
}
