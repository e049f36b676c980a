//! Asks the nodes which of them lack the absolute paths that a project reads.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::{
    swarm::{LocalVolume, MissingPaths, ProjectPath, missing_paths::Nodes},
    wire::node_status::State,
};

use super::VolumeCalls;
use crate::control::Error;

/// How many paths one request can name.
const PATHS_MAX: usize = 256;

/// How long a deployment waits for the nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The paths that one node has.
struct PathsOfNode {
    node_id: String,
    found: Vec<ProjectPath>,
}

impl PathsOfNode {
    fn find(&self, path: &str) -> Option<&ProjectPath> {
        self.found.iter().find(|found| found.path == path)
    }
}

impl VolumeCalls {
    /// Returns the nodes that lack each of some paths.
    pub async fn find_missing_paths(self, paths: &[String]) -> Result<MissingPaths, Error> {
        if paths.len() > PATHS_MAX {
            return Err(Error::invalid(format!("ask for at most {PATHS_MAX} paths at once")));
        }

        let question_for = |path: &String| ProjectPath {
            key: path.clone(),
            path: path.clone(),
            ..Default::default()
        };
        let questions = Vec::from_iter(paths.iter().map(question_for));

        let view = self.store.view();
        let calls = self.nodes();
        let ready = view.nodes().filter(|node| node.status.state() == State::Ready);
        let node_ids = Vec::from_iter(ready.map(|node| node.id.to_string()));
        let asked = node_ids
            .iter()
            .map(|id| calls.find_project_paths(&view, id, &questions, ANSWER_TIMEOUT));
        let outcomes = join_all(asked).await;

        let mut answers = Vec::new();
        let mut silent_node_ids = Vec::new();
        for (node_id, outcome) in node_ids.into_iter().zip(outcomes) {
            let Ok(listed) = outcome else {
                silent_node_ids.push(node_id);
                continue;
            };
            let found = listed
                .into_iter()
                .filter_map(|copy: LocalVolume| copy.project_path.map(|path| *path));
            answers.push(PathsOfNode { node_id, found: found.collect() });
        }

        let nodes = paths.iter().map(|path| (path.clone(), nodes_without(path, &answers)));
        Ok(MissingPaths { nodes: nodes.collect(), silent_node_ids })
    }
}

/// Returns the nodes that lack a path. An earlier task may have left an empty folder on a node that never had the files.
fn nodes_without(path: &str, answers: &[PathsOfNode]) -> Nodes {
    let has_content = |answer: &PathsOfNode| answer.find(path).is_some_and(|found| !found.is_empty);
    let has_content_anywhere = answers.iter().any(has_content);

    let lacks_path = |answer: &&PathsOfNode| {
        if has_content_anywhere { !has_content(answer) } else { answer.find(path).is_none() }
    };
    Nodes { ids: answers.iter().filter(lacks_path).map(|answer| answer.node_id.clone()).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATH: &str = "/etc/letsencrypt";

    fn with_folder(node_id: &str, is_empty: bool) -> PathsOfNode {
        let folder = ProjectPath { path: PATH.into(), is_empty, ..Default::default() };
        PathsOfNode { node_id: node_id.into(), found: vec![folder] }
    }

    fn without_folder(node_id: &str) -> PathsOfNode {
        PathsOfNode { node_id: node_id.into(), found: Vec::new() }
    }

    #[test]
    fn empty_folder_counts_as_missing_beside_one_with_files() {
        let answers =
            [with_folder("full", false), with_folder("empty", true), without_folder("bare")];
        assert_eq!(nodes_without(PATH, &answers).ids, ["empty", "bare"]);
    }

    #[test]
    fn empty_folder_counts_if_no_node_has_more() {
        let answers = [with_folder("empty", true), without_folder("bare")];
        assert_eq!(nodes_without(PATH, &answers).ids, ["bare"]);
    }
}
