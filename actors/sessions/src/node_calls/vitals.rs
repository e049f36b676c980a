//! Asks nodes what they know about their own health.

use std::{collections::BTreeMap, time::Duration};

use actors_state::store::View;
use futures_util::StreamExt;
use protocol::{
    id::NodeId,
    swarm::{GetVitalsRequest, NodeVitals},
};

use super::{NodeCalls, objects::can_answer};

/// How long all nodes may take, and how much each node adds to that.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);
const TIMEOUT_PER_NODE: Duration = Duration::from_millis(3);

impl NodeCalls {
    /// Returns the vitals of each ready node that knows the question, or `None` if it has not answered in time.
    pub async fn vitals(&self, view: &View) -> BTreeMap<NodeId, Option<NodeVitals>> {
        let nodes = view.nodes().filter(|node| can_answer(node));
        let node_ids = Vec::from_iter(nodes.map(|node| node.id.clone()));
        let limit = ANSWER_TIMEOUT + TIMEOUT_PER_NODE * node_ids.len() as u32;

        let keep = |_: &NodeId, kept: &mut Option<NodeVitals>, vitals: Box<NodeVitals>| {
            *kept = Some(*vitals);
            Ok(())
        };
        let mut by_node = BTreeMap::from_iter(node_ids.iter().map(|id| (id.clone(), None)));
        let mut answers = self.fan_out(view, node_ids, GetVitalsRequest {}, limit, keep);

        while let Some(answer) = answers.next().await {
            by_node.insert(answer.node, answer.value);
        }
        by_node
    }
}
