//! The steps of `node replace` while the old node is in the cluster: the checks, the question, and the handover.

use std::{collections::BTreeMap, time::Duration};

use protocol::{
    finding::{Finding, FindingCode},
    remedy,
    swarm::{HandoverPlan, LostData, PlannedRestore, RestoreRequest, restore_request::Scope},
    wire::{Node, NodeRole, NodeSpec},
};
use swarm_client::{
    Client, Error,
    object::node::{is_down, name},
};
use tokio::time::{Instant, sleep};

use super::old_node::OldNode;
use crate::{
    accept::{self, AcceptedHarms},
    backup::{calls, restore::Restoration},
    servers::{
        formation::{self, is_ready},
        handover::{self, Inheritance},
        server::Server,
        surviving_context::SurvivingContext,
    },
    text,
};

/// How long the leader may take to find a silent node down, or to take the vote of a demoted one.
const LEADER_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The checked replacement of a node that is still in the cluster.
pub(super) struct Replacement<'r> {
    old: &'r OldNode,
    labels: BTreeMap<String, String>,
    pub(super) plan: HandoverPlan,
    restore: Option<Restoration>,
    /// The data that the restore does not bring back.
    abandoned: Vec<LostData>,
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
    /// Fails unless the node is lost, and its data can come back or is given up. The user has `named` it so.
    pub(super) async fn check(
        client: &mut Client,
        old: &'r OldNode,
        named: &str,
        accepted: &AcceptedHarms,
        successors: &[Server],
        context: &SurvivingContext,
    ) -> Result<Self, Error> {
        // After an election, the state of every node is unknown for a moment.
        let node = poll_node(client, &old.id, |node| is_ready(node) || is_down(node)).await?;
        check_is_lost(&node, named)?;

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
            restore.name_unused_old_snapshot(client, None).await;
            // They explain why the snapshots lack that data.
            text::findings::print_all(
                &FindingCode::BackupIncomplete.for_each_of(&restore.give_up_refused_data()),
            );
        }
        accept::check(&harms, &accepted.codes)?;
        check_data_has_a_node(&plan, &abandoned)?;

        let labels = node.spec.unwrap_or_default().annotations.unwrap_or_default().labels;
        Ok(Self { old, labels, plan, restore, abandoned })
    }

    /// Shows what happens, and asks the user.
    pub(super) async fn confirm(
        &self,
        successor: Option<&Server>,
        is_confirmed: bool,
    ) -> Result<(), Error> {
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

    pub(super) async fn execute(
        self,
        client: &mut Client,
        successor: Option<&Server>,
    ) -> Result<(), Error> {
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

#[cfg(test)]
mod tests {
    use protocol::swarm::{RestoreStep, SavedGroup, SavedVolume};

    use super::*;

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
