//! Collects the usage of tasks from their nodes.

use std::{collections::BTreeSet, time::Duration};

use actors_state::store::View;
use futures_util::{StreamExt, stream};
use protocol::{
    exec::QUESTIONS_MAX,
    id::NodeId,
    swarm::{GetUsageRequest, NodeUsage, exec_input::Input, exec_output::Output},
    usage::add_history,
};
use tokio::time::{Instant, timeout_at};

use super::{Error, ExecBrokerHandle, QuestionError, logic::name};

/// How long all nodes may take. They answer from memory.
const USAGE_TIMEOUT: Duration = Duration::from_secs(4);

/// How many nodes without an answer are named.
const WARNINGS_MAX: usize = 5;

impl ExecBrokerHandle {
    /// Returns the sum of the answers of `nodes`, and warnings about those that gave none.
    pub async fn usage(
        &self,
        view: &View,
        nodes: BTreeSet<NodeId>,
        request: &GetUsageRequest,
    ) -> Result<(NodeUsage, Vec<String>), Error> {
        let deadline = Instant::now() + USAGE_TIMEOUT;
        let answers =
            stream::iter(nodes).map(|node| self.node_usage(view, node, request, deadline));
        // Other questions get their turn meanwhile.
        let mut answers = answers.buffer_unordered(QUESTIONS_MAX / 2);

        let mut sum = NodeUsage::default();
        let mut warnings = Vec::new();
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(usage) => {
                    sum.tasks.extend(usage.tasks);
                    sum.settled_nano_cpus.extend(usage.settled_nano_cpus);
                    add_history(&mut sum.history, &usage.history);
                }
                Err(QuestionError::Broker(error)) => return Err(error),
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

    /// Asks one node for the processor and memory use of its tasks. Figures about other tasks are ignored, so
    /// that a faulty node cannot overwrite what their nodes report.
    async fn node_usage(
        &self,
        view: &View,
        node: NodeId,
        request: &GetUsageRequest,
        deadline: Instant,
    ) -> Result<NodeUsage, QuestionError> {
        let is_its_task = |id: &str| view.task(&id.into()).is_some_and(|task| task.node_id == node);
        let mut usage = NodeUsage::default();
        let add_part = |part| {
            if let Output::Usage(part) = part {
                let samples = part.tasks.into_iter().filter(|(id, _)| is_its_task(id));
                let averages = part.settled_nano_cpus.into_iter().filter(|(id, _)| is_its_task(id));
                usage.tasks.extend(samples);
                usage.settled_nano_cpus.extend(averages);
                add_history(&mut usage.history, &part.history);
            }
            Ok(())
        };

        let asked = self.ask_node(view, &node, Input::GetUsage(request.clone()), add_part);
        let late = |_| QuestionError::Node(name(view, &node), "it did not answer in time".into());
        timeout_at(deadline, asked).await.map_err(late)??;
        Ok(usage)
    }
}
