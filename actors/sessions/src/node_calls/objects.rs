//! Asks the nodes which images, networks and containers they have.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors_state::store::View;
use futures_util::{StreamExt, stream};
use protocol::{
    id::NodeId,
    objects::{Node, TaskState},
    swarm::{NetworkNodes, NodeObjects, PlacedTask},
    wire::node_status::State,
};

use super::{NodeCalls, NodeRequest, fan_out::Deadline};

/// How long all nodes may take.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);

/// What the nodes that have answered have.
type Answers = BTreeMap<NodeId, NodeObjects>;

impl NodeCalls {
    /// Returns the images that every ready node says it lacks.
    pub async fn find_absent_images(&self, view: &View, mut names: Vec<String>) -> Vec<String> {
        let question = NodeObjects { images: names.clone(), ..Default::default() };
        let answers = self.ask_all(view, &question).await;

        let mut ready_nodes = view.nodes().filter(|node| is_ready(node));
        if ready_nodes.any(|node| !answers.contains_key(&node.id)) {
            return Vec::new();
        }

        names.retain(|name| answers.values().all(|found| !found.images.contains(name)));
        names
    }

    /// Says whether some paths in volumes have files. Leaves out those for which their own node gives no answer.
    pub async fn find_files_in_volumes(
        &self,
        view: &View,
        paths_by_node: &BTreeMap<String, BTreeSet<String>>,
    ) -> BTreeMap<String, bool> {
        let mut questions = Vec::new();
        for (node_id, paths) in paths_by_node {
            if let Some(node) = view.node(&node_id.as_str().into()).filter(|node| can_answer(node))
            {
                let volume_paths = paths.iter().map(|path| (path.clone(), false)).collect();
                questions
                    .push((node.id.clone(), NodeObjects { volume_paths, ..Default::default() }));
            }
        }

        let mut found = BTreeMap::new();
        for (node_id, answer) in self.ask(view, questions.into_iter()).await {
            let asked = &paths_by_node[node_id.as_str()];
            found.extend(answer.volume_paths.into_iter().filter(|(path, _)| asked.contains(path)));
        }
        found
    }

    /// Returns the nodes whose engines have each of some networks. A Docker node cannot join one, and so counts as lacking it.
    pub async fn find_networks(
        &self,
        view: &View,
        names: Vec<String>,
    ) -> BTreeMap<String, NetworkNodes> {
        let question = NodeObjects { networks: names.clone(), ..Default::default() };
        let answers = self.ask_all(view, &question).await;

        let mut networks = BTreeMap::new();
        for name in names {
            let mut nodes = NetworkNodes { name_in_engine: name.clone(), ..Default::default() };

            for node in view.nodes().filter(|node| node.program().has_extensions()) {
                let Some(found) = answers.get(&node.id) else {
                    nodes.silent_ids.push(node.id.to_string());
                    continue;
                };

                if let Some(own) = found.networks.iter().find(|own| own.replace('.', "-") == name) {
                    nodes.ids.push(node.id.to_string());
                    nodes.name_in_engine.clone_from(own);
                }
            }
            networks.insert(name, nodes);
        }
        networks
    }

    /// Returns those of some tasks that are being removed, and that their nodes still have. A node that can be asked and
    /// does not answer counts as having its tasks.
    pub async fn find_remnants(&self, view: &View, mut tasks: Vec<PlacedTask>) -> Vec<PlacedTask> {
        tasks.retain(|task| {
            let node = view.node(&task.node_id.as_str().into());
            is_being_removed(view, task) && node.is_some_and(|node| can_answer(node))
        });

        let mut questions = BTreeMap::<NodeId, NodeObjects>::new();
        for PlacedTask { id, node_id } in &tasks {
            questions.entry(node_id.as_str().into()).or_default().task_ids.push(id.clone());
        }
        let answers = self.ask(view, questions.into_iter()).await;

        let kept_ids = BTreeSet::from_iter(answers.values().flat_map(|found| &found.task_ids));
        tasks.retain(|task| {
            let has_answered = answers.contains_key(&NodeId::from(task.node_id.as_str()));
            kept_ids.contains(&task.id) || !has_answered
        });
        tasks
    }

    async fn ask_all(&self, view: &View, question: &NodeObjects) -> Answers {
        let nodes = view.nodes().filter(|node| can_answer(node));
        let node_ids = Vec::from_iter(nodes.map(|node| node.id.clone()));
        let questions = node_ids.into_iter().map(|id| (id, question.clone()));

        self.ask(view, questions).await
    }

    async fn ask(
        &self,
        view: &View,
        questions: impl Iterator<Item = (NodeId, NodeObjects)>,
    ) -> Answers {
        let deadline = Deadline::after(ANSWER_TIMEOUT);
        let keep_last = |_: &NodeId, kept: &mut NodeObjects, response| {
            *kept = response;
            Ok(())
        };
        let mut calls = stream::iter(questions)
            .map(|(node, question)| self.gather(view, node, question, deadline, keep_last))
            .buffer_unordered(NodeObjects::CONCURRENT_CALLS_MAX);

        let mut answers = Answers::new();
        while let Some(answer) = calls.next().await {
            if answer.outcome.is_ok() {
                answers.insert(answer.node, answer.value);
            }
        }
        answers
    }
}

fn is_ready(node: &Node) -> bool {
    node.status.state() == State::Ready
}

pub(super) fn can_answer(node: &Node) -> bool {
    is_ready(node) && node.program().has_extensions()
}

/// Whether a task is deleted, or will be as soon as it has stopped.
fn is_being_removed(view: &View, placed: &PlacedTask) -> bool {
    let Some(task) = view.task(&placed.id.as_str().into()) else { return true };

    task.desired_state == TaskState::REMOVE || view.service(&task.service_id).is_none()
}
