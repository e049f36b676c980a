//! `node add`: makes nodes of servers that are reached over SSH. Each step is skipped if it is done, so a repetition finishes
//! an interrupted command.

use std::{net::Ipv4Addr, path::PathBuf, slice};

use clap::Args;
use protocol::{defaults::DATA_PATH_PORT, remedy, wire::Node};
use swarm_client::{
    Client, Error,
    ssh::{SshContext, SshDestination},
};
use tonic::Code;

use super::{
    addresses::{self, Encryption, TunnelPorts},
    formation,
    installation::{
        Newcomer, check_can_encrypt, check_newcomers, discard_uploads, install_newcomers,
    },
    package::Package,
    saved_context::SavedContext,
    server::{Server, on_all},
};
use crate::{
    connection::{Connection, Selection},
    contexts, text,
};

#[derive(Args)]
#[command(
    after_help = "Example:\n  swarmctl node add --use root@192.0.2.1 root@192.0.2.2 root@192.0.2.3"
)]
pub(crate) struct AddNodes {
    /// Servers, as [USER@]HOST[:PORT]; a user other than root needs sudo without a password
    #[arg(required = true, value_name = "SERVER")]
    servers: Vec<SshDestination>,
    /// Make the saved context the default for later commands
    #[arg(long = "use")]
    becomes_default: bool,
    /// Name of the saved context [default: the host of the first server]
    #[arg(long, value_parser = contexts::parse_name)]
    name: Option<String>,
    /// Create a cluster, even if a default context or a local manager exists
    #[arg(long)]
    new_cluster: bool,
    /// The .deb or .tar.gz file to install [default: the swarmd beside this swarmctl]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Whether a new cluster encrypts its networks [default: true if a server has only a public address]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    encrypt_networks: Option<bool>,
    /// Only install and check the servers, for example to restore a backup on one
    #[arg(long, conflicts_with_all = ["becomes_default", "name", "new_cluster", "encrypt_networks"])]
    install_only: bool,
}

/// The cluster to which the servers are added.
struct TargetCluster {
    client: Client,
    id: String,
    /// Whether the command may still choose its managers.
    is_forming: bool,
}

pub(crate) async fn run(flags: AddNodes, connection: &Connection) -> Result<(), Error> {
    if flags.install_only {
        return Box::pin(install_only(&flags)).await;
    }

    let selected = if flags.new_cluster { None } else { open_selected(connection).await? };
    let mut context_servers = flags.servers_to_save(connection, selected.is_some())?;

    let mut servers = Server::describe_all(&flags.servers).await?;
    let mut cluster = Box::pin(find_cluster(selected, &servers)).await?;
    let is_complete = cluster.as_ref().is_some_and(|cluster| !cluster.is_forming);
    let has_newcomers = servers.iter().any(|server| server.node_id.is_none());
    if flags.new_cluster && is_complete && has_newcomers {
        return Err(Error::usage(
            "some of these servers are in a cluster: leave them out, or drop --new-cluster to add \
             the others to that cluster",
        ));
    }

    // A rehearsal has the ID of the real cluster, whose context must not get its servers.
    if let Some(cluster) = &mut cluster
        && formation::is_rehearsal(&mut cluster.client).await?
    {
        context_servers.clear();
    }

    let mut context = None;
    if !context_servers.is_empty() {
        let cluster_id = cluster.as_ref().map(|cluster| cluster.id.as_str());
        context = Some(SavedContext::find(flags.name.as_deref(), cluster_id, &context_servers)?);
    }

    if let Some(package) = check_newcomers(flags.package.as_deref(), &servers)? {
        Box::pin(admit(&package, flags.encryption(), &mut servers, &mut cluster)).await?;
    }

    let mut cluster = cluster.expect("a server was a member, or has created it");
    Box::pin(complete(&mut cluster, &servers)).await?;
    flags.save_context(context, cluster.id)
}

/// Makes workers of those servers that are in no cluster, and waits for the nodes of all. `package` is the result of
/// [`check_newcomers`].
pub(super) async fn join_newcomers(
    client: &mut Client,
    package: Option<Package>,
    servers: &mut [Server],
) -> Result<(), Error> {
    if let Some(package) = package {
        let id = formation::read_cluster(client).await?.id;
        let mut cluster = Some(TargetCluster { client: client.clone(), id, is_forming: false });

        Box::pin(admit(&package, Encryption::OnPublicAddresses, servers, &mut cluster)).await?;
    }
    await_nodes(client, servers).await
}

/// Installs and joins the servers that are in no cluster, and notes the IDs of their nodes.
async fn admit(
    package: &Package,
    encryption: Encryption,
    servers: &mut [Server],
    cluster: &mut Option<TargetCluster>,
) -> Result<(), Error> {
    let mut tunnels = TunnelPorts { data_path: DATA_PATH_PORT as u16, encryption };
    if let Some(cluster) = cluster {
        tunnels = tunnels_of(cluster, tunnels).await?;
    }

    let newcomers = install_newcomers(package, servers, tunnels.encryption).await?;
    let joined = Box::pin(bring_in(tunnels, &newcomers, cluster)).await?;
    discard_uploads(servers).await;

    for (destination, node_id) in joined {
        let server = servers.iter_mut().find(|server| server.destination == destination);
        server.expect("it was a newcomer").node_id = Some(node_id);
    }
    Ok(())
}

/// Installs the servers without calling any cluster, because the selected one may be lost.
async fn install_only(flags: &AddNodes) -> Result<(), Error> {
    let servers = Server::describe_all(&flags.servers).await?;
    if let Some(member) = servers.iter().find(|server| server.node_id.is_some()) {
        return Err(member.error(
            "it is in a cluster: if that is not needed, run `swarmctl cluster leave` there",
        ));
    }

    if let Some(package) = check_newcomers(flags.package.as_deref(), &servers)? {
        install_newcomers(&package, &servers, Encryption::Unset).await?;
        discard_uploads(&servers).await;
    }
    text::print_line("The servers are installed, and in no cluster.")
}

/// Connects to the cluster that the user has selected. The default socket counts only if it is that of a node.
async fn open_selected(connection: &Connection) -> Result<Option<Client>, Error> {
    let Selection::DefaultSocket(path) = connection.selection()? else {
        return connection.open().await.map(Some).map_err(|error| {
            Error::Failed(format!("{error}; to create another cluster, add --new-cluster"))
        });
    };
    if !path.exists() {
        return Ok(None);
    }

    let mut client = connection.open().await?;
    match client.all_nodes().await {
        Ok(_) => {
            text::report_line("Cluster: that of this machine");
            Ok(Some(client))
        }
        Err(error) if is_idle(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_idle(error: &Error) -> bool {
    error.has_code(Code::FailedPrecondition) && error.to_string().contains("has no cluster")
}

/// Returns the selected cluster, or else that of the servers which are nodes already. Fails if one is in another cluster.
async fn find_cluster(
    selected: Option<Client>,
    servers: &[Server],
) -> Result<Option<TargetCluster>, Error> {
    let members = Vec::from_iter(servers.iter().filter(|server| server.node_id.is_some()));
    let mut client = match selected {
        Some(client) => client,
        None if members.is_empty() => return Ok(None),
        None => {
            let destinations = Vec::from_iter(members.iter().map(|one| one.destination.clone()));
            Box::pin(Client::open_ssh(&SshContext::of(&destinations), true)).await?
        }
    };

    let nodes =
        formation::read_nodes(&mut client).await.map_err(|error| match members.first() {
            Some(member) => {
                member.error(format!("it is in a cluster, which cannot be read: {error}"))
            }
            None => error,
        })?;
    for member in members {
        if nodes.iter().all(|node| member.node_id.as_ref() != Some(&node.id)) {
            return Err(member.in_other_cluster());
        }
    }

    let is_forming = formation::is_forming(&mut client, servers).await?;
    let id = formation::read_cluster(&mut client).await?.id;
    Ok(Some(TargetCluster { client, id, is_forming }))
}

/// Tests the ports, creates the cluster unless it exists, and joins the newcomers. Returns each with the ID of its node.
async fn bring_in(
    tunnels: TunnelPorts,
    newcomers: &[Newcomer<'_>],
    cluster: &mut Option<TargetCluster>,
) -> Result<Vec<(SshDestination, String)>, Error> {
    let mut managers = Vec::new();
    if let Some(cluster) = cluster {
        managers = formation::read_manager_addresses(&mut cluster.client).await?;
        if managers.is_empty() {
            let text = "no manager advertises an IPv4 address: join by hand with `cluster join`";
            return Err(Error::Failed(text.to_owned()));
        }
    }

    let servers = Vec::from_iter(newcomers.iter().map(|newcomer| newcomer.server));
    let addresses = addresses::choose(&servers, &managers, tunnels).await?;
    let encryption = tunnels.encryption.setting_for(&addresses);
    if encryption == Some(true) {
        check_can_encrypt(newcomers)?;
    }

    let mut joining: Vec<(&Server, Ipv4Addr)> = servers.into_iter().zip(addresses).collect();
    let mut joined = Vec::new();
    if cluster.is_none() {
        let (founder, address) = joining.remove(0);
        let (mut client, node_id) = formation::create(founder, address).await?;
        let id = formation::read_cluster(&mut client).await?.id;

        *cluster = Some(TargetCluster { client, id, is_forming: true });
        managers.push(formation::founder_address(address));
        joined.push((founder.destination.clone(), node_id));
    }

    let TargetCluster { client, is_forming, .. } = cluster.as_mut().expect("it exists by now");
    if *is_forming {
        formation::begin(client, encryption).await?;
    }

    let root = formation::read_cluster(client).await?.root_ca.unwrap_or_default();
    let token = root.join_tokens.unwrap_or_default().worker;
    if token.is_empty() {
        return Err(Error::Failed("only an admin can add nodes".to_owned()));
    }

    let joins = joining.iter().map(async |(server, address)| {
        let node_id = formation::join(server, *address, &managers, &token).await?;
        Ok((server.destination.clone(), node_id))
    });
    joined.extend(on_all(joins).await?);
    Ok(joined)
}

/// Returns the ports that a cluster uses. Only one that is forming and has no service yet takes its encryption from `wanted`.
async fn tunnels_of(
    cluster: &mut TargetCluster,
    wanted: TunnelPorts,
) -> Result<TunnelPorts, Error> {
    let stored = formation::read_cluster(&mut cluster.client).await?;
    let own_port = u16::try_from(stored.vxlanudp_port).ok().filter(|port| *port != 0);

    let is_new = cluster.is_forming && !formation::has_services(&mut cluster.client).await?;
    let has_flag = wanted.encryption != Encryption::OnPublicAddresses;

    let encryption = match stored.spec.and_then(|spec| spec.encrypt_networks) {
        _ if is_new && has_flag => wanted.encryption,
        Some(true) => Encryption::On,
        Some(false) => Encryption::Off,
        None if is_new => wanted.encryption,
        None => Encryption::Unset,
    };

    if has_flag && (encryption == Encryption::On) != (wanted.encryption == Encryption::On) {
        return Err(Error::usage(
            "the cluster has another setting than --encrypt-networks: drop the flag, or change \
             the setting with `swarmctl cluster update`",
        ));
    }
    Ok(TunnelPorts { data_path: own_port.unwrap_or(wanted.data_path), encryption })
}

async fn await_nodes(client: &mut Client, servers: &[Server]) -> Result<(), Error> {
    for server in servers {
        let node_id = server.node_id.as_deref().expect("it has joined");
        let is_working = async |_: &mut Client, node: &Node| formation::is_working(node);

        formation::await_node(client, server, node_id, is_working).await?;
    }
    Ok(())
}

/// Waits for the nodes of all servers, and gives a forming cluster its managers.
async fn complete(cluster: &mut TargetCluster, servers: &[Server]) -> Result<(), Error> {
    let client = &mut cluster.client;
    let node_id_of = |server: &Server| server.node_id.clone().expect("it has joined");
    await_nodes(client, servers).await?;

    let nodes = formation::read_nodes(client).await?;
    let managers = nodes.iter().filter(|node| formation::is_meant_to_manage(node));
    let manager_ids = Vec::from_iter(managers.map(|node| node.id.clone()));
    let is_manager = |server: &Server| manager_ids.contains(&node_id_of(server));

    let mut vacancies = 0;
    if cluster.is_forming {
        let eligible = manager_ids.len() + servers.iter().filter(|one| !is_manager(one)).count();
        let wanted = formation::manager_count(nodes.len(), eligible);
        vacancies = wanted.saturating_sub(manager_ids.len());
    }

    for server in servers {
        let is_promoted = !is_manager(server) && vacancies > 0;
        if is_promoted {
            formation::promote(client, &node_id_of(server)).await?;
            await_nodes(client, slice::from_ref(server)).await?;
            vacancies -= 1;
        }

        let role = if is_manager(server) || is_promoted { "manager" } else { "worker" };
        server.report(format!("is a {role}"));
    }

    if cluster.is_forming {
        formation::end(client).await?;
    }
    Ok(())
}

impl AddNodes {
    fn encryption(&self) -> Encryption {
        match self.encrypt_networks {
            Some(true) => Encryption::On,
            Some(false) => Encryption::Off,
            None => Encryption::OnPublicAddresses,
        }
    }

    /// Returns none if the selected cluster is not reached over SSH, because the new workers alone would make no context.
    fn servers_to_save(
        &self,
        connection: &Connection,
        has_selected_cluster: bool,
    ) -> Result<Vec<SshDestination>, Error> {
        let mut servers = Vec::new();

        if has_selected_cluster {
            servers = connection.selection()?.ssh_servers()?;
            if servers.is_empty() && (self.becomes_default || self.name.is_some()) {
                return Err(Error::usage(
                    "--use and --name need a cluster that is reached over SSH: add --context \
                     ssh://USER@MANAGER, or --new-cluster",
                ));
            }
            if servers.is_empty() {
                return Ok(servers);
            }
        }

        servers.extend_from_slice(&self.servers);
        Ok(servers)
    }

    fn save_context(&self, context: Option<SavedContext>, cluster_id: String) -> Result<(), Error> {
        let Some(context) = context else { return text::print_line("The nodes are ready.") };
        let name = &context.name;

        context.save(cluster_id)?;
        if self.becomes_default {
            contexts::set_default(Some(name))?;
        }

        text::print_line(if contexts::default_name()?.as_ref() == Some(name) {
            format!("The nodes are ready, and commands use the context {name}.")
        } else {
            format!(
                "The nodes are ready. Use them with --context {name}, or {}.",
                remedy::use_context(name)
            )
        })
    }
}
