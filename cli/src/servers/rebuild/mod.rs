//! `cluster rebuild`: brings a lost cluster back on new servers, from its recovery file alone. Each step is skipped if it is
//! done, so a repetition finishes an interrupted command.

mod closing;
mod data;
mod founder;
mod saved_cluster;

use std::path::PathBuf;

use backup::recovery_file;
use clap::Args;
use futures_util::future::try_join_all;
use protocol::{
    finding::FindingCode,
    swarm::{
        AddManagerAddressRequest, BackupKeys, BackupStanding, RebalanceRequest, ServiceSummary,
        local_node_client::LocalNodeClient,
    },
    wire::{Node, NodeRole},
};
use swarm_client::{Client, Error, ssh::SshDestination};

use self::{
    closing::{Closing, ContextChoice},
    founder::{Founding, RebuildNote},
    saved_cluster::{SavedNode, pair},
};
use super::{
    add,
    formation::{self, is_ready},
    handover::{self, Inheritance},
    installation,
    server::Server,
};
use crate::{accept::AcceptedHarms, backup::calls, contexts, text};

#[derive(Args)]
#[command(
    after_help = "Example:\n  swarmctl cluster rebuild recovery.json root@192.0.2.4 root@192.0.2.5 root@192.0.2.6"
)]
pub(crate) struct RebuildCluster {
    /// Recovery file that `swarmctl backup init` has written
    recovery_file: PathBuf,
    /// New servers, as for `node add`, and the workers that have survived
    #[arg(required = true, value_name = "SERVER")]
    servers: Vec<SshDestination>,
    /// Build a copy beside the running cluster, which sends no notifications and never writes a backup
    #[arg(long)]
    rehearse: bool,
    /// Make the saved context the default for later commands
    #[arg(long = "use", conflicts_with = "rehearse")]
    becomes_default: bool,
    /// Name of the saved context, if the cluster has none on this machine [default: the host of the first server]
    #[arg(long, value_parser = contexts::parse_name, conflicts_with = "rehearse")]
    name: Option<String>,
    /// The .deb or .tar.gz file to install [default: the swarmd beside this swarmctl]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
    /// Do not ask: the old servers are off, and all changes after the last backup may be lost
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    accepted: AcceptedHarms,
}

impl RebuildCluster {
    /// A rehearsal has the ID of the real cluster, so it gets no context that could be taken for the real one.
    fn context_choice(&self) -> Option<ContextChoice<'_>> {
        (!self.rehearse).then(|| ContextChoice {
            name: self.name.as_deref(),
            servers: &self.servers,
            becomes_default: self.becomes_default,
        })
    }
}

/// A node of the backup that does not return.
struct LostNode<'l> {
    saved: &'l SavedNode,
    successor: Option<&'l Server>,
}

pub(crate) async fn run(flags: RebuildCluster) -> Result<(), Error> {
    let keys = recovery_file::read(&flags.recovery_file)
        .map_err(|error| Error::Failed(error.to_string()))?;
    let mut servers = Server::describe_all(&flags.servers).await?;

    let (position, note) = Box::pin(find_or_restore_founder(&flags, &keys, &servers)).await?;
    servers[position].run(&["start_daemon"]).await?;
    let client = &mut formation::connect(&servers[position]).await?;
    check_is_same_backup(client, &servers[position], &keys).await?;
    check_is_unfinished(client, &servers[position]).await?;
    servers[position].node_id = Some(client.node_id.clone());

    let closing = Closing::read(client, flags.context_choice(), &servers[position]).await?;
    Box::pin(gather_servers(client, &flags, &note, &mut servers)).await?;

    let lost = find_lost_nodes(client, &note, &servers).await?;
    Box::pin(replace_lost_nodes(client, &flags, &note, &lost, &servers)).await?;
    closing.save_context()?;

    Box::pin(data::bring_back(client, &flags, &lost, &closing.founder_url)).await?;

    let services = handover::active_services(client).await?;
    let outcome = handover::await_services(client, &services).await;
    spread(client, &services).await;
    text::print(&closing.remaining_steps())?;

    // A repetition could do nothing for a service that does not run, and the note would let it remove nodes without asking.
    servers[position].run(&["end_rebuild"]).await?;
    outcome.map_err(|error| {
        Error::Failed(format!("the rebuild is complete, but not all services run: {error}"))
    })
}

/// Returns the position of the server that is the restored manager, and its note.
async fn find_or_restore_founder(
    flags: &RebuildCluster,
    keys: &BackupKeys,
    servers: &[Server],
) -> Result<(usize, RebuildNote), Error> {
    for (position, server) in servers.iter().enumerate() {
        let Some(note) = RebuildNote::on(server) else { continue };

        if note.is_rehearsal != flags.rehearse {
            let (kind, change) =
                if note.is_rehearsal { ("rehearsal", "add") } else { ("rebuild", "drop") };
            return Err(server.error(format!(
                "it has an unfinished {kind}: {change} --rehearse to continue that, or run \
                 `swarmctl cluster leave --force` on its servers"
            )));
        }
        server.report("has the restored state already");
        return Ok((position, note));
    }

    let founding = Founding {
        keys,
        package: flags.package.as_deref(),
        context_name: flags.name.as_deref(),
        is_rehearsal: flags.rehearse,
        is_confirmed: flags.yes,
    };
    founding.run(servers).await
}

/// Fails if an unfinished rebuild has begun with the recovery file of another cluster.
async fn check_is_same_backup(
    client: &mut Client,
    founder: &Server,
    keys: &BackupKeys,
) -> Result<(), Error> {
    let stored = calls::keys(client).await.map_err(|error| founder.error(error))?;

    if stored.is_some_and(|stored| stored.passphrase != keys.passphrase) {
        return Err(founder.in_other_cluster());
    }
    Ok(())
}

/// Fails if the cluster has gone into use since an interrupted command has left its note.
async fn check_is_unfinished(client: &mut Client, founder: &Server) -> Result<(), Error> {
    let list = calls::list(client, None).await.map_err(|error| founder.error(error))?;

    if !list.destination.is_empty() && list.standing() == BackupStanding::Writer {
        return Err(founder.error(
            "its cluster makes backups again, so its rebuild is over: use `swarmctl node replace` \
             for a lost server, and `swarmctl restore` for data",
        ));
    }
    Ok(())
}

/// Joins the blank servers, and leads the workers that have survived to the new manager.
async fn gather_servers(
    client: &mut Client,
    flags: &RebuildCluster,
    note: &RebuildNote,
    servers: &mut [Server],
) -> Result<(), Error> {
    let nodes = formation::read_nodes(client).await?;
    let managers = formation::read_manager_addresses(client).await?;

    for server in &*servers {
        let Some(id) = server.node_id.as_ref().filter(|id| **id != client.node_id) else {
            continue;
        };
        if nodes.iter().all(|node| node.id != *id) {
            return Err(server.in_other_cluster());
        }
        if note.saved.node(id).is_none() {
            continue;
        }
        if flags.rehearse || server.is_manager() {
            return Err(server.error("it is a node of the earlier cluster: leave it out"));
        }

        server.report("has survived, and is reconnected");
        let mut node = LocalNodeClient::new(formation::connect(server).await?.channel);
        for manager in &managers {
            let request = AddManagerAddressRequest { address: manager.to_string() };
            node.add_manager_address(request)
                .await
                .map_err(|status| server.error(status.message()))?;
        }
    }

    let package = installation::check_newcomers(flags.package.as_deref(), servers)?;
    add::join_newcomers(client, package, servers).await
}

/// Returns the nodes of the backup that have not returned, each with its successor. A repetition finds the same pairs.
async fn find_lost_nodes<'l>(
    client: &mut Client,
    note: &'l RebuildNote,
    servers: &'l [Server],
) -> Result<Vec<LostNode<'l>>, Error> {
    let nodes = formation::read_nodes(client).await?;
    let has_returned = |saved: &SavedNode| {
        let is_back = |node: &Node| node.id == saved.id && is_ready(node);
        saved.id == client.node_id || nodes.iter().any(is_back)
    };
    let lost = Vec::from_iter(note.saved.nodes.iter().filter(|saved| !has_returned(saved)));

    let is_new =
        |server: &&Server| server.node_id.as_ref().is_some_and(|id| note.saved.node(id).is_none());
    let mut new_servers = Vec::from_iter(servers.iter().filter(is_new));
    new_servers.sort_by_key(|server| {
        (note.rank_of(&server.destination.to_string()), server.node_id.clone())
    });
    let successors = pair(&lost, &Vec::from_iter(new_servers.iter().map(|one| one.hostname())));

    let pairs = lost.into_iter().zip(successors);
    Ok(pairs
        .map(|(saved, position)| LostNode {
            saved,
            successor: position.map(|one| new_servers[one]),
        })
        .collect())
}

/// Passes the roles and the labels on, and removes the lost nodes.
async fn replace_lost_nodes(
    client: &mut Client,
    flags: &RebuildCluster,
    note: &RebuildNote,
    lost: &[LostNode<'_>],
    servers: &[Server],
) -> Result<(), Error> {
    let plans = lost.iter().map(async |node| {
        handover::plan(&mut client.clone(), &node.saved.id, node.successor).await
    });
    let plans = try_join_all(plans).await?;

    for (node, plan) in lost.iter().zip(&plans) {
        if let Some(address) = handover::answering_address(plan, servers) {
            check_may_remove(node.saved, address, flags)?;
        }
    }

    // Two managers fail more often than one, so the founder stays alone unless the cluster had two before.
    let heirs = lost.iter().filter(|node| node.saved.is_manager() && node.successor.is_some());
    let reaches_three_managers = heirs.count() >= 2;
    let had_two_managers = note.saved.nodes.iter().filter(|node| node.is_manager()).count() == 2;
    let promotes = reaches_three_managers || had_two_managers;

    for LostNode { saved, successor } in lost {
        let Some(server) = successor else {
            text::report_line(format!(
                "No server gets the role and the labels of {}",
                saved.hostname
            ));
            continue;
        };

        let role =
            if saved.is_manager() && promotes { NodeRole::Manager } else { NodeRole::Worker };
        handover::inherit(client, server, &Inheritance { labels: saved.labels.clone(), role })
            .await?;

        let role = role.as_str_name().to_lowercase();
        server.report(format!("takes the place of {}, as a {role}", saved.hostname));
    }

    for (node, plan) in lost.iter().zip(&plans) {
        text::findings::print_all(&plan.findings);
        handover::remove_node(client, &node.saved.id).await?;
    }
    Ok(())
}

/// Fails for an old node whose server answers, because a removed node cannot bring its newer data back.
fn check_may_remove(node: &SavedNode, address: &str, flags: &RebuildCluster) -> Result<(), Error> {
    let code = FindingCode::SecondWriter.name();
    if flags.rehearse || flags.accepted.codes.iter().any(|accepted| accepted == code) {
        return Ok(());
    }

    let way_back = if node.is_manager() { "" } else { "add it to this command, or " };
    Err(Error::Failed(format!(
        "the server of {} still answers at {address}, so it may have newer data, and its tasks may \
         still write: {way_back}switch it off and repeat this command. To go on all the same, add \
         --accept {code}",
        node.hostname
    )))
}

/// Spreads the replicas, which have all started on the founder before the other servers joined.
async fn spread(client: &mut Client, services: &[ServiceSummary]) {
    for service in services.iter().filter(|service| service.desired > 1 && !service.is_global) {
        let request = RebalanceRequest { service_id: service.id.clone(), dry_run: false };

        match client.updates.rebalance(request).await {
            Ok(answer) if answer.get_ref().moves.is_empty() => {}
            Ok(_) => text::report_line(format!("Spreading the replicas of {}", service.name)),
            Err(status) => {
                let statement = format!("is not spread over the nodes: {}", status.message());
                let finding = FindingCode::NodeChange.of_service(&service.name, statement);
                text::findings::print(&[finding]);
            }
        }
    }
}
