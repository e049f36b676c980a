//! Asks nodes for the state of their proxies.

use std::time::Duration;

use actors_state::store::View;
use futures_util::{StreamExt, stream};
use protocol::{
    exec::QUESTIONS_MAX,
    id::NodeId,
    swarm::{ListHttpRoutesRequest, ProxyStatus, exec_input::Input, exec_output::Output},
};
use tokio::time::{Instant, timeout_at};

use super::{ExecBrokerHandle, logic::name};

/// How long all nodes may take. They answer from memory.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);

impl ExecBrokerHandle {
    /// Returns the name of each node with the status of its proxy, ordered by name.
    pub async fn proxies(&self, view: &View, nodes: Vec<NodeId>) -> Vec<(String, ProxyStatus)> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let questions = stream::iter(nodes).map(|node| async move {
            let status = self.proxy_status(view, &node, deadline).await;
            (name(view, &node), status)
        });

        // The leader can have `QUESTIONS_MAX` questions to nodes open at once. Half of them are left to other callers.
        let mut answers: Vec<_> = questions.buffer_unordered(QUESTIONS_MAX / 2).collect().await;
        answers.sort_by(|(name, _), (other_name, _)| name.cmp(other_name));
        answers
    }

    /// Asks one node for the status of its HTTP proxy. If the node does not answer by the deadline, returns a status
    /// with only an error for the operator.
    async fn proxy_status(&self, view: &View, node: &NodeId, deadline: Instant) -> ProxyStatus {
        let mut answer = None;
        let keep_status = |part| {
            if let Output::Proxy(status) = part {
                answer = Some(status);
            }
            Ok(())
        };

        let question = Input::GetProxy(ListHttpRoutesRequest::default());
        timeout_at(deadline, self.ask_node(view, node, question, keep_status)).await.ok();

        answer.unwrap_or_else(|| ProxyStatus {
            error: "it does not answer, and may have outdated routes".to_owned(),
            ..Default::default()
        })
    }
}
