//! `swarmctl cluster`.

mod absent_managers;
mod ca;
mod flags;
mod http_flags;
mod join_token;
mod lock;
mod membership;
mod notifications;
mod operator;
mod operator_grants;
mod page;
#[cfg(test)]
mod tests;

use clap::Subcommand;
use protocol::{
    backup_due,
    finding::FindingCode,
    overlay::RELAY_WARNING,
    settings::CLUSTER,
    swarm::{EndDoubtRequest, GetDoubtRequest, GetDoubtResponse},
    wire::{Cluster, ClusterSpec, ListClustersRequest, list_clusters_request::Filters},
    workload::utc,
};
use serde_json::{Value, json};
use swarm_client::{
    Client, Error,
    diff::{FieldDiff, diff},
    retry::retry_on_conflict,
};

use self::flags::UpdateCluster;
use crate::{
    backup,
    connection::Connection,
    output::{self, CommonFilters, FORMAT_HELP, Format, Listing, docker, json},
    servers::{
        rebuild::{self, RebuildCluster},
        with_shared_logins,
    },
    status, text,
};

/// The cluster commands.
#[derive(Subcommand)]
#[allow(clippy::large_enum_variant, reason = "one value, read once from the command line")]
pub(crate) enum Command {
    /// Write an encrypted backup of the running cluster, and verify it; only --volumes includes the data of volumes
    Backup(backup::BackupArguments),
    /// Print or rotate the root certificate
    Ca(ca::CaArguments),
    /// Create a cluster with this node as its first manager (needs swarmd --idle)
    Init(membership::InitCluster),
    /// Inspect a cluster
    Inspect {
        /// Cluster ID or name
        cluster: String,
        #[arg(long, value_parser = Format::parse, default_value = "table", help = FORMAT_HELP)]
        format: Format,
    },
    /// Add this node to an existing cluster (needs swarmd --idle)
    Join(membership::JoinCluster),
    /// Print the command with which a worker or a manager joins
    JoinToken(join_token::JoinTokenArguments),
    /// Stop the tasks of this node and leave the cluster; local volumes are kept (needs swarmd --idle)
    Leave {
        /// Leave even if this node is a manager
        #[arg(short, long)]
        force: bool,
    },
    /// List clusters
    Ls(Listing),
    /// Manage operators, who use swarmctl from other machines
    #[command(subcommand, arg_required_else_help = true)]
    Operator(operator::OperatorCommand),
    /// Bring a lost cluster back on new servers, with its data, from its recovery file
    Rebuild(RebuildCluster),
    /// Give this node the new address of a manager (needs swarmd --idle)
    Reconnect {
        /// Address of the manager
        #[arg(value_name = "HOST:PORT")]
        manager: String,
    },
    /// Show what needs attention, and exit with an error if anything does
    Status(status::StatusArguments),
    /// Unlock a locked manager; the key is read from standard input
    Unlock,
    /// Print the unlock key of the managers
    UnlockKey(lock::UnlockKeyArguments),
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
        Command::Inspect { cluster, format } => inspect(&mut client.await?, &cluster, format).await,
        Command::Backup(arguments) => backup::run(arguments, connection).await,
        Command::Ca(arguments) => ca::run(arguments, connection).await,
        Command::Operator(command) => operator::run(command, connection).await,
        Command::Init(flags) => membership::init(connection.open_node().await?, flags).await,
        Command::Join(flags) => membership::join(connection.open_node().await?, flags).await,
        Command::Leave { force } => membership::leave(connection.open_node().await?, force).await,
        Command::JoinToken(arguments) => join_token::print(&mut client.await?, arguments).await,
        Command::Rebuild(flags) => with_shared_logins(rebuild::run(flags)).await,
        Command::Reconnect { manager } => {
            membership::reconnect(connection.open_node().await?, manager).await
        }
        Command::Status(arguments) => status::run(client.await?, arguments, None).await,
        Command::Unlock => lock::unlock(connection.open_node().await?).await,
        Command::UnlockKey(arguments) => lock::print_key(&mut client.await?, arguments).await,
        Command::Update(flags) => {
            flags.check()?;
            update(&mut client.await?, &flags).await
        }
    }
}

async fn inspect(client: &mut Client, name: &str, format: Format) -> Result<(), Error> {
    let cluster = client.cluster(name).await?;
    let partition = suspected_partition(client).await;
    let urls = notifications::read(client, &cluster).await;

    match format {
        Format::Template(template) => template.print([docker::object("Cluster", &cluster)]),
        Format::Json => {
            let mut shown = json!({ "cluster": json::of("Cluster", &cluster) });
            if let Some(partition) = partition {
                shown["doubt"] = json::ours("GetDoubtResponse", &partition);
            }
            if let Some(urls) = urls {
                shown["notifications"] = json::ours("NotificationSettings", &urls);
            }
            json::print(&shown)
        }
        Format::Table => {
            let mut shown = page::page(&cluster, partition);
            if let Some(urls) = urls {
                page::add_notifications(&mut shown, &urls);
            }
            text::print(&shown)
        }
    }
}

/// Fails if a leader has dropped a setting that has an effect.
fn check_stored(flag: &str, is_dropped: bool) -> Result<(), Error> {
    if is_dropped {
        return Err(Error::Failed(format!(
            "the leader does not know the setting {flag} and has stored only the others: demote \
             the managers that are Docker engines, then repeat the command"
        )));
    }
    Ok(())
}

/// Fails if the spec that the leader has stored lacks a wanted setting. Docker silently drops the settings
/// that it does not know, which matters only for a value other than the default.
fn check_all_stored(wanted: &ClusterSpec, stored: &ClusterSpec) -> Result<(), Error> {
    // These settings are off by default.
    let lost_on = |wanted, stored: Option<bool>| wanted == Some(true) && stored.is_none();
    check_stored("--encrypt-networks", lost_on(wanted.encrypt_networks, stored.encrypt_networks))?;
    check_stored("--publish-ipv6", lost_on(wanted.publish_ipv6, stored.publish_ipv6))?;
    check_stored("--sticky", lost_on(wanted.require_volumes, stored.require_volumes))?;
    check_stored("for HTTP routes", wanted.http.is_some() && stored.http.is_none())?;

    // These settings are on by default.
    let lost_off = |wanted, stored: Option<bool>| wanted == Some(false) && stored.is_none();
    check_stored("--exec", lost_off(wanted.exec, stored.exec))?;
    check_stored("--task-docker-api", lost_off(wanted.task_docker_api, stored.task_docker_api))
}

/// Applies the flags of `cluster update`, and prints the ID of the cluster. A change of autolock or of the unlock
/// key is complete only when the managers have applied it on disk, so the command waits for that.
async fn update(client: &mut Client, changes: &UpdateCluster) -> Result<(), Error> {
    // The URLs come first, because their test is the step that is most likely to fail.
    if let Some(request) = &changes.notifications.request()? {
        client.cluster(&changes.cluster).await?;
        notifications::set(client, request).await?;
    }

    let id = retry_on_conflict(async || write_spec(client, changes).await).await?;
    // `--replace-silent` is no part of the spec. It ends a suspected partition, which the API calls a doubt, so
    // that the tasks of unresponsive nodes are replaced.
    if changes.replace_silent {
        let ended = client.doubt.end_doubt(EndDoubtRequest {}).await;
        ended.map_err(|status| Error::of_call("suspected partitions", status))?;
    }
    text::print_line(id)?;
    text::report_line("The cluster has the new settings.");

    let rotates_key = changes.rotate_unlock_key;
    if rotates_key || changes.autolock.is_some() {
        let prints_key = rotates_key || changes.autolock == Some(true);
        lock::confirm_change(client, prints_key).await?;
    }
    Ok(())
}

/// Reads a cluster, writes its changed spec, and prints the warnings about the change. Returns the cluster's ID.
/// Fails if Docker has silently dropped a setting that it does not know.
async fn write_spec(client: &mut Client, changes: &UpdateCluster) -> Result<String, Error> {
    let mut cluster = client.cluster(&changes.cluster).await?;
    let before = cluster.spec.take().unwrap_or_default();
    let version = cluster.meta.and_then(|meta| meta.version);
    let mut warnings = changes.dropped_warnings(&before);

    if let Some(request) = changes.request(&cluster.id, version, before.clone()) {
        let wanted = request.spec.clone().unwrap_or_default();
        warnings.extend(client.lost_setting(CLUSTER, &before, &[&wanted]).await);

        let updated = client.control.update_cluster(request).await?.into_inner().cluster;
        let stored = updated.and_then(|cluster| cluster.spec).unwrap_or_default();
        check_all_stored(&wanted, &stored)?;
        report_changes(&before, &stored);
        // A request for a new data key is a number above 0, so 0 means that the leader has dropped the field.
        check_stored("--rotate-data-key", changes.rotate_data_key && stored.data_key_request == 0)?;

        if changes.encrypt_networks == Some(true) {
            warnings.push(wireguard_port_warning(&cluster));
            warnings.push(RELAY_WARNING.to_owned());
        }
    }

    text::findings::print_all(&FindingCode::ClusterSetting.for_each_of(&warnings));
    Ok(cluster.id)
}

/// Names the changed settings on standard error. It leaves out texts, because a URL or an option can be a secret.
fn report_changes(before: &ClusterSpec, after: &ClusterSpec) {
    let due_at = backup_due::get(after);
    if due_at != backup_due::get(before) {
        text::report_line(match due_at {
            Some(time) => format!("The next backup is overdue from {}", utc(time)),
            None => "No backup is expected".to_owned(),
        });
    }

    let without_due_time = |spec: &ClusterSpec| {
        let mut spec = spec.clone();
        backup_due::set(&mut spec, None);
        json::of("ClusterSpec", &spec)
    };
    let changes = diff(&without_due_time(before), &without_due_time(after));

    for FieldDiff { field, after, .. } in changes {
        text::report_line(match after {
            Value::Bool(_) | Value::Number(_) => format!("Changed {field} to {after}"),
            Value::Null => format!("Reset {field}"),
            Value::String(_) | Value::Array(_) | Value::Object(_) => format!("Changed {field}"),
        });
    }
}

/// Names the port that firewalls must allow for encrypted networks.
fn wireguard_port_warning(cluster: &Cluster) -> String {
    let port = membership::wireguard_port(cluster);
    format!("nodes now need UDP port {port}: test that with `swarmctl network check ingress`")
}

/// Returns the suspected partition, if there is one. An error is ignored, so that the rest of the page is
/// shown.
async fn suspected_partition(client: &mut Client) -> Option<GetDoubtResponse> {
    let answer = client.doubt.get_doubt(GetDoubtRequest {}).await.ok()?.into_inner();
    answer.since.is_some().then_some(answer)
}
