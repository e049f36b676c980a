//! `swarmctl extension`: the kinds of resources.

use clap::Subcommand;
use protocol::{
    swarm::{ListExtensionsRequest, extensions_client::ExtensionsClient},
    wire::{CreateExtensionRequest, Extension, GetExtensionRequest, RemoveExtensionRequest},
};
use swarm_client::{
    Client, Error,
    connect::ANSWER_BYTES_MAX,
    resolve::{by_id, only},
};
use tonic::{Code, Status};

use crate::{
    annotations::{self, NewLabels},
    connection::Connection,
    output::{FORMAT_HELP, Format, docker, json},
    several::{for_each, show_each},
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

/// The extension commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Register a kind of resource
    Create {
        /// Name of the kind
        name: String,
        /// Description of the kind
        #[arg(long, default_value = "", hide_default_value = true)]
        description: String,
        #[command(flatten)]
        labels: NewLabels,
    },
    /// Inspect extensions
    Inspect {
        /// IDs or names
        #[arg(required = true)]
        names: Vec<String>,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// List extensions
    Ls {
        /// Print only IDs
        #[arg(short, long)]
        quiet: bool,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// Remove extensions that have no resources
    #[command(visible_alias = "rm")]
    Remove {
        /// IDs or names
        #[arg(required = true)]
        names: Vec<String>,
    },
}

/// Runs a command. Invalid flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    match command {
        Command::Create { name, description, labels } => {
            let annotations = Some(labels.named(name)?);
            let request = CreateExtensionRequest { annotations, description };
            let answer = client.await?.control.create_extension(request).await?.into_inner();
            text::print_line(answer.extension.unwrap_or_default().id)
        }
        Command::Inspect { names, format } => {
            let mut client = client.await?;
            show_each(&names, format, async |name| {
                let found = find(&mut client, name).await?;
                format.print_object("Extension", &found, &page(&found))
            })
            .await
        }
        Command::Ls { quiet, format } => {
            let found = list(&client.await?, Vec::new()).await?;
            match format {
                Format::Json if !quiet => json::print(&json::all("Extension", &found)),
                Format::Template(template) if !quiet => {
                    template.print(docker::all("Extension", &found))
                }
                Format::Json | Format::Table | Format::Template(_) => {
                    text::print(&listing(&found, quiet))
                }
            }
        }
        Command::Remove { names } => {
            let mut client = client.await?;
            for_each(&names, async |name| {
                let extension_id = find(&mut client, name).await?.id;
                client.control.remove_extension(RemoveExtensionRequest { extension_id }).await?;
                text::print_line(name)
            })
            .await
        }
    }
}

/// Finds an extension by its ID, else by its name.
async fn find(client: &mut Client, name: &str) -> Result<Extension, Error> {
    let request = GetExtensionRequest { extension_id: name.to_owned() };
    let answer = by_id(client.control.get_extension(request).await)?;
    match answer.and_then(|answer| answer.extension) {
        Some(found) => Ok(found),
        None => only("extension", name, list(client, vec![name.to_owned()]).await?),
    }
}

async fn list(client: &Client, names: Vec<String>) -> Result<Vec<Extension>, Error> {
    let mut extensions =
        ExtensionsClient::new(client.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX);
    let answer = extensions.list(ListExtensionsRequest { names }).await;
    Ok(answer.map_err(list_error)?.into_inner().extensions)
}

fn list_error(status: Status) -> Error {
    if status.code() != Code::Unimplemented {
        return status.into();
    }
    let text = "this manager or the leader is Docker, which finds extensions only by their ID";
    Error::Failed(text.to_owned())
}

fn listing(extensions: &[Extension], quiet: bool) -> Page {
    if quiet {
        return Page::of_lines(extensions.iter().map(|one| &one.id));
    }
    let mut table = Table::new(&["ID", "Name", "Created", "Description"]);
    for one in extensions {
        let (name, age) =
            (annotations::name(one.annotations.as_ref()), annotations::age(one.meta.as_ref()));
        table.row(&[&one.id, name, &age, &one.description]);
    }
    table.align(Layout::LIST)
}

fn page(extension: &Extension) -> Page {
    let Extension { id, meta, annotations, description } = extension;
    let mut page = annotations::page_head(id, annotations.as_ref(), meta.as_ref());
    page.optional_field("Description", description);
    Layout::PAGE.align(&page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manager_without_lists_is_named() {
        let text = list_error(Status::unimplemented("unknown service")).to_string();
        assert!(text.contains("finds extensions only by their ID"), "{text}");
        assert_eq!(list_error(Status::unavailable("no leader")).to_string(), "no leader");
    }
}
