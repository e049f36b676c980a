//! Finds a node for the new image of a service, and has that node pull the image before the service is deployed.

use std::{collections::BTreeSet, time::Duration};

use actors_placement::scheduler::possible_nodes;
use actors_state::store::View;
use futures_util::StreamExt;
use protocol::{
    id::NodeId,
    objects::{Node, TaskState},
    swarm::{ImagePull, LackingNode, LocateImageResponse, NodeObjects, WantedImage},
    wire::{ServiceSpec, node_spec::Availability},
};
use tokio::time::timeout;

use super::{
    NodeCalls,
    objects::{ANSWER_TIMEOUT, can_answer},
};

/// How many nodes are asked for the image of one service.
const NODES_MAX: usize = 8;

/// How long a node may take to report on a pull. It does so every ten seconds.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);

impl NodeCalls {
    /// Returns the nodes that should try to pull the image of a spec, the best first. Returns none as soon as a node that
    /// could run the service says that it has the image, and which volumes that declares. That node also
    /// searches the image for files at `probed_paths`.
    pub async fn locate_image(
        &self,
        view: &View,
        spec: &ServiceSpec,
        probed_paths: Vec<String>,
    ) -> LocateImageResponse {
        let Some(container) = spec.container() else { return LocateImageResponse::default() };
        let question = NodeObjects { images: vec![container.image.clone()], ..Default::default() };
        let mut nodes = candidates(view, spec);

        let keep_answer = |_: &NodeId, answer: &mut NodeObjects, found: NodeObjects| {
            *answer = found;
            Ok(())
        };
        let mut answers = self.fan_out(view, nodes.clone(), question, ANSWER_TIMEOUT, keep_answer);
        while let Some(answer) = answers.next().await {
            if !answer.value.images.is_empty() {
                let probe = self.filled_paths(view, &answer.node, &container.image, probed_paths);
                let filled_paths = Box::pin(probe).await;
                let declared_volumes = answer.value.declared_volumes;
                return LocateImageResponse {
                    lacking_nodes: Vec::new(),
                    declared_volumes,
                    filled_paths,
                };
            }
            if answer.outcome.is_err() {
                nodes.retain(|id| *id != answer.node);
            }
        }

        let describe = |id: &NodeId| LackingNode {
            id: id.to_string(),
            name: view.node_name(id.as_str()).to_owned(),
        };
        LocateImageResponse {
            lacking_nodes: nodes.iter().map(describe).collect(),
            ..Default::default()
        }
    }

    /// Returns those of some paths at which an image on a node has files; none if the node cannot tell.
    async fn filled_paths(
        &self,
        view: &View,
        node: &NodeId,
        image: &str,
        paths: Vec<String>,
    ) -> Vec<String> {
        if paths.is_empty() {
            return paths;
        }
        let images = vec![image.to_owned()];
        let question = NodeObjects { images, filled_paths: paths, ..Default::default() };

        match timeout(REPORT_TIMEOUT, self.call(view, node, question)).await {
            Ok(Ok(Some(answer))) => answer.filled_paths,
            Ok(Ok(None) | Err(_)) | Err(_) => Vec::new(),
        }
    }

    /// Has a node begin or continue the pull of an image. The state is unknown if the node cannot be asked.
    pub async fn pull_image(&self, view: &View, node: &NodeId, image: WantedImage) -> ImagePull {
        let question = NodeObjects { wanted_image: Some(image), ..Default::default() };

        match timeout(REPORT_TIMEOUT, self.call(view, node, question)).await {
            Ok(Ok(Some(answer))) => answer.pull.unwrap_or_default(),
            Ok(Ok(None) | Err(_)) | Err(_) => ImagePull::default(),
        }
    }
}

/// Returns some nodes that could run a service now. Those that run it come first, because its next tasks are likely to
/// run there too.
fn candidates(view: &View, spec: &ServiceSpec) -> Vec<NodeId> {
    let service = view.service_named(spec.name());
    let tasks = service.into_iter().flat_map(|service| view.tasks_of_service(&service.id));
    let running = tasks.filter(|task| task.status.state == TaskState::RUNNING);
    let in_use = BTreeSet::from_iter(running.map(|task| &task.node_id));

    let mut nodes = possible_nodes(view, spec);
    nodes.retain(|node| is_available(node));
    nodes.sort_by_key(|node| !in_use.contains(&node.id));
    nodes.into_iter().take(NODES_MAX).map(|node| node.id.clone()).collect()
}

fn is_available(node: &Node) -> bool {
    can_answer(node) && node.spec.availability() == Availability::Active && !node.is_engine_down()
}
