//! `swarmctl network`.

mod addresses;
mod check;
mod create;
mod page;
#[cfg(test)]
mod tests;

use clap::Subcommand;
use protocol::swarm::SharedKind;
use protocol::wire::{
    CreateNetworkRequest, ListNetworksRequest, RemoveNetworkRequest, list_networks_request::Filters,
};
use serde_json::json;
use swarm_client::Error;

use self::create::CreateNetwork;
use crate::{
    connection::Connection,
    output::{self, CommonFilters, FORMAT_HELP, Format, Listing, docker, json},
    permissions::GuardedKind,
    several::{for_each, show_each},
    sharing, text,
};

/// The network commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Test an overlay network between every pair of nodes, with full-size packets
    Check {
        /// Network ID or name
        network: String,
        /// Output format
        #[arg(long, value_enum, default_value = "table")]
        format: Format,
    },
    /// Create a network
    Create(CreateNetwork),
    /// Inspect networks, with their addresses and nodes
    Inspect {
        /// Network IDs or names
        #[arg(required = true)]
        networks: Vec<String>,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// List networks
    Ls(Listing),
    /// Remove networks that no service uses
    #[command(visible_alias = "rm")]
    Remove {
        /// Network IDs or names
        #[arg(required = true)]
        networks: Vec<String>,
    },
    #[command(flatten)]
    Sharing(sharing::Command),
}

/// Runs a command. Invalid flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    match command {
        Command::Check { network, format } => {
            check::run(&mut client.await?, &network, format).await
        }
        Command::Create(flags) => {
            let spec = flags.spec()?;
            let request = CreateNetworkRequest { spec: Some(spec) };
            let answer = client.await?.control.create_network(request).await?.into_inner();
            text::print_line(answer.network.unwrap_or_default().id)
        }
        Command::Inspect { networks, format } => {
            let mut client = client.await?;
            show_each(&networks, format, async |name| {
                let network = client.network(name).await?;
                let addresses = addresses::request(&mut client, &network).await?;
                match format {
                    Format::Template(template) => template.print([docker::object("Network", &network)]),
                    Format::Json => json::print(
                        &json!({ "network": json::of("Network", &network), "addresses": addresses }),
                    ),
                    Format::Table => {
                        text::print(&page::page(&network))?;
                        text::print(&addresses::table(&addresses))
                    }
                }
            })
            .await
        }
        Command::Ls(listing) => {
            let (template, Listing { quiet, output }) = (listing.template(), listing);
            let CommonFilters { id_prefixes, labels, names } = output::common(&output.filter)?;
            let filters = Some(Filters { id_prefixes, labels, names, ..Filters::default() });
            let request = ListNetworksRequest { filters, appdata: None };
            let answer = client.await?.control.list_networks(request).await?;
            let networks = answer.into_inner().networks;
            if let Some(template) = template {
                return template.print(docker::all("Network", &networks));
            }
            match output.format {
                Format::Json if !quiet => json::print(&json::all("Network", &networks)),
                Format::Json | Format::Table | Format::Template(_) => {
                    text::print(&page::listing(&networks, quiet))
                }
            }
        }
        Command::Sharing(command) => {
            sharing::run(SharedKind::SharedNetwork, command, &client.await?).await
        }
        Command::Remove { networks } => {
            let mut client = client.await?;
            GuardedKind::Network.check_all(&mut client, &networks).await?;
            for_each(&networks, async |name| {
                let network_id = client.network(name).await?.id;
                let request = RemoveNetworkRequest { network_id, ..Default::default() };
                client.control.remove_network(request).await?;
                text::print_line(name)
            })
            .await
        }
    }
}
