//! The summary of the cluster, and the connection that all pages use.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use prost_types::Timestamp;
use protocol::{
    swarm::{ClusterSummary, GetSummaryRequest, MemberSummary},
    wire::{
        ListNodesRequest, NodeRole, list_nodes_request::Filters, raft_member_status::Reachability,
    },
};
use swarm_client::{Client, Error, time};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tonic::Code;

use super::{Publisher, REFRESH_INTERVAL, in_time, pause, reconnect};

/// How long the leader may take to say which managers it reaches.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_500);

#[derive(Clone, Default)]
pub(crate) struct ClusterState {
    /// The last one that was read.
    pub(crate) summary: ClusterSummary,
    pub(crate) read_at: Option<Timestamp>,
    /// Why there is no newer one.
    pub(crate) error: Option<String>,
}

impl ClusterState {
    /// Returns the names of all nodes by their IDs, for pages that look up many of them.
    pub(crate) fn node_names(&self) -> BTreeMap<&str, &str> {
        self.summary.nodes.iter().map(|node| (node.id.as_str(), node.name.as_str())).collect()
    }

    pub(crate) fn members(&self) -> &[MemberSummary] {
        self.summary.raft.as_ref().map_or(&[], |raft| &raft.members)
    }

    pub(crate) fn leader(&self) -> Option<&MemberSummary> {
        self.members().iter().find(|member| member.is_leader && self.error.is_none())
    }

    pub(crate) fn node_name<'a>(&'a self, id: &'a str) -> &'a str {
        self.summary.nodes.iter().find(|node| node.id == id).map_or(id, |node| &node.name)
    }
}

pub(super) async fn follow(
    managers: Vec<Client>,
    current: watch::Sender<Client>,
    publisher: Publisher<ClusterState>,
) {
    let mut state = ClusterState::default();
    loop {
        let (client, mut began_at) = (current.borrow().clone(), Instant::now());
        let node_id = client.node_id.clone();
        match in_time(read(client, &state)).await {
            Ok(summary) => {
                state = ClusterState { summary, read_at: Some(time::now()), error: None }
            }
            // The new connection has a better reason than the broken one.
            Err(error) => {
                let reopened =
                    reconnect(&managers).await.map(|client| drop(current.send_replace(client)));
                let error = reopened.err().unwrap_or(error);
                if matches!(&error, Error::Status(status) if status.code() == Code::PermissionDenied)
                {
                    state = ClusterState::default();
                }
                state.error = Some(error.to_string());
            }
        }
        publisher.send_replace(Some(Arc::new(state.clone())));
        if state.leader().is_none() {
            // The manager of an operator may be cut off from others that have a leader.
            if state.error.is_none()
                && let Ok(Ok(other)) = timeout(LEADER_TIMEOUT, reconnect(&managers)).await
                && other.node_id != node_id
            {
                current.send_replace(other);
            }
            began_at = Instant::now();
        }
        pause(REFRESH_INTERVAL, began_at).await;
    }
}

async fn read(mut client: Client, before: &ClusterState) -> Result<ClusterSummary, Error> {
    let summary = client.summaries.get_summary(GetSummaryRequest {}).await;
    let mut summary = summary.map_err(|status| Error::of_call("dashboards", status))?.into_inner();
    let members = &mut summary.raft.get_or_insert_default().members;
    if members.iter().any(|member| member.is_leader && !member.is_local) {
        // A follower hears only from the leader.
        let filters = Some(Filters { roles: vec![NodeRole::Manager.into()], ..Default::default() });
        let answer =
            timeout(LEADER_TIMEOUT, client.control.list_nodes(ListNodesRequest { filters })).await;
        let nodes =
            answer.ok().and_then(Result::ok).map(|it| it.into_inner().nodes).unwrap_or_default();
        for member in members {
            if nodes.is_empty() {
                member.is_reachable |= before
                    .members()
                    .iter()
                    .all(|it| it.node_id != member.node_id || it.is_reachable);
                continue;
            }
            let node = nodes.iter().find(|node| node.id == member.node_id);
            let status = node.and_then(|node| node.manager_status.clone()).unwrap_or_default();
            member.is_leader = status.leader;
            member.is_reachable =
                member.is_local || status.reachability() == Reachability::Reachable;
        }
    }
    Ok(summary)
}
