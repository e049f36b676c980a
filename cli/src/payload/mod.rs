//! `swarmctl secret` and `swarmctl config`: data that tasks get as files.

mod create;
mod page;
#[cfg(test)]
mod tests;

use std::{cmp::Reverse, collections::BTreeMap};

use clap::Subcommand;
use protocol::{
    swarm::SharedKind,
    wire::{Secret, list_secrets_request::Filters},
};
use swarm_client::{
    Client, Error,
    payload::{PayloadKind, versions},
    retry::retry_on_conflict,
};

use self::create::CreatePayload;
use crate::{
    annotations::LabelEdits,
    connection::Connection,
    output::{self, CommonFilters, FORMAT_HELP, Format, Listing, docker, json},
    permissions::GuardedKind,
    several::{for_each, show_each},
    sharing, text,
};

/// The secret commands.
#[derive(Subcommand)]
pub(crate) enum SecretCommand {
    /// Create a secret from a file or standard input
    Create {
        #[command(flatten)]
        flags: CreatePayload,
        /// Secret plugin that provides the data instead of standard input
        #[arg(short, long)]
        driver: Option<String>,
    },
    #[command(flatten)]
    Common(Command),
}

/// The config commands.
#[derive(Subcommand)]
pub(crate) enum ConfigCommand {
    /// Create a config from a file or standard input
    Create(CreatePayload),
    #[command(flatten)]
    Common(Command),
}

/// The commands that secrets and configs have in common.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Show the name, labels and creation time, and the data of a config
    Inspect {
        /// IDs or names
        #[arg(required = true)]
        names: Vec<String>,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// List IDs and names, newest first
    Ls(Listing),
    /// Remove secrets or configs that no service uses
    #[command(visible_alias = "rm")]
    Remove {
        /// IDs or names
        #[arg(required = true)]
        names: Vec<String>,
    },
    #[command(flatten)]
    Sharing(sharing::Command),
    /// Change labels
    Update {
        /// ID or name
        name: String,
        #[command(flatten)]
        labels: LabelEdits,
    },
}

/// Runs a command for secrets.
pub(crate) async fn run_secret(
    command: SecretCommand,
    connection: &Connection,
) -> Result<(), Error> {
    let kind = PayloadKind::Secret;
    match command {
        SecretCommand::Create { flags, driver } => {
            create::create(kind, flags, driver, connection).await
        }
        SecretCommand::Common(command) => Box::pin(run(kind, command, connection)).await,
    }
}

/// Runs a command for configs.
pub(crate) async fn run_config(
    command: ConfigCommand,
    connection: &Connection,
) -> Result<(), Error> {
    let kind = PayloadKind::Config;
    match command {
        ConfigCommand::Create(flags) => create::create(kind, flags, None, connection).await,
        ConfigCommand::Common(command) => Box::pin(run(kind, command, connection)).await,
    }
}

/// Runs a command. Invalid flags are rejected before the client connects.
async fn run(kind: PayloadKind, command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    match command {
        Command::Inspect { names, format } => {
            let mut client = client.await?;
            show_each(&names, format, async |name| {
                let found = client.payload(kind, name).await?;
                format.print_object(kind.name(), &found, &page::page(&found))
            })
            .await
        }
        Command::Ls(listing) => {
            let filters = output::common(&listing.output.filter)?;
            ls(&mut client.await?, kind, &listing, filters).await
        }
        Command::Remove { names } => {
            let mut client = client.await?;
            GuardedKind::Payload(kind).check_all(&mut client, &names).await?;
            for_each(&names, async |name| {
                let id = client.payload(kind, name).await?.id;
                client.remove_payload(kind, &id).await?;
                text::print_line(id)
            })
            .await
        }
        Command::Sharing(command) => {
            let shared = match kind {
                PayloadKind::Secret => SharedKind::SharedSecret,
                PayloadKind::Config => SharedKind::SharedConfig,
            };
            sharing::run(shared, command, &client.await?).await
        }
        Command::Update { name, labels } => {
            let edit = labels.checked()?;
            update(&mut client.await?, kind, &name, edit).await
        }
    }
}

async fn ls(
    client: &mut Client,
    kind: PayloadKind,
    listing: &Listing,
    filters: CommonFilters,
) -> Result<(), Error> {
    let CommonFilters { id_prefixes, labels, names } = filters;
    let filters = Filters {
        id_prefixes: id_prefixes.clone(),
        labels,
        names: names.clone(),
        ..Filters::default()
    };
    let mut found = client.payloads(kind, filters).await?;
    // Unlike for other objects, a manager accepts a match of either the name or the ID.
    found.retain(|one| {
        (names.is_empty() || names.iter().any(|name| name == versions::name(one)))
            && (id_prefixes.is_empty() || id_prefixes.iter().any(|id| one.id.starts_with(id)))
    });
    found.sort_by_key(|one| Reverse(created(one)));
    if let Some(template) = listing.template() {
        return template.print(docker::all(kind.name(), &found));
    }
    if listing.output.format == Format::Json && !listing.quiet {
        return json::print(&json::all(kind.name(), &found));
    }
    text::print(&page::listing(kind, &found, listing.quiet))
}

/// When an object was created, in seconds and nanoseconds.
fn created(object: &Secret) -> Option<(i64, i32)> {
    let created = object.meta.as_ref()?.created_at.as_ref()?;
    Some((created.seconds, created.nanos))
}

/// Changes labels, the only part of a secret or config that can change.
async fn update(
    client: &mut Client,
    kind: PayloadKind,
    name: &str,
    edit: impl Fn(&mut BTreeMap<String, String>) -> Result<bool, Error>,
) -> Result<(), Error> {
    let written = async || {
        let mut object = client.payload(kind, name).await?;
        if !edit(
            &mut object.spec.get_or_insert_default().annotations.get_or_insert_default().labels,
        )? {
            return Err(Error::usage("no changes detected"));
        }
        let id = object.id.clone();
        client.update_payload(kind, object).await?;
        Ok(id)
    };
    let id = retry_on_conflict(written).await?;
    text::print_line(id)
}
