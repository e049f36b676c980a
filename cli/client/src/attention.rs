//! What needs the attention of an operator. `swarmctl cluster status` and the dashboard both show this list.

use std::time::Duration;

pub use problems::{
    BackupCondition, ServiceVerdicts, Verdict, backup_label, detailed_reason, effects_text,
    failed_requests, needs_attention, no_leader, node_health,
};
use protocol::{
    swarm::{
        ClusterSummary, GetSummaryRequest, ListProblemsRequest, MemberSummary, ProblemList,
        problem::Severity, problems_client::ProblemsClient,
    },
    wire::{
        ListNodesRequest, NodeRole, list_nodes_request::Filters, raft_member_status::Reachability,
    },
};
use tokio::time::timeout;
use tonic::{Code, transport::Channel};

use crate::{Client, Error, connect::ANSWER_BYTES_MAX, health, time};

/// How long the leader may take to say which managers it reaches.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);

impl Client {
    /// Returns a client for the problems of the cluster, and for its notifications.
    pub fn problem_calls(&self) -> ProblemsClient<Channel> {
        ProblemsClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Returns the leader's list of problems. `None` if the leader or this manager is Docker.
    pub async fn leader_problems(&self) -> Result<Option<ProblemList>, Error> {
        match self.problem_calls().list_problems(ListProblemsRequest {}).await {
            Ok(answer) => Ok(Some(answer.into_inner())),
            Err(status) if status.code() == Code::Unimplemented => Ok(None),
            Err(status) => Err(status.into()),
        }
    }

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

/// Returns the problems that a summary shows, in place of the leader's list.
pub fn problems_of_summary(summary: &ClusterSummary) -> ProblemList {
    let found = problems::of_summary(summary, time::now().seconds);

    problems::listed(problems::attribute_to_nodes(found, summary, |_| None))
}

/// Returns the place of a problem on the scale of services and nodes.
pub fn health_of(severity: Severity) -> health::Severity {
    match severity {
        Severity::Bad => health::Severity::Bad,
        Severity::Warning => health::Severity::Warning,
        Severity::Advice => health::Severity::Off,
    }
}
