//! `node replace`: gives the role, the labels, the data and the services of a dead server to others, and removes its node.

mod old_node;
mod replacement;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use protocol::{
    finding::{Finding, FindingCode},
    wire::Node,
};
use swarm_client::{Client, Error, ssh::SshDestination};
use tokio::time::timeout;

use self::{
    old_node::{OldNode, find_old_node},
    replacement::Replacement,
};
use super::{
    add,
    formation::{self, is_meant_to_manage},
    handover, installation,
    server::Server,
    surviving_context::SurvivingContext,
};
use crate::{accept::AcceptedHarms, connection::Connection, text};

/// How long the command waits for a leader at its start.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

const WITHOUT_LEADER: &str = "if more than half of the managers are lost, first run `swarmctl cluster init \
     --force-new-cluster` on one that is left; if all are lost, use `swarmctl cluster rebuild`";

#[derive(Args)]
#[command(after_help = "Example:\n  swarmctl node replace server-2 root@192.0.2.9")]
pub(crate) struct ReplaceNode {
    /// ID or name of the node whose server is lost
    node: String,
    /// Server that takes its place, as for `node add`; it may be a node already [default: the leader selects remaining nodes]
    #[arg(value_name = "SERVER")]
    successor: Option<SshDestination>,
    /// The .deb or .tar.gz file to install [default: the swarmd beside this swarmctl]
    #[arg(long, value_name = "FILE", requires = "successor")]
    package: Option<PathBuf>,
    /// Do not ask: the old server is off, and its writes after the last snapshots may be lost
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    accepted: AcceptedHarms,
}

pub(crate) async fn run(flags: ReplaceNode, connection: &Connection) -> Result<(), Error> {
    let (mut client, nodes) = connect(connection).await?;
    let client = &mut client;
    let old = find_old_node(client, &nodes, &flags.node).await?;

    let mut successors = Server::describe_all(flags.successor.as_slice()).await?;
    if let Some(server) = successors.first() {
        check_successor(server, &old, &nodes)?;
    }
    let context = SurvivingContext::survey(connection, client).await?;

    // An earlier command may have removed the node, whose services are then no longer known. All are awaited instead.
    let mut services = None;
    if nodes.iter().any(|node| node.id == old.id) {
        let checking =
            Replacement::check(client, &old, &flags.node, &flags.accepted, &successors, &context);
        let replacement = Box::pin(checking).await?;
        let package = installation::check_newcomers(flags.package.as_deref(), &successors)?;
        replacement.confirm(successors.first(), flags.yes).await?;
        services = Some(replacement.plan.services.clone());

        Box::pin(add::join_newcomers(client, package, &mut successors)).await?;
        Box::pin(replacement.execute(client, successors.first())).await?;
    }

    let nodes = formation::read_nodes(client).await?;
    context.update(&nodes, &[&old.name, &old.address], flags.successor.as_ref())?;
    text::findings::print_all(&remaining_steps(&old, &nodes));

    let mut awaited = handover::active_services(client).await?;
    awaited.retain(|service| services.as_ref().is_none_or(|names| names.contains(&service.name)));
    handover::await_services(client, &awaited).await.map_err(|error| {
        Error::Failed(format!("{} is replaced, but not all of its services run: {error}", old.name))
    })?;

    formation::set_label(client, &old.label_key(), None).await?;
    text::print_line(format!("{} is replaced, and its services run.", old.name))
}

/// Connects to the cluster and lists its nodes, which needs a leader.
async fn connect(connection: &Connection) -> Result<(Client, Vec<Node>), Error> {
    let attempt = async {
        let mut client = connection.open().await?;

        // The usual retries would keep the remedy from the user for minutes.
        let reading = timeout(ELECTION_TIMEOUT, formation::read_nodes(&mut client)).await;
        let silence = |_| Error::Failed(format!("no leader has answered for {ELECTION_TIMEOUT:?}"));
        let nodes = reading.map_err(silence)??;
        Ok((client, nodes))
    };

    attempt.await.map_err(|error| match error {
        Error::Connection(_) | Error::Failed(_) => {
            Error::Failed(format!("{error}; {WITHOUT_LEADER}"))
        }
        Error::Status(_) | Error::Usage(_) | Error::Output(_) => error,
    })
}

fn check_successor(server: &Server, old: &OldNode, nodes: &[Node]) -> Result<(), Error> {
    match &server.node_id {
        Some(id) if *id == old.id => Err(server.error(format!(
            "it is the server of {}, which therefore is not lost: start swarmd there, and read \
             `journalctl -u swarmd`",
            old.name
        ))),
        Some(id) if nodes.iter().all(|node| node.id != *id) => Err(server.in_other_cluster()),
        Some(_) | None => Ok(()),
    }
}

/// Names what only the operator can do.
fn remaining_steps(old: &OldNode, nodes: &[Node]) -> Vec<Finding> {
    let mut findings = Vec::new();

    let manager_count = nodes.iter().filter(|node| is_meant_to_manage(node)).count();
    if old.was_manager && manager_count == 2 {
        findings.push(FindingCode::QuorumAtRisk.general(formation::TWO_MANAGERS_REMAIN));
    }

    let has_address = |node: &Node| node.status.as_ref().is_some_and(|own| own.addr == old.address);
    if !nodes.iter().any(has_address) {
        let contexts =
            if old.was_manager { ", and in the contexts of operators' keys" } else { "" };
        findings.push(FindingCode::NodeChange.general(format!(
            "replace the address of {} in your DNS records or your load balancer{contexts}",
            old.name
        )));
    }
    findings
}
