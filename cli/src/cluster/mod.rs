//! `swarmctl cluster`.

mod flags;
mod join_token;
mod membership;
mod page;
#[cfg(test)]
mod tests;

use clap::Subcommand;
use protocol::{
    swarm::{EndDoubtRequest, GetDoubtRequest, GetDoubtResponse},
    unlock_key::UnlockKey,
    wire::{GetUnlockKeyRequest, ListClustersRequest, list_clusters_request::Filters},
};
use swarm_client::{Client, Error, retry::retry_on_conflict};

use serde_json::json;

use self::flags::{ClusterChanges, UpdateCluster};
use crate::{
    connection::Connection,
    output::{self, CommonFilters, FORMAT_HELP, Format, Listing, docker, json},
    text,
};

/// The cluster commands.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "one value, read once from the command line")]
pub(crate) enum Command {
    /// Create a cluster on a node that waits (swarmd --idle)
    Init(membership::InitCluster),
    /// Inspect a cluster
    Inspect {
        /// Cluster ID or name
        cluster: String,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// Join a cluster with a node that waits (swarmd --idle)
    Join(membership::JoinCluster),
    /// Print the command with which a worker or a manager joins
    JoinToken(join_token::JoinTokenArguments),
    /// Stop the tasks of this node and leave the cluster; local volumes stay (swarmd --idle)
    Leave {
        /// Also leave as a manager
        #[arg(short, long)]
        force: bool,
    },
    /// List clusters
    Ls(Listing),
    /// Print the unlock key of the managers
    UnlockKey {
        /// Cluster ID or name
        cluster: String,
    },
    /// Update a cluster
    Update(UpdateCluster),
}

/// Runs a command. Invalid flags are rejected before the client connects.
pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Error> {
    let client = connection.open();
    match command {
        Command::Ls(listing) => {
            let (template, Listing { quiet, output }) = (listing.template(), listing);
            let CommonFilters { id_prefixes, labels, names } = output::common(&output.filter)?;
            let filters = Filters { id_prefixes, labels, names, ..Filters::default() };
            let request = ListClustersRequest { filters: Some(filters) };
            let answer = client.await?.control.list_clusters(request).await?;
            let clusters = answer.into_inner().clusters;
            if let Some(template) = template {
                return template.print(docker::all("Cluster", &page::without_tokens(clusters)));
            }
            match output.format {
                Format::Json if !quiet => json::print(&page::json(clusters)),
                Format::Json | Format::Table | Format::Template(_) => {
                    text::print(&page::listing(&clusters, quiet))
                }
            }
        }
        Command::Inspect { cluster, format } => {
            let mut client = client.await?;
            let cluster = client.cluster(&cluster).await?;
            let partition = suspected_partition(&mut client).await;
            match format {
                Format::Template(template) => template.print([docker::object("Cluster", &cluster)]),
                Format::Json => {
                    let mut shown = json!({ "cluster": json::of("Cluster", &cluster) });
                    if let Some(partition) = partition {
                        shown["doubt"] = json::ours("GetDoubtResponse", &partition);
                    }
                    json::print(&shown)
                }
                Format::Table => text::print(&page::page(&cluster, partition)),
            }
        }
        Command::Init(flags) => membership::init(client.await?, flags).await,
        Command::Join(flags) => membership::join(client.await?, flags).await,
        Command::Leave { force } => membership::leave(client.await?, force).await,
        Command::JoinToken(arguments) => join_token::print(&mut client.await?, arguments).await,
        // A manager serves one cluster, so the argument is ignored.
        Command::UnlockKey { .. } => text::print_line(unlock_key(&mut client.await?).await?),
        Command::Update(flags) => {
            let (cluster, changes) = flags.changes()?;
            update(&mut client.await?, &cluster, &changes).await
        }
    }
}

/// Fails if a leader has dropped a setting that turns something off.
fn check_stored(flag: &str, wanted: Option<bool>, stored: Option<bool>) -> Result<(), Error> {
    if wanted == Some(false) && stored.is_none() {
        return Err(Error::Failed(format!(
            "the leader does not know the setting {flag} and has stored only the others: upgrade all \
             managers, then repeat the command"
        )));
    }
    Ok(())
}

async fn update(client: &mut Client, name: &str, changes: &ClusterChanges) -> Result<(), Error> {
    let written = async || {
        let cluster = client.cluster(name).await?;
        let spec = cluster.spec.unwrap_or_default();
        let warnings = changes.dropped_warnings(&spec);
        let cluster_version = cluster.meta.and_then(|meta| meta.version);
        if let Some(request) = changes.request(&cluster.id, cluster_version, spec) {
            let wanted = request.spec.clone().unwrap_or_default();
            let updated = client.control.update_cluster(request).await?.into_inner().cluster;
            let stored = updated.and_then(|cluster| cluster.spec).unwrap_or_default();
            check_stored("--exec", wanted.exec, stored.exec)?;
            check_stored("--task-docker-api", wanted.task_docker_api, stored.task_docker_api)?;
        }
        text::warn(&warnings);
        Ok(cluster.id)
    };
    let id = retry_on_conflict(written).await?;
    if changes.replace_silent {
        let ended = client.doubt.end_doubt(EndDoubtRequest {}).await;
        ended.map_err(|status| Error::of_call("suspected partitions", status))?;
    }
    text::print_line(id)?;
    if changes.rotation.manager_unlock_key {
        text::print_line(unlock_key(client).await?)?;
    }
    Ok(())
}

/// Returns the suspected partition, if there is one. An error is ignored, so that the rest of the page is
/// shown.
async fn suspected_partition(client: &mut Client) -> Option<GetDoubtResponse> {
    let answer = client.doubt.get_doubt(GetDoubtRequest {}).await.ok()?.into_inner();
    answer.since.is_some().then_some(answer)
}

async fn unlock_key(client: &mut Client) -> Result<String, Error> {
    let answer = client.authority.get_unlock_key(GetUnlockKeyRequest {}).await;
    let answer = answer.map_err(|status| Error::of_call("unlock keys", status))?.into_inner();
    if answer.unlock_key.is_empty() {
        return Ok("Managers not auto-locked".to_owned());
    }
    let key = <[u8; 32]>::try_from(&answer.unlock_key[..]).map(UnlockKey).map_err(|_| {
        Error::Failed(format!("an unlock key has 32 bytes, not {}", answer.unlock_key.len()))
    })?;
    Ok(format!("Managers auto-locked.  Unlock key: {key}"))
}
