//! Asks nodes to list their local volumes, to find volumes by name, and to remove them.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use actors_state::store::View;
use futures_util::{StreamExt, stream};
use protocol::{
    exec::QUESTIONS_MAX,
    features,
    id::NodeId,
    local_volume::FEATURE,
    swarm::{
        ListLocalVolumesRequest, ListLocalVolumesResponse, LocalVolume, RemoveLocalVolumeRequest,
        exec_input::Input, exec_output::Output,
    },
};
use tokio::time::{Instant, timeout, timeout_at};

use super::{Error, ExecBrokerHandle, QuestionError, logic::name};

/// How long a listing may take in all. A node that does not attach is given up earlier.
const LISTING_TIMEOUT: Duration = Duration::from_secs(20);

/// The most volumes in one listing.
const VOLUMES_MAX: usize = 50_000;

/// The most volumes that one node can list.
const VOLUMES_PER_NODE_MAX: usize = 10_000;

/// A node can have two volumes with one name: one for processes, and one for containers.
const VOLUMES_PER_NAME_MAX: usize = 2;

impl ExecBrokerHandle {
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
    pub(super) async fn list_at_most(
        &self,
        view: &View,
        request: ListLocalVolumesRequest,
        volumes_max: usize,
    ) -> Result<ListLocalVolumesResponse, Error> {
        let deadline = Instant::now() + LISTING_TIMEOUT;
        let total = &AtomicUsize::new(0);
        let nodes: Vec<NodeId> = match request.node_id.as_str() {
            "" => view.nodes().map(|node| node.id.clone()).collect(),
            id => vec![id.into()],
        };

        let request = &request;
        let answers = stream::iter(nodes).map(|node| async move {
            let mut volumes = Vec::new();
            let question = Input::ListVolumes(request.clone());
            let add = |part| {
                let Output::Volume(volume) = part else { return Ok(()) };
                if volumes.len() == VOLUMES_PER_NODE_MAX {
                    return Err(format!("it has more than {VOLUMES_PER_NODE_MAX}"));
                }
                if total.fetch_add(1, Ordering::Relaxed) >= volumes_max {
                    return Err(format!("the listing is full with {volumes_max}, use --node"));
                }
                volumes.push(LocalVolume { node_id: node.to_string(), ..volume });
                Ok(())
            };

            let result = timeout_at(deadline, self.ask_node(view, &node, question, add)).await;
            let result = result.unwrap_or_else(|_| {
                let reason = format!("its answer was not complete after {LISTING_TIMEOUT:?}");
                Err(QuestionError::Node(name(view, &node), reason))
            });
            (volumes, result)
        });

        let mut answers = answers.buffer_unordered(QUESTIONS_MAX);
        let mut response = ListLocalVolumesResponse::default();
        while let Some((volumes, result)) = answers.next().await {
            response.volumes.extend(volumes);
            match result {
                Ok(()) => {}
                Err(QuestionError::Broker(error)) => return Err(error),
                Err(error) => response.warnings.push(format!("cannot list volumes of {error}")),
            }
        }

        let order = |one: &LocalVolume| (one.name.clone(), one.node_id.clone());
        response.volumes.sort_by_cached_key(order);
        response.warnings.sort();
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
    ) -> Result<Vec<LocalVolume>, QuestionError> {
        let node_id = NodeId::from(node);
        let node_error =
            |reason: &str| QuestionError::Node(name(view, &node_id), reason.to_owned());

        let description = view.node(&node_id).and_then(|node| node.description.as_ref());
        let Some(description) = description else {
            return Err(node_error("it is not in the cluster"));
        };
        // An older release would ignore the names and list only the volumes of tasks, so existing data could
        // be missed.
        if !features::contains(description.features(), FEATURE) {
            return Err(node_error("it needs swarmd 0.3.0 or later"));
        }

        let question = Input::ListVolumes(ListLocalVolumesRequest {
            names: names.to_vec(),
            // The node lists no volumes besides the named ones.
            only_names: true,
            ..Default::default()
        });
        let mut volumes = Vec::new();
        // The answer is filtered and bounded here too, so that a faulty node cannot fill the leader's memory.
        let keep_requested = |part| {
            if let Output::Volume(volume) = part
                && names.contains(&volume.name)
                && volumes.len() < VOLUMES_PER_NAME_MAX * names.len()
            {
                volumes.push(LocalVolume { node_id: node.to_owned(), ..volume });
            }
            Ok(())
        };

        match timeout(limit, self.ask_node(view, &node_id, question, keep_requested)).await {
            Ok(Ok(())) => Ok(volumes),
            Ok(Err(error)) => Err(error),
            Err(_) => Err(node_error("it did not answer in time")),
        }
    }

    /// Has a node delete one of its volumes.
    pub async fn remove_volume(
        &self,
        view: &View,
        request: RemoveLocalVolumeRequest,
    ) -> Result<(), QuestionError> {
        let node = NodeId::from(request.node_id.as_str());
        self.ask_node(view, &node, Input::RemoveVolume(request), |_| Ok(())).await
    }
}
