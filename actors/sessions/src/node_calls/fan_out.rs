//! Sends one request to many nodes, with one deadline for all of them.

use std::time::Duration;

use actors_state::store::View;
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use protocol::id::NodeId;
use tokio::time::{Instant, timeout_at};

use super::{NodeCallError, NodeCalls, NodeRequest};

/// What was gathered from the responses of one node.
pub struct GatheredAnswer<T> {
    pub node: NodeId,
    /// After an error, this has the responses that arrived before the error.
    pub value: T,
    pub outcome: Result<(), NodeCallError>,
}

/// When a call must have ended.
#[derive(Clone, Copy)]
pub(super) struct Deadline {
    at: Instant,
    /// The whole time that was allowed, for error messages.
    limit: Duration,
}

impl Deadline {
    pub(super) fn after(limit: Duration) -> Self {
        Self { at: Instant::now() + limit, limit }
    }
}

impl NodeCalls {
    /// Returns one answer for each node, as the answers arrive. All calls end within `limit`.
    ///
    /// `add` gathers the responses of a node. It can end that node's call with a reason, so that a faulty node cannot
    /// fill the leader's memory.
    pub fn fan_out<'a, R: NodeRequest + Clone, T: Default + Send + 'a>(
        &'a self,
        view: &'a View,
        nodes: Vec<NodeId>,
        request: R,
        limit: Duration,
        add: impl Fn(&NodeId, &mut T, R::Response) -> Result<(), String> + Copy + Send + 'a,
    ) -> BoxStream<'a, GatheredAnswer<T>> {
        let deadline = Deadline::after(limit);
        let calls = stream::iter(nodes)
            .map(move |node| self.gather(view, node, request.clone(), deadline, add));

        calls.buffer_unordered(R::CONCURRENT_CALLS_MAX).boxed()
    }

    /// Passes the responses of one node to `add`, until the answer is complete or the deadline has passed.
    pub(super) async fn gather<R: NodeRequest, T: Default>(
        &self,
        view: &View,
        node: NodeId,
        request: R,
        deadline: Deadline,
        mut add: impl FnMut(&NodeId, &mut T, R::Response) -> Result<(), String>,
    ) -> GatheredAnswer<T> {
        let node_error = |reason: String| NodeCallError::of_node(view, &node, reason);
        let mut value = T::default();
        let mut has_responded = false;

        let call = async {
            let mut responses = self.stream(view, &node, request).await?;
            while let Some(response) = responses.try_next().await? {
                has_responded = true;
                add(&node, &mut value, response).map_err(node_error)?;
            }
            Ok(())
        };

        let ended = timeout_at(deadline.at, call).await;
        let outcome = match ended {
            Ok(outcome) => outcome,
            Err(_) if has_responded => {
                Err(node_error(format!("its answer was not complete after {:?}", deadline.limit)))
            }
            Err(_) => Err(node_error("it did not answer in time".to_owned())),
        };
        GatheredAnswer { node, value, outcome }
    }
}
