//! `swarmctl resource`: objects that programs keep in the cluster, of the kinds that extensions register.

use std::{
    io::IsTerminal,
    path::{Path, PathBuf},
};

use clap::{Args, Subcommand};
use prost_types::Any;
use protocol::wire::{
    CreateResourceRequest, GetResourceRequest, ListResourcesRequest, RemoveResourceRequest,
    Resource, UpdateResourceRequest, list_resources_request::Filters,
};
use swarm_client::{
    Client, Error,
    resolve::{by_id, only},
    retry::retry_on_conflict,
};

use crate::{
    annotations::{self, LabelEdits, NewLabels},
    connection::Connection,
    input::{self, READ_BYTES_MAX},
    output::{self, FORMAT_HELP, Format, Listing, docker, json},
    several::{for_each, show_each},
    text::{
        self, Page,
        table::{Layout, Table},
    },
};

/// The resource commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a resource
    Create {
        /// Name, unique among the resources of all kinds
        name: String,
        /// Name of an extension
        #[arg(long)]
        kind: String,
        #[command(flatten)]
        labels: NewLabels,
        #[command(flatten)]
        payload: PayloadSource,
    },
    /// Inspect resources
    Inspect {
        /// IDs or names
        #[arg(required = true)]
        names: Vec<String>,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
        /// Print only the payload, unchanged
        #[arg(long, conflicts_with = "format")]
        payload: bool,
    },
    /// List resources
    Ls(Listing),
    /// Remove resources
    #[command(visible_alias = "rm")]
    Remove {
        /// IDs or names
        #[arg(required = true)]
        names: Vec<String>,
    },
    /// Change the labels or the payload of a resource
    Update {
        /// ID or name
        name: String,
        #[command(flatten)]
        labels: LabelEdits,
        #[command(flatten)]
        payload: PayloadSource,
    },
}

/// The flags that set the payload of a resource.
#[derive(Args)]
pub(crate) struct PayloadSource {
    /// File with the payload; - for standard input
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Type URL that identifies the encoding of the payload
    #[arg(long)]
    type_url: Option<String>,
}

impl PayloadSource {
    /// Reads the file, and returns a function that applies the flags to a payload.
    fn read(self) -> Result<impl Fn(Option<Any>) -> Option<Any>, Error> {
        let value = self.file.as_deref().map(read_whole).transpose()?;
        Ok(move |stored: Option<Any>| {
            if value.is_none() && self.type_url.is_none() {
                return stored;
            }
            let stored = stored.unwrap_or_default();
            let type_url = self.type_url.clone().unwrap_or(stored.type_url);
            Some(Any { type_url, value: value.clone().unwrap_or(stored.value) })
        })
    }
}

fn read_whole(file: &Path) -> Result<Vec<u8>, Error> {
    let data = input::read(Some(file))?;
    if data.len() as u64 >= READ_BYTES_MAX {
        return Err(Error::usage(format!("a payload must be less than {READ_BYTES_MAX} bytes")));
    }
    Ok(data)
}

/// Runs a command. Invalid flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    match command {
        Command::Create { name, kind, labels, payload } => {
            let (annotations, payload) = (Some(labels.named(name)?), payload.read()?(None));
            let request = CreateResourceRequest { annotations, kind, payload };
            let answer = client.await?.control.create_resource(request).await?.into_inner();
            text::print_line(answer.resource.unwrap_or_default().id)
        }
        Command::Inspect { names, payload: true, .. } => {
            let mut client = client.await?;
            for_each(&names, async |name| {
                let payload = find(&mut client, name).await?.payload.unwrap_or_default();
                print_payload(&payload.value)
            })
            .await
        }
        Command::Inspect { names, format, payload: false } => {
            let mut client = client.await?;
            show_each(&names, format, async |name| {
                let found = find(&mut client, name).await?;
                format.print_object("Resource", &found, &page(&found))
            })
            .await
        }
        Command::Ls(flags) => {
            let filters = output::resources(&flags.output.filter)?;
            print_list(&list(&mut client.await?, filters).await?, &flags)
        }
        Command::Remove { names } => {
            let mut client = client.await?;
            for_each(&names, async |name| {
                let resource_id = find(&mut client, name).await?.id;
                client.control.remove_resource(RemoveResourceRequest { resource_id }).await?;
                text::print_line(name)
            })
            .await
        }
        Command::Update { name, labels, payload } => {
            let (edit, replace) = (labels.checked()?, payload.read()?);
            let mut client = client.await?;
            let written = async || {
                let stored = find(&mut client, &name).await?;
                let mut annotations = stored.annotations.unwrap_or_default();
                let payload = replace(stored.payload.clone());
                if !edit(&mut annotations.labels)? && payload == stored.payload {
                    return Err(Error::usage("no changes detected"));
                }
                let request = UpdateResourceRequest {
                    resource_id: stored.id.clone(),
                    resource_version: stored.meta.and_then(|meta| meta.version),
                    annotations: Some(annotations),
                    payload,
                };
                client.control.update_resource(request).await?;
                Ok(stored.id)
            };
            text::print_line(retry_on_conflict(written).await?)
        }
    }
}

fn print_list(found: &[Resource], flags: &Listing) -> Result<(), Error> {
    match flags.template() {
        Some(template) => template.print(docker::all("Resource", found)),
        None if flags.output.format == Format::Json && !flags.quiet => {
            json::print(&json::all("Resource", found))
        }
        None => text::print(&listing(found, flags.quiet)),
    }
}

/// Finds a resource by its ID, else by its name.
async fn find(client: &mut Client, name: &str) -> Result<Resource, Error> {
    let request = GetResourceRequest { resource_id: name.to_owned() };
    let answer = by_id(client.control.get_resource(request).await)?;
    if let Some(found) = answer.and_then(|answer| answer.resource) {
        return Ok(found);
    }
    let filters = Filters { names: vec![name.to_owned()], ..Filters::default() };
    only("resource", name, list(client, filters).await?)
}

async fn list(client: &mut Client, filters: Filters) -> Result<Vec<Resource>, Error> {
    let request = ListResourcesRequest { filters: Some(filters) };
    Ok(client.control.list_resources(request).await?.into_inner().resources)
}

/// Writes a payload as it is, but escapes its control characters for a terminal.
fn print_payload(payload: &[u8]) -> Result<(), Error> {
    match std::io::stdout().is_terminal() {
        true => text::print(&Page::of_document(payload)),
        false => text::raw::to_stdout(payload).map(drop),
    }
}

fn listing(resources: &[Resource], quiet: bool) -> Page {
    if quiet {
        return Page::of_lines(resources.iter().map(|one| &one.id));
    }
    let mut table = Table::new(&["ID", "Name", "Kind", "Created"]);
    for one in resources {
        let name = annotations::name(one.annotations.as_ref());
        table.row(&[&one.id, name, &one.kind, &annotations::age(one.meta.as_ref())]);
    }
    table.align(Layout::LIST)
}

fn page(resource: &Resource) -> Page {
    let Resource { id, meta, annotations, kind, payload } = resource;
    let mut page = annotations::page_head(id, annotations.as_ref(), meta.as_ref());
    page.field("Kind", kind);
    if let Some(Any { type_url, value }) = payload {
        page.optional_field("Type URL", type_url);
        page.field("Payload", format!("{} bytes", value.len()));
    }
    Layout::PAGE.align(&page)
}
