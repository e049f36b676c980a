//! Lists and removes local volumes. Each node answers in a session of its own, which begins with
//! the question instead of a command.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use actors_state::store::View;
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::{
    exec::QUESTIONS_MAX,
    id::NodeId,
    swarm::{
        ListLocalVolumesRequest, ListLocalVolumesResponse, LocalVolume, RemoveLocalVolumeRequest,
        exec_input::Input, exec_output::Output,
    },
};
use tokio::time::{Instant, timeout_at};

use super::{
    AskNode, Error, ExecBrokerHandle,
    logic::{check_node, name},
};

/// How long a listing may take in all. A node that does not attach is given up earlier.
const LISTING_TIMEOUT: Duration = Duration::from_secs(20);

/// The most volumes in one listing.
const VOLUMES_MAX: usize = 50_000;

/// The most volumes that one node can list.
const VOLUMES_PER_NODE_MAX: usize = 10_000;

/// Why a node has not answered a question about its volumes, or not completely.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LocalVolumeError {
    /// The node has refused, or cannot be asked.
    #[error("node {0}: {1}")]
    Node(String, String),
    /// The broker has failed.
    #[error(transparent)]
    Broker(Error),
}

impl ExecBrokerHandle {
    /// Lists the local volumes of one node or of all. A node that does not answer costs one warning.
    pub async fn list_volumes(
        &self,
        view: &View,
        request: ListLocalVolumesRequest,
    ) -> Result<ListLocalVolumesResponse, Error> {
        self.list_at_most(view, request, VOLUMES_MAX).await
    }

    pub(super) async fn list_at_most(
        &self,
        view: &View,
        request: ListLocalVolumesRequest,
        volumes_max: usize,
    ) -> Result<ListLocalVolumesResponse, Error> {
        let (deadline, total) = (Instant::now() + LISTING_TIMEOUT, &AtomicUsize::new(0));
        let nodes: Vec<NodeId> = match request.node_id.as_str() {
            "" => view.nodes().map(|node| node.id.clone()).collect(),
            id => vec![id.into()],
        };
        let answers = stream::iter(nodes).map(|node| async move {
            let mut volumes = Vec::new();
            let question = Input::ListVolumes(ListLocalVolumesRequest::default());
            let add = |volume: LocalVolume| {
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
                Err(LocalVolumeError::Node(name(view, &node), reason))
            });
            (volumes, result)
        });
        let mut answers = answers.buffer_unordered(QUESTIONS_MAX);
        let mut response = ListLocalVolumesResponse::default();
        while let Some((volumes, result)) = answers.next().await {
            response.volumes.extend(volumes);
            match result {
                Ok(()) => {}
                Err(LocalVolumeError::Broker(error)) => return Err(error),
                Err(error) => response.warnings.push(format!("cannot list volumes of {error}")),
            }
        }
        let order = |one: &LocalVolume| (one.name.clone(), one.node_id.clone());
        response.volumes.sort_by_cached_key(order);
        response.warnings.sort();
        Ok(response)
    }

    /// Has a node delete one of its volumes.
    pub async fn remove_volume(
        &self,
        view: &View,
        request: RemoveLocalVolumeRequest,
    ) -> Result<(), LocalVolumeError> {
        let node = NodeId::from(request.node_id.as_str());
        self.ask_node(view, &node, Input::RemoveVolume(request), |_| Ok(())).await
    }

    /// Passes the volumes in the answer of a node to `add`, which can end it with a reason.
    async fn ask_node(
        &self,
        view: &View,
        node: &NodeId,
        question: Input,
        mut add: impl FnMut(LocalVolume) -> Result<(), String>,
    ) -> Result<(), LocalVolumeError> {
        let refused = |reason: String| LocalVolumeError::Node(name(view, node), reason);
        let failed = |error: Error| reason(&error).map_or(LocalVolumeError::Broker(error), refused);
        check_node(view, node).map_err(failed)?;
        let _turn = self.shared.0.acquire().await;
        let client = self.send(AskNode { node: node.clone(), question }).await;
        let client = client.unwrap_or(Err(Error::Stopped)).map_err(failed)?;
        let mut outputs = client.into_stream();
        while let Some(message) = outputs.try_next().await.map_err(failed)? {
            match message.output {
                Some(Output::Volume(volume)) => add(volume).map_err(refused)?,
                Some(Output::Failure(reason)) => return Err(refused(reason)),
                Some(_) | None => {}
            }
        }
        Ok(())
    }
}

/// Returns what an error of a session says about its node; `None` if it concerns the broker.
fn reason(error: &Error) -> Option<String> {
    let text = match error {
        Error::NodeDown(_) => "it is down",
        Error::EngineNode(_) => "it is a Docker engine, use `docker volume` there",
        Error::NoAnswer(_) => {
            "it did not answer: it has no connection to the leader, or its swarmd is too old"
        }
        Error::AgentLost => "its connection was lost",
        Error::TooManySessions
        | Error::NoCommand
        | Error::NulCharacter
        | Error::CommandTooLarge(_)
        | Error::SwitchedOff
        | Error::UnknownTask(_)
        | Error::NotRunning(..)
        | Error::UnknownSession
        | Error::Stopped => return None,
    };
    Some(text.to_owned())
}
