//! Asks nodes for the state of their proxies.

use std::time::Duration;

use actors_state::store::View;
use futures_util::StreamExt;
use protocol::{id::NodeId, swarm::ProxyStatus};

use super::{NodeCalls, requests::GetProxyStatus};

/// How long all nodes may take. They answer from memory.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);

impl NodeCalls {
    /// Returns the name of each node with the status of its proxy, ordered by name. A node that does not answer gets a
    /// status with only an error for the operator.
    pub async fn proxies(&self, view: &View, nodes: Vec<NodeId>) -> Vec<(String, ProxyStatus)> {
        let keep = |_: &NodeId, kept: &mut Option<ProxyStatus>, status: ProxyStatus| {
            *kept = Some(status);
            Ok(())
        };
        let mut answers = self.fan_out(view, nodes, GetProxyStatus, ANSWER_TIMEOUT, keep);

        let mut proxies = Vec::new();
        while let Some(answer) = answers.next().await {
            let status = answer.value.unwrap_or_else(|| ProxyStatus {
                error: "it does not answer, and may have outdated routes".to_owned(),
                ..Default::default()
            });
            proxies.push((view.node_name(answer.node.as_str()).to_owned(), status));
        }

        proxies.sort_by(|(name, _), (other_name, _)| name.cmp(other_name));
        proxies
    }
}
