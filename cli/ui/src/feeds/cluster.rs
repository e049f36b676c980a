//! The summary of the cluster, and the connection that all pages use.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use prost_types::Timestamp;
use protocol::swarm::{ClusterSummary, MemberSummary};
use swarm_client::{Client, Error, time};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tonic::Code;

use super::{Publisher, REFRESH_INTERVAL, in_time, pause, reconnect};

/// How long the search for a manager with a leader may take.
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
        let (mut client, mut began_at) = (current.borrow().clone(), Instant::now());
        let node_id = client.node_id.clone();
        match in_time(client.cluster_summary(state.members())).await {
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
