//! Asks the nodes that have the volume of a sent folder how it relates to the folder of a client.

use std::{collections::BTreeSet, time::Duration};

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::bindings::of_volume;
use actors_state::store::View;
use futures_util::{StreamExt, stream};
use protocol::{
    features,
    id::NodeId,
    sent_folder::FEATURE,
    swarm::{CompareFolderRequest, CompareFolderResponse, FolderComparison},
};
use tokio::time::timeout;

use super::{VolumeCalls, logic::requests::check_name};
use crate::control::Error;

/// How long a node may take. It reads all files that were sent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);

/// How many nodes are asked at once. Only the folder of a global service is on more than one.
const CONCURRENT_CALLS_MAX: usize = 16;

impl VolumeCalls {
    /// Returns the comparison of each node. A node that cannot answer has the state `UNKNOWN`.
    pub async fn compare_folder(
        self,
        request: CompareFolderRequest,
    ) -> Result<CompareFolderResponse, Error> {
        check_name(&request.volume)?;
        let view = self.store.view();

        let mut calls = Vec::new();
        for node in nodes_with(&view, &request.volume) {
            calls.push(self.compare_on(&view, node, request.clone()));
        }
        let copies = stream::iter(calls).buffered(CONCURRENT_CALLS_MAX).collect().await;
        Ok(CompareFolderResponse { copies })
    }

    async fn compare_on(
        &self,
        view: &View,
        node: NodeId,
        request: CompareFolderRequest,
    ) -> FolderComparison {
        let node_name = view.node_name(node.as_str()).to_owned();
        let unknown = |failure| FolderComparison { failure, ..Default::default() };

        let description = view.node(&node).and_then(|node| node.description.as_ref());
        let comparison =
            if description.is_some_and(|node| features::contains(node.features(), FEATURE)) {
                match timeout(ANSWER_TIMEOUT, self.nodes().call(view, &node, request)).await {
                    Ok(Ok(comparison)) => comparison.unwrap_or_default(),
                    Ok(Err(error)) => unknown(error.to_string()),
                    Err(_) => unknown(format!("node {node_name} did not answer in time")),
                }
            } else {
                unknown(format!("node {node_name} needs swarmd 0.4.0"))
            };
        FolderComparison { node_name, ..comparison }
    }
}

/// Returns the nodes to which a volume is bound, and those on which services without bindings mount it.
fn nodes_with(view: &View, volume: &str) -> BTreeSet<NodeId> {
    let mut nodes: BTreeSet<NodeId> =
        of_volume(view, volume).map(|(_, binding)| binding.node_id.as_str().into()).collect();

    if nodes.is_empty() {
        let users = view.services().filter(|service| {
            let mut mounts = service.spec.container().into_iter().flat_map(|spec| &spec.mounts);
            mounts.any(|mount| mount.source == volume)
        });
        let tasks = users.flat_map(|service| view.tasks_of_service(&service.id));
        nodes.extend(tasks.filter(|task| is_wanted(task)).map(|task| task.node_id.clone()));
    }
    nodes.retain(|node| view.node(node).is_some());
    nodes
}
