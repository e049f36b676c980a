//! Gets the measurements for the control loops from the nodes.

use std::collections::BTreeSet;

use actors_loops::orchestrator::meter::{LoadMeter, Measurements};
use actors_sessions::{ingress::logic::http::settings, node_calls::NodeCalls};
use actors_state::store::View;
use futures_util::future::LocalBoxFuture;
use protocol::{id::NodeId, swarm::GetUsageRequest};

use crate::http::listening_nodes;

/// Measures load by asking the agents. Unanswered questions add nothing.
pub(super) struct NodeMeter(pub(super) NodeCalls);

impl LoadMeter for NodeMeter {
    /// Asks `nodes` for the CPU and memory usage of their tasks and, if `with_proxies` is set, all HTTP proxies for
    /// their traffic.
    fn measure(
        &self,
        view: View,
        nodes: BTreeSet<NodeId>,
        with_proxies: bool,
    ) -> LocalBoxFuture<'static, Measurements> {
        let node_calls = self.0.clone();
        Box::pin(async move {
            let (usage, _warnings) = node_calls
                .usage(&view, nodes, &GetUsageRequest::default())
                .await
                .unwrap_or_default();

            let proxy_nodes =
                if with_proxies { listening_nodes(&view, &settings(&view)) } else { Vec::new() };
            let proxies = node_calls.proxies(&view, proxy_nodes).await;

            Measurements { usage, proxies }
        })
    }
}
