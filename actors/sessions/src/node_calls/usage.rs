//! Collects the usage of tasks from their nodes.

use std::{collections::BTreeSet, time::Duration};

use actors_state::store::View;
use futures_util::StreamExt;
use protocol::{
    id::NodeId,
    swarm::{GetUsageRequest, NodeUsage},
    usage::add_history,
};

use super::{NodeCallError, NodeCalls};
use crate::exec::Error;

/// How long all nodes may take. They answer from memory.
const USAGE_TIMEOUT: Duration = Duration::from_secs(4);

/// How many nodes without an answer are named.
const WARNINGS_MAX: usize = 5;

impl NodeCalls {
    /// Returns the sum of the answers of `nodes`, and warnings about those that gave none.
    pub async fn usage(
        &self,
        view: &View,
        nodes: BTreeSet<NodeId>,
        request: &GetUsageRequest,
    ) -> Result<(NodeUsage, Vec<String>), Error> {
        let add = |node: &NodeId, usage: &mut NodeUsage, part: NodeUsage| {
            add_usage(usage, of_own_tasks(view, node, part));
            Ok(())
        };
        let nodes = nodes.into_iter().collect();
        let mut answers = self.fan_out(view, nodes, request.clone(), USAGE_TIMEOUT, add);

        let mut sum = NodeUsage::default();
        let mut warnings = Vec::new();
        while let Some(answer) = answers.next().await {
            match answer.outcome {
                Ok(()) => add_usage(&mut sum, answer.value),
                Err(NodeCallError::Broker(error)) => return Err(error),
                Err(error) => warnings.push(format!("no usage of {error}")),
            }
        }

        warnings.sort();
        if warnings.len() > WARNINGS_MAX + 1 {
            let others = warnings.split_off(WARNINGS_MAX).len();
            warnings.push(format!("no usage of {others} more nodes"));
        }
        Ok((sum, warnings))
    }
}

/// Drops the figures about tasks of other nodes, so that a faulty node cannot overwrite what those nodes report.
fn of_own_tasks(view: &View, node: &NodeId, mut usage: NodeUsage) -> NodeUsage {
    let is_own = |id: &str| view.task(&id.into()).is_some_and(|task| task.node_id == *node);

    usage.tasks.retain(|id, _| is_own(id));
    usage.settled_nano_cpus.retain(|id, _| is_own(id));
    usage
}

fn add_usage(sum: &mut NodeUsage, part: NodeUsage) {
    sum.tasks.extend(part.tasks);
    sum.settled_nano_cpus.extend(part.settled_nano_cpus);
    add_history(&mut sum.history, &part.history);
}
