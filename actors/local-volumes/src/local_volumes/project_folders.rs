//! The calls about the folders of projects: what a deployment asks the nodes, and `volume use` for a directly mounted folder.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors_placement::bindings::{MAIN, binding, users_on};
use actors_sessions::node_calls::NodeCallError;
use futures_util::future::{join_all, try_join_all};
use protocol::{
    image_volume::VolumeOwner,
    project_path::volume_of,
    swarm::{
        FolderState, LocalVolume, MarkCopyRequest, MountPlace, ProjectPath, VolumeBinding,
        folder_original::Step,
    },
    wire::node_status::State,
};

use super::{
    VolumeCalls,
    logic::{originals, refused, restored_folders},
};
use crate::control::Error;

/// How long a deployment waits for the nodes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// How long it waits for an answer without which it fails.
const REQUIRED_ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// How many paths of one node a deployment asks for. The node still checks the others before each start.
const PATHS_MAX: usize = 2_000;

impl VolumeCalls {
    /// Returns the states and the recorded identities of directly mounted paths, which are listed by the IDs of their nodes.
    /// Those of a node that does not answer are left out.
    pub async fn find_folder_states(
        &self,
        project: &str,
        paths_by_node: BTreeMap<String, BTreeSet<String>>,
    ) -> BTreeMap<String, (FolderState, String)> {
        let view = self.store.view();
        let calls = self.nodes();

        let question_for = |path: &String| ProjectPath {
            project: project.to_owned(),
            key: path.clone(),
            path: path.clone(),
            ..Default::default()
        };
        let asked = paths_by_node.iter().map(|(node, paths)| {
            let questions = paths.iter().take(PATHS_MAX).map(question_for).collect();
            calls.find_folder_states(&view, node, questions, ANSWER_TIMEOUT)
        });

        let answers = join_all(asked).await.into_iter().flatten().flatten();
        let mut states = BTreeMap::from_iter(
            answers.map(|found| (found.path.clone(), (found.state(), found.identity))),
        );

        // A node that was away during a move does not know of it yet.
        for (moved, state) in originals::due_states(&view) {
            let asked = paths_by_node.get(&moved.node_id).into_iter().flatten();
            states.extend(
                asked
                    .filter(|path| moved.provides(path))
                    .map(|path| (path.clone(), (state, String::new()))),
            );
        }
        states
    }

    /// Lists those of these paths that exist, with the containers that use them. Fails unless each node that is up answers.
    pub async fn find_folder_users(
        &self,
        paths_by_node: &BTreeMap<String, Vec<ProjectPath>>,
    ) -> Result<Vec<LocalVolume>, NodeCallError> {
        let view = self.store.view();
        let calls = self.nodes();

        let is_up = |node: &str| {
            view.node(&node.into()).is_some_and(|node| node.status.state() != State::Down)
        };
        let asked = paths_by_node.iter().filter(|(node, _)| is_up(node)).map(|(node, paths)| {
            let questions = &paths[..paths.len().min(PATHS_MAX)];
            calls.find_project_paths(&view, node, questions, REQUIRED_ANSWER_TIMEOUT)
        });
        Ok(try_join_all(asked).await?.concat())
    }

    /// Lists these paths on each ready node that has them, and that answers in time.
    pub async fn find_paths_on_all_nodes(&self, paths: &[ProjectPath]) -> Vec<LocalVolume> {
        let view = self.store.view();
        let calls = self.nodes();
        let questions = &paths[..paths.len().min(PATHS_MAX)];

        let ready = view.nodes().filter(|node| node.status.state() == State::Ready);
        let node_ids = Vec::from_iter(ready.map(|node| node.id.to_string()));
        let asked = node_ids
            .iter()
            .map(|id| calls.find_project_paths(&view, id, questions, ANSWER_TIMEOUT));

        join_all(asked).await.into_iter().flatten().flatten().collect()
    }

    /// Returns the places for the volumes that may stand for folders of a project, although its record does not say so. A place is
    /// `None` if its node does not list the volume.
    pub async fn find_unused_folder_volumes(
        &self,
        project: &str,
    ) -> BTreeMap<String, Option<MountPlace>> {
        let view = self.store.view();
        let mut names_by_node = BTreeMap::<String, Vec<String>>::new();

        let places = view.project(project).unwrap_or_default().places;
        let recorded = BTreeSet::from_iter(places.keys().map(|key| volume_of(project, key)));

        for (key, _) in view.states::<VolumeBinding>(&format!("{project}_")).take(PATHS_MAX) {
            let Some(name) = key.strip_suffix('/') else { continue };
            let Some(main) = binding(&view, name, MAIN) else { continue };

            let is_used = users_on(&view, name, &main.node_id).next().is_some();
            if !is_used && !recorded.contains(name) && VolumeOwner::of_volume(name).is_none() {
                names_by_node.entry(main.node_id).or_default().push(name.to_owned());
            }
        }

        let calls = self.nodes();
        let asked = names_by_node
            .iter()
            .map(|(node, names)| calls.find_volumes(&view, node, names, ANSWER_TIMEOUT));
        let copies = Vec::from_iter(join_all(asked).await.into_iter().flatten().flatten());

        let place_of = |name: String| {
            let copy = copies.iter().find(|copy| copy.name == name);
            (
                name,
                copy.map(|copy| MountPlace { is_file: copy.has_single_file, ..Default::default() }),
            )
        };
        names_by_node.into_values().flatten().map(place_of).collect()
    }

    /// Lets the tasks of a directly mounted path use what a node has: its own node the present folder, and any other node a
    /// volume with the name of the path. Returns the message for the operator.
    pub(super) async fn use_folder(self, path: ProjectPath, node: &str) -> Result<String, Error> {
        let view = self.store.view();
        let node_name = view.node_name(node);

        if node != path.node_id {
            let names = restored_folders::names_moved_with(&view, &path);
            let copies = self.find(node, &names).await?;
            let message = format!(
                "tasks now use {} on {node_name} instead of {}",
                names.join(", "),
                path.path
            );

            let target = node.to_owned();
            let now = self.now;
            let mut random = self.random.fork();
            self.write(move |tx| {
                restored_folders::adopt_copy(tx, &path, &target, copies, now, &mut random)
            })
            .await?;

            self.wait_for_marks(&names).await;
            return Ok(message);
        }

        let original = originals::stored(&view, &path.name(), node);
        if original.is_some_and(|original| original.due() == Step::Return) {
            return Err(refused(format!(
                "the newest data is about to take the path {} again: wait for node {node_name}",
                path.path
            )));
        }

        if view.node_program(node).has_extensions() {
            let request =
                MarkCopyRequest { accepted_path: Some(path.clone().into()), ..Default::default() };
            self.nodes().call(&view, &node.into(), request).await.map_err(refused)?;
        }

        let message = format!("tasks now use {} on {node_name} as it is", path.path);
        self.write(move |tx| Ok(restored_folders::accept_folder(tx, &path)?)).await?;
        Ok(message)
    }
}
