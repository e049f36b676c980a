//! `node replace`: gives the role, the labels, the data and the services of a dead server to others, and removes its node.
//!
//! The demotion and the removal erase what a repeated command has to know. So a label of the cluster keeps that, from the first
//! change of the old node until the end of the command.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::Args;
use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    swarm::{HandoverPlan, LostData, PlannedRestore, RestoreRequest, restore_request::Scope},
    wire::{Node, NodeRole, NodeSpec},
};
use serde::{Deserialize, Serialize};
use swarm_client::{
    Client, Error,
    object::node::{is_down, name},
    ssh::SshDestination,
};
use tokio::time::{Instant, sleep};

use super::{
    add,
    formation::{self, is_meant_to_manage, is_ready},
    handover::{self, Inheritance},
    server::Server,
    surviving_context::SurvivingContext,
};
use crate::{
    accept::{self, AcceptedHarms},
    backup::{calls, restore::Restoration},
    connection::Connection,
    text,
};

/// The ID of the old node follows.
const RECORD_LABEL: &str = "swarm.cluster.replacing.";

/// How long the leader may take to find a silent node down, or to take the vote of a demoted one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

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

/// What the label of the cluster says about the old node.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
struct OldNode {
    id: String,
    name: String,
    address: String,
    was_manager: bool,
}

impl OldNode {
    fn of(node: &Node) -> Self {
        Self {
            id: node.id.clone(),
            name: name(node).to_owned(),
            address: node.status.clone().unwrap_or_default().addr,
            was_manager: is_meant_to_manage(node),
        }
    }

    fn label_key(&self) -> String {
        format!("{RECORD_LABEL}{}", self.id)
    }
}

/// The checked replacement of a node that is still in the cluster.
struct Replacement<'r> {
    old: &'r OldNode,
    labels: BTreeMap<String, String>,
    plan: HandoverPlan,
    restore: Option<Restoration>,
    /// The data that the restore does not bring back.
    abandoned: Vec<LostData>,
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

    // An earlier command may have removed the node, whose services are then no longer known.
    let mut services = None;
    if nodes.iter().any(|node| node.id == old.id) {
        let replacement =
            Box::pin(Replacement::check(client, &old, &flags, &successors, &context)).await?;
        let package = add::check_newcomers(flags.package.as_deref(), &successors)?;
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
    let outcome = handover::await_services(client, &awaited).await;

    formation::set_label(client, &old.label_key(), None).await?;
    outcome.map_err(|error| {
        Error::Failed(format!("{} is replaced, but not all of its services run: {error}", old.name))
    })?;
    text::print_line(format!("{} is replaced, and its services run.", old.name))
}

/// Connects to the cluster and lists its nodes, which needs a leader.
async fn connect(connection: &Connection) -> Result<(Client, Vec<Node>), Error> {
    let attempt = async {
        let mut client = connection.open().await?;
        let nodes = formation::read_nodes(&mut client).await?;
        Ok((client, nodes))
    };

    attempt.await.map_err(|error| match error {
        Error::Connection(_) | Error::Failed(_) => {
            Error::Failed(format!("{error}; {WITHOUT_LEADER}"))
        }
        Error::Status(_) | Error::Usage(_) | Error::Output(_) => error,
    })
}

async fn find_old_node(client: &mut Client, nodes: &[Node], named: &str) -> Result<OldNode, Error> {
    let labels = formation::read_labels(client).await?;
    let records = read_records(&labels);

    match select_old_node(nodes, &records, named) {
        Some(old) => Ok(old),
        None => Ok(OldNode::of(&client.node(named).await?)),
    }
}

fn read_records(labels: &BTreeMap<String, String>) -> Vec<OldNode> {
    let ours = labels.iter().filter(|(key, _)| key.starts_with(RECORD_LABEL));

    ours.filter_map(|(_, value)| serde_json::from_str(value).ok()).collect()
}

/// Returns the only silent node with a name, or else the one that an unfinished command has removed. Its successor may have
/// the same name.
fn select_old_node(nodes: &[Node], records: &[OldNode], named: &str) -> Option<OldNode> {
    let is_named = |old: &OldNode| old.id == named || old.name == named;
    let silent = nodes.iter().filter(|node| !is_ready(node)).map(OldNode::of);

    match &Vec::from_iter(silent.filter(is_named))[..] {
        [only] => Some(records.iter().find(|old| old.id == only.id).unwrap_or(only).clone()),
        [] => {
            let mut removed = records.iter().filter(|old| nodes.iter().all(|one| one.id != old.id));
            removed.find(|old| is_named(old)).cloned()
        }
        [..] => None,
    }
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

/// Fails if a node is ready. `named` is its name or ID for the advice.
fn check_is_lost(node: &Node, named: &str) -> Result<(), Error> {
    if !is_ready(node) {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "node {} is up, so it can leave without a loss of data: run {}. If its server has only \
         just failed, repeat this command when `swarmctl node ls` shows it as DOWN",
        name(node),
        remedy::drain_node(named)
    )))
}

/// Reads a node until a check passes, or the leader has had its time.
async fn poll_node(
    client: &mut Client,
    id: &str,
    check: impl Fn(&Node) -> bool,
) -> Result<Node, Error> {
    let deadline = Instant::now() + LEADER_TIMEOUT;

    loop {
        let node = client.until_answered(async |client| client.node(id).await).await?;
        if check(&node) || Instant::now() >= deadline {
            return Ok(node);
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl<'r> Replacement<'r> {
    /// Fails unless the node is lost, and its data can come back or is given up.
    async fn check(
        client: &mut Client,
        old: &'r OldNode,
        flags: &ReplaceNode,
        successors: &[Server],
        context: &SurvivingContext,
    ) -> Result<Self, Error> {
        // After an election, the state of every node is unknown for a moment.
        let node = poll_node(client, &old.id, |node| is_ready(node) || is_down(node)).await?;
        check_is_lost(&node, &flags.node)?;

        let plan = handover::plan(client, &old.id, successors.first()).await?;
        let by_ssh = context.destination_of(&old.id).map(ToString::to_string);
        let answering = by_ssh.as_deref().or(handover::answering_address(&plan, successors));
        let mut harms = Vec::from_iter(answering.map(|address| still_answers(old, address)));

        let mut restore = None;
        if !plan.data.is_empty() && calls::keys(client).await?.is_some() {
            restore =
                handover::plan_restore(client, restore_request(old, successors.first())).await?;
        }
        let abandoned = unsaved_data(&plan, restore.as_ref().map(Restoration::planned));
        harms.extend(abandoned.iter().map(|data| {
            let remedy =
                "bring that server back, or first restore a backup that you have made by hand";
            handover::describe_unsaved(data, &old.name).with_remedy(remedy)
        }));

        if let Some(restore) = &mut restore {
            if abandoned.is_empty() {
                restore.check_refusals()?;
            }
            restore.name_unused_old_snapshot(client).await;
            // They explain why the snapshots lack that data.
            text::findings::print_all(
                &FindingCode::BackupIncomplete.for_each_of(&restore.take_refusals()),
            );
        }
        accept::check(&harms, &flags.accepted.codes)?;
        check_data_has_a_node(&plan, &abandoned)?;

        let labels = node.spec.unwrap_or_default().annotations.unwrap_or_default().labels;
        Ok(Self { old, labels, plan, restore, abandoned })
    }

    /// Shows what happens, and asks the user.
    async fn confirm(&self, successor: Option<&Server>, is_confirmed: bool) -> Result<(), Error> {
        let name = &self.old.name;
        let role = if self.old.was_manager { "manager" } else { "worker" };
        let labels =
            Vec::from_iter(self.labels.iter().map(|(key, value)| format!("{key}={value}")));
        let labels =
            if labels.is_empty() { String::new() } else { format!(" with {}", labels.join(", ")) };

        text::report_line(match successor {
            Some(server) => {
                format!("{} takes the place of {name}, a {role}{labels}.", server.destination)
            }
            None => format!(
                "The remaining nodes get the data and the services of {name}, and keep their roles \
                 and labels. {name} was a {role}{labels}."
            ),
        });

        let mut findings = self.plan.findings.clone();
        findings.extend(self.abandoned.iter().map(|data| handover::describe_unsaved(data, name)));
        text::findings::print_all(&findings);

        let question = format!("Is the server of {name} off, and shall it be replaced?");
        match &self.restore {
            Some(restore) => restore.confirm(&question, is_confirmed).await,
            None => handover::confirm(&question, is_confirmed).await,
        }
    }

    async fn execute(self, client: &mut Client, successor: Option<&Server>) -> Result<(), Error> {
        let old = self.old;

        // The node may have returned during the question or the installation.
        let node = poll_node(client, &old.id, |node| is_ready(node) || is_down(node)).await?;
        check_is_lost(&node, &old.id)?;

        let record = serde_json::to_string(old).expect("it has only plain values");
        formation::set_label(client, &old.label_key(), Some(&record)).await?;

        // With the dead voter, a further one would raise the number of votes that a majority needs.
        take_vote(client, &node).await?;
        if let Some(server) = successor {
            let role = if old.was_manager { NodeRole::Manager } else { NodeRole::Worker };
            let inheritance = Inheritance { labels: self.labels.clone(), role };
            handover::inherit(client, server, &inheritance).await?;
        }

        if let Some(mut restore) = self.restore {
            restore.request = restore_request(old, successor);
            Box::pin(restore.run(client)).await.map_err(|error| {
                Error::Failed(format!("{error}. {} is not removed: repeat this command", old.name))
            })?;
        }
        handover::move_services(client, &old.id, successor, &self.abandoned).await?;

        handover::remove_node(client, &old.id).await?;
        text::report_line(format!("Removed the node {}", old.name));
        Ok(())
    }
}

/// Demotes a lost node if it has a vote. One that a forced recovery has left out keeps its role, and so its copy of the state.
async fn take_vote(client: &mut Client, lost: &Node) -> Result<(), Error> {
    let has_no_vote = |node: &Node| node.manager_status.is_none();
    if has_no_vote(lost) {
        return Ok(());
    }

    let demote = |spec: &mut NodeSpec| spec.set_desired_role(NodeRole::Worker);
    formation::change_node(client, &lost.id, demote).await?;
    if has_no_vote(&poll_node(client, &lost.id, has_no_vote).await?) {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "{} is demoted, but still has its vote: see `swarmctl cluster status`, and repeat this \
         command",
        name(lost)
    )))
}

fn restore_request(old: &OldNode, successor: Option<&Server>) -> RestoreRequest {
    let successor_id = successor.and_then(|server| server.node_id.clone());

    RestoreRequest {
        scope: Some(Scope::LostNodeId(old.id.clone())),
        successors: successor_id.map(|id| (old.id.clone(), id)).into_iter().collect(),
        ..Default::default()
    }
}

fn still_answers(old: &OldNode, address: &str) -> Finding {
    let message = format!(
        "the server of {} still answers at {address}, so it may have newer data, and its tasks may \
         still write",
        old.name
    );

    let finding = FindingCode::SecondWriter.about(&old.name, message);
    finding.with_remedy("start or reconnect its swarmd, or switch it off").as_harm()
}

/// Returns the data that neither a restore nor the other members of a group bring back.
fn unsaved_data(plan: &HandoverPlan, restore: Option<&PlannedRestore>) -> Vec<LostData> {
    let groups = restore.iter().flat_map(|planned| &planned.steps).flat_map(|step| &step.group);
    let restored = Vec::from_iter(groups.flat_map(|group| group.names()));

    let unsaved = plan.data.iter().filter(|data| !restored.contains(&data.name));
    unsaved.filter(|data| !data.is_replicated).cloned().collect()
}

/// Fails if no node suits a service whose data is to be restored.
fn check_data_has_a_node(plan: &HandoverPlan, abandoned: &[LostData]) -> Result<(), Error> {
    let restored = plan.data.iter().filter(|data| !data.is_replicated && !abandoned.contains(data));
    let services = Vec::from_iter(restored.flat_map(|data| &data.services));

    match plan.findings.iter().find(|finding| services.contains(&&finding.subject)) {
        Some(finding) => Err(Error::Failed(format!("nothing was changed. {finding}"))),
        None => Ok(()),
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

#[cfg(test)]
mod tests {
    use protocol::{
        swarm::{RestoreStep, SavedGroup, SavedVolume},
        wire::{NodeDescription, NodeStatus, node_status::State},
    };

    use super::*;

    fn node(id: &str, hostname: &str, state: State) -> Node {
        Node {
            id: id.into(),
            description: Some(NodeDescription { hostname: hostname.into(), ..Default::default() }),
            status: Some(NodeStatus { state: state.into(), ..Default::default() }),
            ..Default::default()
        }
    }

    #[test]
    fn name_means_the_old_node_and_not_its_namesake_at_each_step() {
        let both = [node("new", "b", State::Ready), node("old", "b", State::Down)];
        let records = [OldNode { was_manager: true, ..OldNode::of(&both[1]) }];

        assert_eq!(select_old_node(&both, &[], "b"), Some(OldNode::of(&both[1])));
        assert_eq!(select_old_node(&both, &records, "b").as_ref(), records.first());
        assert_eq!(select_old_node(&both[..1], &records, "b").as_ref(), records.first());
        assert_eq!(select_old_node(&both[..1], &[], "b"), None);
    }

    #[test]
    fn two_silent_namesakes_are_not_told_apart() {
        let nodes = [node("one", "b", State::Down), node("other", "b", State::Down)];

        assert_eq!(select_old_node(&nodes, &[], "b"), None);
        assert!(select_old_node(&nodes, &[], "other").is_some());
    }

    #[test]
    fn damaged_record_is_ignored() {
        for value in ["", "{", "[1]", r#"{"id": 1}"#] {
            let labels = BTreeMap::from([(format!("{RECORD_LABEL}old"), value.to_owned())]);

            assert_eq!(read_records(&labels), []);
        }
    }

    #[test]
    fn data_is_unsaved_unless_a_snapshot_or_its_group_has_it() {
        let data = |name: &str, is_replicated| LostData {
            name: name.into(),
            is_replicated,
            ..Default::default()
        };
        let plan = HandoverPlan {
            data: vec![data("saved", false), data("new", false), data("replica", true)],
            ..Default::default()
        };
        let volumes = vec![SavedVolume { name: "saved".into(), ..Default::default() }];
        let group = Some(SavedGroup { volumes, ..Default::default() });
        let steps = vec![RestoreStep { group, ..Default::default() }];
        let restore = PlannedRestore { steps, ..Default::default() };

        assert_eq!(unsaved_data(&plan, Some(&restore)), [data("new", false)]);
        assert_eq!(unsaved_data(&plan, None), [data("saved", false), data("new", false)]);
    }
}
