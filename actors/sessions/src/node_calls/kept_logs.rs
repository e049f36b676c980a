//! Has the nodes delete the kept logs of a project.

use std::time::Duration;

use actors_state::store::View;
use futures_util::StreamExt;
use protocol::{id::NodeId, swarm::DiscardLogsRequest};

use super::{NodeCalls, objects::can_answer};

/// How long all nodes may take.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(15);

impl NodeCalls {
    /// Returns the nodes that may still have such logs.
    pub async fn discard_logs(&self, view: &View, request: DiscardLogsRequest) -> Vec<NodeId> {
        let mut asked = Vec::new();
        let mut remaining = Vec::new();
        for node in view.nodes().filter(|node| node.keeps_logs()) {
            let list = if can_answer(node) { &mut asked } else { &mut remaining };
            list.push(node.id.clone());
        }

        let ignore = |_: &NodeId, (): &mut (), _| Ok(());
        let mut answers = self.fan_out(view, asked, request, DISCARD_TIMEOUT, ignore);
        while let Some(answer) = answers.next().await {
            if answer.outcome.is_err() {
                remaining.push(answer.node);
            }
        }
        remaining
    }
}
