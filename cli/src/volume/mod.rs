//! `swarmctl volume`: cluster volumes, and the local volumes of nodes.

mod archive;
pub(crate) mod binding;
mod compression;
mod create;
mod layout;
pub(crate) mod moves;
mod page;
pub(crate) mod restore;
#[cfg(test)]
mod tests;
mod usage;

use std::{collections::BTreeMap, slice};

use clap::{Args, Subcommand};
use protocol::{
    finding::FindingCode,
    swarm::SharedKind,
    swarm::{ListLocalVolumesResponse, LocalVolume, RemoveLocalVolumeRequest},
    wire::{
        CreateVolumeRequest, RemoveVolumeRequest, UpdateVolumeRequest, Volume,
        list_volumes_request::Filters,
    },
};
use serde_json::{Value, json};
use swarm_client::{Client, Error, payload::PayloadKind, retry::retry_on_conflict};

use self::create::{AvailabilityFlag, CreateVolume, items};
use crate::{
    connection::Connection,
    output::{self, CommonFilters, FORMAT_HELP, Format, Listing, docker, json},
    several::{for_each, show_each},
    sharing,
    text::{self, Page},
    value::{self, List},
};

/// The volume commands.
#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a cluster volume with a CSI plugin
    Create(Box<CreateVolume>),
    /// Write the content of a local volume as a tar archive
    Export(archive::ExportVolume),
    /// Fill a local volume from a tar archive, plain or gzip
    Import(archive::ImportVolume),
    /// Inspect volumes
    Inspect {
        /// IDs or names of cluster volumes, or names of local volumes
        #[arg(required = true)]
        volumes: Vec<String>,
        /// Inspect local volumes of this node
        #[arg(long)]
        node: Option<String>,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// List cluster volumes, and the local volumes of all nodes
    Ls {
        #[command(flatten)]
        listing: Listing,
        /// List only the local volumes of this node; --quiet prints their names
        #[arg(long)]
        node: Option<String>,
    },
    /// Move a local volume and its tasks to another node
    Move(moves::MoveVolume),
    /// Let tasks start without the data of a local volume; deletes nothing
    Release {
        /// Volume name
        volume: String,
        /// Node whose copy of the volume is given up, if several nodes have a copy
        #[arg(long)]
        node: Option<String>,
    },
    /// Remove volumes that no task uses, with their data
    #[command(visible_alias = "rm")]
    Remove(RemoveVolumes),
    /// Restore local volumes from a backup
    Restore(restore::RestoreVolumes),
    #[command(flatten)]
    Sharing(sharing::Command),
    /// Update a cluster volume
    Update(UpdateVolume),
    /// Choose which node's copy of a local volume the tasks use
    Use {
        /// Volume name
        volume: String,
        /// Node that has the copy to use
        #[arg(long)]
        node: String,
        /// Switch only the tasks that now use the copy on this node, if replicas have separate data
        #[arg(long, value_name = "NODE")]
        from: Option<String>,
    },
}

/// `volume remove`.
#[derive(Args)]
pub(crate) struct RemoveVolumes {
    /// Volume IDs or names
    #[arg(required = true)]
    volumes: Vec<String>,
    /// Remove local volumes of this node instead of cluster volumes
    #[arg(long)]
    node: Option<String>,
    /// Executor that owns the local volume, if the name is ambiguous
    #[arg(long, requires = "node", value_parser = ["process", "docker"])]
    executor: Option<String>,
    /// Remove a cluster volume even if it is in use; its plugin keeps the data
    #[arg(short, long, conflicts_with = "node")]
    force: bool,
}

/// `volume update`.
#[derive(Args)]
pub(crate) struct UpdateVolume {
    /// Volume ID or name
    volume: String,
    /// Availability: pause blocks new tasks, drain also stops the tasks that use the volume
    #[arg(long, value_enum)]
    availability: Option<AvailabilityFlag>,
    /// Add or update labels (key=value)
    #[arg(long, allow_hyphen_values = true, value_parser = value::pairs)]
    label_add: Option<Vec<List>>,
    /// Remove labels (key)
    #[arg(long, allow_hyphen_values = true)]
    label_rm: Option<Vec<List>>,
}

/// Runs a command. Invalid flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    match command {
        Command::Create(flags) => {
            let mut spec = flags.spec()?;
            let mut client = client.await?;
            for reference in &mut spec.secrets {
                reference.secret = client.payload(PayloadKind::Secret, &reference.secret).await?.id;
            }
            let answer = client.control.create_volume(CreateVolumeRequest { spec: Some(spec) });
            text::print_line(answer.await?.into_inner().volume.unwrap_or_default().id)
        }
        Command::Export(flags) => archive::export(&mut client.await?, flags).await,
        Command::Import(flags) => archive::import(&mut client.await?, flags).await,
        Command::Move(flags) => moves::run(&mut client.await?, flags).await,
        Command::Restore(flags) => restore::run(flags, connection).await,
        Command::Release { volume, node } => {
            let mut client = client.await?;
            let request = binding::request(&mut client, volume, node, None).await?;
            binding::print_change(client.volume_data().release_volume(request).await)
        }
        Command::Use { volume, node, from } => {
            let mut client = client.await?;
            let request = binding::request(&mut client, volume, Some(node), from).await?;
            binding::print_change(client.volume_data().use_volume(request).await)
        }
        Command::Inspect { volumes, node, format } => {
            let (mut client, node) = (client.await?, node.as_deref());
            let mut listed = None;
            show_each(&volumes, format, async |name| {
                inspect(&mut client, name, node, format, &mut listed).await
            })
            .await
        }
        Command::Ls { listing, node } => {
            let filters = output::common(&listing.output.filter)?;
            ls(&mut client.await?, &listing, node.as_deref(), filters).await
        }
        Command::Remove(flags) => {
            let mut client = client.await?;
            for_each(&flags.volumes, async |name| {
                remove(&mut client, name, &flags).await?;
                text::print_line(name)
            })
            .await
        }
        Command::Sharing(command) => {
            sharing::run(SharedKind::SharedVolume, command, &client.await?).await
        }
        Command::Update(flags) => {
            let added = value::labels(&items(flags.label_add.as_deref()))?;
            let mut client = client.await?;
            let id = retry_on_conflict(async || update(&mut client, &flags, &added).await).await?;
            text::print_line(id)
        }
    }
}

async fn ls(
    client: &mut Client,
    listing: &Listing,
    node: Option<&str>,
    wanted: CommonFilters,
) -> Result<(), Error> {
    let mut cluster = Vec::new();
    let mut local = Vec::new();
    let mut movable = Vec::new();

    // Local volumes have no ID.
    if wanted.id_prefixes.is_empty() && (node.is_some() || !listing.quiet) {
        let listed = if listing.quiet {
            client.local_volumes(node).await?
        } else {
            client.measured_local_volumes(node).await?
        };
        movable
            .extend(listed.movable_paths.iter().filter(|path| is_wanted(path, &wanted)).cloned());
        local = print_gaps(listed);
        local.retain(|volume| is_wanted(volume, &wanted));
    }
    if node.is_none() {
        let CommonFilters { id_prefixes, labels, names } = wanted;
        let filters = Filters { id_prefixes, labels, names, ..Filters::default() };
        cluster = client.cluster_volumes(filters).await?;
    }
    if let Some(template) = listing.template() {
        return template.print(docker::all("Volume", &cluster).chain(local_objects(&local)));
    }
    if listing.quiet {
        let ids = cluster.iter().map(|volume| &volume.id);
        let names =
            local.iter().filter(|volume| page::is_reported(volume)).map(|volume| &volume.name);
        return text::print(&Page::of_lines(ids.chain(names)));
    }
    match listing.output.format {
        Format::Json => json::print(&json!({
            "volumes": json::all("Volume", &cluster),
            "local_volumes": local_json(&local),
        })),
        Format::Table | Format::Template(_) => {
            let names = client.volume_nodes(&cluster, &local).await;
            moves::report_listed(&local);
            moves::report_movable(&movable);
            text::print(&page::listing(&cluster, &local, &names))
        }
    }
}

/// Warns of the nodes that did not answer, and returns the volumes of the other nodes.
fn print_gaps(listed: ListLocalVolumesResponse) -> Vec<LocalVolume> {
    text::findings::print_all(&FindingCode::CheckIncomplete.for_each_of(&listed.warnings));
    listed.volumes
}

/// Whether a local volume has one of the names and all of the labels.
fn is_wanted(volume: &LocalVolume, wanted: &CommonFilters) -> bool {
    let has_label = |(key, value): (&String, &String)| {
        volume.labels.get(key).is_some_and(|found| value.is_empty() || found == value)
    };
    (wanted.names.is_empty() || wanted.names.contains(&volume.name))
        && wanted.labels.iter().all(has_label)
}

fn local_objects(volumes: &[LocalVolume]) -> impl Iterator<Item = Value> {
    volumes.iter().map(|volume| docker::ours("LocalVolume", volume))
}

fn local_json(volumes: &[LocalVolume]) -> Value {
    volumes.iter().map(|volume| json::ours("LocalVolume", volume)).collect()
}

/// `listed` keeps the local volumes for the next name, because a listing asks every node.
async fn inspect(
    client: &mut Client,
    name: &str,
    node: Option<&str>,
    format: Format,
    listed: &mut Option<Vec<LocalVolume>>,
) -> Result<(), Error> {
    if node.is_none()
        && let Some(volume) = client.cluster_volume(name).await?
    {
        if let Format::Template(template) = format {
            return template.print([docker::object("Volume", &volume)]);
        }
        if format == Format::Json {
            return json::print(&json!({ "volume": json::of("Volume", &volume) }));
        }
        let names = client.volume_nodes(slice::from_ref(&volume), &[]).await;
        return text::print(&page::cluster_page(&volume, &names));
    }
    if listed.is_none() {
        *listed = Some(print_gaps(client.measured_local_volumes(node).await?));
    }
    let local: Vec<_> = listed.iter().flatten().filter(|one| one.name == name).cloned().collect();
    if local.is_empty() {
        return Err(Error::usage(format!("volume {name} not found")));
    }
    if let Format::Template(template) = format {
        return template.print(local_objects(&local));
    }
    if format == Format::Json {
        return json::print(&json!({ "local_volumes": local_json(&local) }));
    }
    let names = client.volume_nodes(&[], &local).await;
    let mut pages = local.iter().map(|volume| page::local_page(volume, &names));
    let mut shown = pages.next().unwrap_or_default();
    pages.for_each(|page| shown.paragraph(&page));
    text::print(&shown)
}

/// Finds a cluster volume. `hint` says what to do about a local one.
async fn find(client: &mut Client, name: &str, hint: &str) -> Result<Volume, Error> {
    let missing = || Error::usage(format!("cluster volume {name} not found; {hint}"));
    client.cluster_volume(name).await?.ok_or_else(missing)
}

/// Never guesses the node of a local volume: several can have one with the name.
async fn remove(client: &mut Client, name: &str, flags: &RemoveVolumes) -> Result<(), Error> {
    if let Some(node) = &flags.node {
        let request = RemoveLocalVolumeRequest {
            node_id: client.node(node).await?.id,
            name: name.to_owned(),
            executor: flags.executor.clone().unwrap_or_default(),
            ..Default::default()
        };
        text::findings::print_all(
            &FindingCode::DataAtRisk.for_each_of(&client.remove_local_volume(request).await?),
        );
        return Ok(());
    }
    let volume_id = find(client, name, "a local volume needs --node").await?.id;
    client.control.remove_volume(RemoveVolumeRequest { volume_id, force: flags.force }).await?;
    Ok(())
}

/// Returns the ID of the volume.
async fn update(
    client: &mut Client,
    flags: &UpdateVolume,
    added: &BTreeMap<String, String>,
) -> Result<String, Error> {
    let volume = find(client, &flags.volume, "a local volume cannot be updated").await?;
    let mut spec = volume.spec.unwrap_or_default();
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    value::remove_labels(labels, &items(flags.label_rm.as_deref()))?;
    labels.extend(added.clone());
    if let Some(availability) = flags.availability {
        spec.set_availability(availability.into());
    }
    let request = UpdateVolumeRequest {
        volume_id: volume.id.clone(),
        volume_version: volume.meta.and_then(|meta| meta.version),
        spec: Some(spec),
    };
    client.control.update_volume(request).await?;
    Ok(volume.id)
}
