//! What needs the attention of an operator. `swarmctl cluster status` and the dashboard both show this list.

use std::time::Duration;

use protocol::{
    swarm::{
        ClusterSummary, GetSummaryRequest, MemberSummary, NetworkSummary, NodeSummary,
        ServiceSummary,
    },
    wire::{
        ListNodesRequest, NodeRole, list_nodes_request::Filters, node_status::State,
        raft_member_status::Reachability,
    },
};
use tokio::time::timeout;

use crate::{
    Client, Error,
    health::{ServiceHealth, Severity},
};

/// How long the leader may take to say which managers it reaches.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// Something that is wrong with one object.
pub struct Problem<'s> {
    pub severity: Severity,
    /// A word or two, such as `degraded`.
    pub label: &'static str,
    pub subject: Subject<'s>,
    pub reason: String,
}

/// The object that has a problem.
pub enum Subject<'s> {
    Manager(&'s MemberSummary),
    Service(&'s ServiceSummary),
    Node(&'s NodeSummary),
    Network(&'s NetworkSummary),
}

impl Client {
    /// Reads the summary of the cluster, with the leader's view of the managers. If the leader does not answer, the
    /// managers count as reachable unless the `earlier` members say otherwise.
    pub async fn cluster_summary(
        &mut self,
        earlier: &[MemberSummary],
    ) -> Result<ClusterSummary, Error> {
        let answer = self.summaries.get_summary(GetSummaryRequest {}).await;
        let mut summary =
            answer.map_err(|status| Error::of_call("dashboards", status))?.into_inner();

        // A follower hears only from the leader.
        let members = &mut summary.raft.get_or_insert_default().members;
        if !members.iter().any(|member| member.is_leader && !member.is_local) {
            return Ok(summary);
        }

        let filters = Some(Filters { roles: vec![NodeRole::Manager.into()], ..Default::default() });
        let listing = self.control.list_nodes(ListNodesRequest { filters });
        let Ok(Ok(listed)) = timeout(LEADER_TIMEOUT, listing).await else {
            for member in members {
                let known = earlier.iter().find(|known| known.node_id == member.node_id);
                member.is_reachable |= known.is_none_or(|known| known.is_reachable);
            }
            return Ok(summary);
        };

        for member in members {
            let node = listed.get_ref().nodes.iter().find(|node| node.id == member.node_id);
            let status = node.and_then(|node| node.manager_status.clone()).unwrap_or_default();
            member.is_leader = status.leader;
            member.is_reachable =
                member.is_local || status.reachability() == Reachability::Reachable;
        }
        Ok(summary)
    }
}

/// Returns the problems of all objects, the most severe first.
pub fn problems(summary: &ClusterSummary) -> Vec<Problem<'_>> {
    let members = summary.raft.iter().flat_map(|raft| &raft.members);

    let mut found = Vec::from_iter(members.filter_map(unreachable_manager));
    found.extend(summary.services.iter().filter_map(unhealthy_service));
    found.extend(summary.services.iter().filter_map(service_without_data));
    found.extend(summary.nodes.iter().filter_map(unhealthy_node));
    found.extend(summary.networks.iter().filter_map(nearly_full_network));

    found.sort_by_key(|problem| problem.severity);
    found
}

/// Reports an unreachable voter, which brings the cluster closer to losing its quorum.
fn unreachable_manager(member: &MemberSummary) -> Option<Problem<'_>> {
    (member.is_voter && !member.is_reachable).then(|| Problem {
        severity: Severity::Bad,
        label: "unreachable",
        subject: Subject::Manager(member),
        reason: format!("no raft messages from {}", member.address),
    })
}

fn unhealthy_service(service: &ServiceSummary) -> Option<Problem<'_>> {
    let health = ServiceHealth::of(service);

    health.severity.is_problem().then(|| Problem {
        severity: health.severity,
        label: health.label,
        subject: Subject::Service(service),
        reason: health.cause(),
    })
}

/// Reports a service whose tasks have moved away from the node that has the data of their volumes. The tasks run,
/// so the service looks healthy.
fn service_without_data(service: &ServiceSummary) -> Option<Problem<'_>> {
    (!service.data_left_behind.is_empty()).then(|| Problem {
        severity: Severity::Bad,
        label: "without its data",
        subject: Subject::Service(service),
        reason: service.data_left_behind.clone(),
    })
}

/// Reports a node that does not respond, or has a condition.
fn unhealthy_node(node: &NodeSummary) -> Option<Problem<'_>> {
    let (severity, label) = node_health(node);

    let status = node.status.as_ref().map_or("", |status| &status.message);
    let conditions = node.conditions();
    let fault = conditions.first().map_or(&node.disk_error, |worst| &worst.message);
    let reason = format!("{status} {fault}").trim().to_owned();

    severity.is_problem().then_some(Problem {
        severity,
        label,
        subject: Subject::Node(node),
        reason,
    })
}

/// Returns how a node is doing, with a word for it.
pub fn node_health(node: &NodeSummary) -> (Severity, &'static str) {
    match node.status.as_ref().map(|status| status.state()).unwrap_or_default() {
        State::Down => return (Severity::Bad, "down"),
        State::Unknown | State::Disconnected => return (Severity::Warning, "not responding"),
        State::Ready if !node.disk_error.is_empty() => return (Severity::Bad, "disk error"),
        State::Ready => {}
    }

    if let Some(worst) = node.conditions().first() {
        let severity = if worst.kind.is_warning() { Severity::Warning } else { Severity::Bad };
        return (severity, worst.kind.phrase());
    }

    match node.availability.as_str() {
        "drain" if node.tasks > 0 => (Severity::Busy, "draining"),
        "drain" => (Severity::Off, "drained"),
        "pause" => (Severity::Off, "paused"),
        _ => (Severity::Good, "ready"),
    }
}

/// Reports a network that uses more than nine tenths of its addresses, before new tasks get none.
fn nearly_full_network(network: &NetworkSummary) -> Option<Problem<'_>> {
    let NetworkSummary { addresses, used_addresses, .. } = *network;
    let is_nearly_full = addresses > 0 && 10 * used_addresses > 9 * addresses;

    is_nearly_full.then(|| Problem {
        severity: Severity::Warning,
        label: "nearly full",
        subject: Subject::Network(network),
        reason: format!("{used_addresses} of {addresses} addresses are in use"),
    })
}

#[cfg(test)]
mod tests {
    use protocol::wire::{NodeStatus, node_status::State};

    use super::*;

    #[test]
    fn ready_node_with_a_condition_is_a_problem() {
        for (name, health) in [
            ("engine_stopped", (Severity::Bad, "engine stopped")),
            ("engine_disk_low", (Severity::Warning, "engine disk low")),
        ] {
            let node = NodeSummary {
                status: Some(NodeStatus { state: State::Ready.into(), ..Default::default() }),
                condition_messages: [(name.to_owned(), "details".to_owned())].into(),
                ..Default::default()
            };

            let problem = unhealthy_node(&node).expect("a problem");
            assert_eq!(
                ((problem.severity, problem.label), problem.reason.trim()),
                (health, "details")
            );
        }
    }
}
