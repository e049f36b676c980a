//! Asks nodes to list their local volumes, to find volumes by name, and to remove them.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use actors_state::store::View;
use futures_util::StreamExt;
use protocol::{
    id::NodeId,
    release::Release,
    swarm::{
        ListLocalVolumesRequest, ListLocalVolumesResponse, LocalVolume, ProjectPath,
        RemoveLocalVolumeRequest, UnansweredNodes,
    },
};

use super::{NodeCallError, NodeCalls, fan_out::Deadline};
use crate::exec::Error;

/// How long a listing may take in all. A node that does not attach is given up earlier.
const LISTING_TIMEOUT: Duration = Duration::from_secs(20);

/// The most volumes in one listing.
const VOLUMES_MAX: usize = 50_000;

/// The most volumes that one node can list.
const VOLUMES_PER_NODE_MAX: usize = 10_000;

/// A node can have two volumes with one name: one for processes, and one for containers.
const VOLUMES_PER_NAME_MAX: usize = 2;

impl NodeCalls {
    /// Lists the local volumes of one node or of all. A node that does not answer costs one warning.
    pub async fn list_volumes(
        &self,
        view: &View,
        request: ListLocalVolumesRequest,
    ) -> Result<ListLocalVolumesResponse, Error> {
        self.list_at_most(view, request, VOLUMES_MAX).await
    }

    /// Lists the volumes of the requested nodes, up to `volumes_max` in all. A node that fails or
    /// exceeds a limit only costs a warning, so that the others are still listed.
    pub(crate) async fn list_at_most(
        &self,
        view: &View,
        request: ListLocalVolumesRequest,
        volumes_max: usize,
    ) -> Result<ListLocalVolumesResponse, Error> {
        let total = &AtomicUsize::new(0);
        let nodes: Vec<NodeId> = match request.node_id.as_str() {
            "" => view.nodes().map(|node| node.id.clone()).collect(),
            id => vec![id.into()],
        };

        let add = |node: &NodeId, volumes: &mut Vec<LocalVolume>, volume: LocalVolume| {
            if volumes.len() == VOLUMES_PER_NODE_MAX {
                return Err(format!("it has more than {VOLUMES_PER_NODE_MAX}"));
            }
            if total.fetch_add(1, Ordering::Relaxed) >= volumes_max {
                return Err(format!("the listing is full with {volumes_max}, use --node"));
            }
            volumes.push(LocalVolume { node_id: node.to_string(), ..volume });
            Ok(())
        };
        let mut answers = self.fan_out(view, nodes, request, LISTING_TIMEOUT, add);

        let mut response = ListLocalVolumesResponse::default();
        let mut unanswered = UnansweredNodes::default();
        while let Some(answer) = answers.next().await {
            response.volumes.extend(answer.value);
            match answer.outcome {
                Ok(()) => {}
                Err(NodeCallError::Broker(error)) => return Err(error),
                Err(error) => {
                    response.warnings.push(format!("cannot list volumes of {error}"));
                    unanswered.ids.push(answer.node.to_string());
                }
            }
        }

        let order = |one: &LocalVolume| (one.name.clone(), one.node_id.clone());
        response.volumes.sort_by_cached_key(order);
        response.warnings.sort();
        unanswered.ids.sort();
        response.unanswered = Some(unanswered);
        Ok(response)
    }

    /// Asks a node for its volumes with these names, and waits at most `limit`. Unlike a listing, this also
    /// finds volumes of the node's engine that no task has created, such as those of `docker compose`.
    pub async fn find_volumes(
        &self,
        view: &View,
        node: &str,
        names: &[String],
        limit: Duration,
    ) -> Result<Vec<LocalVolume>, NodeCallError> {
        let node_id = NodeId::from(node);
        let refusal = |reason| NodeCallError::of_node(view, &node_id, reason);

        let description = view.node(&node_id).and_then(|node| node.description.as_ref());
        let description = description.ok_or_else(|| refusal("it is not in the cluster"))?;
        // A `swarmd` that names no release would ignore the names, so existing data could be missed.
        if description.program().is_swarmd() && description.release() == Release::default() {
            return Err(refusal("its swarmd is too old, so upgrade it"));
        }

        let request = ListLocalVolumesRequest {
            names: names.to_vec(),
            // The node lists no volumes besides the named ones.
            only_names: true,
            ..Default::default()
        };
        // The answer is filtered and bounded here too, so that a faulty node cannot fill the leader's memory.
        let keep_requested = |_: &NodeId, volumes: &mut Vec<LocalVolume>, volume: LocalVolume| {
            if names.contains(&volume.name) && volumes.len() < VOLUMES_PER_NAME_MAX * names.len() {
                volumes.push(LocalVolume {
                    node_id: node.to_owned(),
                    project_path: None,
                    ..volume
                });
            }
            Ok(())
        };

        let answer =
            self.gather(view, node_id, request, Deadline::after(limit), keep_requested).await;
        answer.outcome.map(|()| answer.value)
    }

    /// Asks nodes for their notes about a project, and for the volumes that may belong to it. Release 0.6 has no notes, and
    /// lists the volumes of all projects. Also returns the error of each node that has not answered completely.
    pub async fn find_project_data(
        &self,
        view: &View,
        nodes: Vec<NodeId>,
        project: &str,
        limit: Duration,
    ) -> (Vec<LocalVolume>, Vec<NodeCallError>) {
        let total = &AtomicUsize::new(0);
        let request =
            ListLocalVolumesRequest { used_places_of: project.to_owned(), ..Default::default() };

        let add = |node: &NodeId, volumes: &mut Vec<LocalVolume>, mut volume: LocalVolume| {
            let is_full = volumes.len() == VOLUMES_PER_NODE_MAX
                || total.fetch_add(1, Ordering::Relaxed) >= VOLUMES_MAX;
            if is_full {
                return Err("there are too many volumes".to_owned());
            }

            volume.used_places.truncate(1);
            volumes.push(LocalVolume { node_id: node.to_string(), ..volume });
            Ok(())
        };
        let mut answers = self.fan_out(view, nodes, request, limit, add);

        let mut listed = Vec::new();
        let mut errors = Vec::new();
        while let Some(answer) = answers.next().await {
            listed.extend(answer.value);
            errors.extend(answer.outcome.err());
        }

        // The order in which the nodes answer must not decide anything.
        listed.sort_by(|one, other| one.node_id.cmp(&other.node_id));
        (listed, errors)
    }

    /// Asks a node which of these paths exist. It lists them like volumes.
    pub async fn find_project_paths(
        &self,
        view: &View,
        node: &str,
        paths: &[ProjectPath],
        limit: Duration,
    ) -> Result<Vec<LocalVolume>, NodeCallError> {
        let node_id = NodeId::from(node);
        if let Err(reason) = view.node_program(node).check_extensions() {
            return Err(NodeCallError::of_node(view, &node_id, reason));
        }

        let request =
            ListLocalVolumesRequest { project_paths: paths.to_vec(), ..Default::default() };
        self.list_project_paths(view, node, request, limit).await
    }

    /// Asks a node whether these paths still have their data. Docker and a retired `swarmd` say nothing.
    pub async fn find_folder_states(
        &self,
        view: &View,
        node: &str,
        paths: Vec<ProjectPath>,
        limit: Duration,
    ) -> Result<Vec<ProjectPath>, NodeCallError> {
        if !view.node_program(node).has_extensions() {
            return Ok(Vec::new());
        }

        let request = ListLocalVolumesRequest {
            project_paths: paths,
            only_folder_states: true,
            ..Default::default()
        };
        let listed = self.list_project_paths(view, node, request, limit).await?;
        Ok(listed.into_iter().filter_map(|copy| copy.project_path.map(|path| *path)).collect())
    }

    async fn list_project_paths(
        &self,
        view: &View,
        node: &str,
        request: ListLocalVolumesRequest,
        limit: Duration,
    ) -> Result<Vec<LocalVolume>, NodeCallError> {
        let paths = request.project_paths.clone();

        // A restore writes to the path, so a node must not be able to name another one.
        let keep_requested = |_: &NodeId, volumes: &mut Vec<LocalVolume>, volume: LocalVolume| {
            let Some(asked) = paths.iter().find(|path| path.name() == volume.name) else {
                return Ok(());
            };
            let ProjectPath {
                is_file,
                is_empty,
                has_inner_folders,
                identity,
                state,
                is_special,
                ..
            } = *volume.project_path.clone().unwrap_or_default();
            let found = ProjectPath {
                is_file,
                is_empty,
                has_inner_folders,
                identity,
                state,
                is_special,
                ..asked.clone()
            };

            if volumes.len() < paths.len() {
                volumes.push(LocalVolume {
                    node_id: node.to_owned(),
                    project_path: Some(found.into()),
                    ..volume
                });
            }
            Ok(())
        };

        let answer =
            self.gather(view, node.into(), request, Deadline::after(limit), keep_requested).await;
        answer.outcome.map(|()| answer.value)
    }

    /// Has a node delete one of its volumes.
    pub async fn remove_volume(
        &self,
        view: &View,
        request: RemoveLocalVolumeRequest,
    ) -> Result<(), NodeCallError> {
        let node = NodeId::from(request.node_id.as_str());
        self.call(view, &node, request).await.map(drop)
    }
}
