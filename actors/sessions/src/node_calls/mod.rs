//! The leader's calls to nodes: about their local volumes and other objects, the usage of their tasks, their proxies and their health.
//!
//! Each [`NodeRequest`] has its type of response. A node answers with any number of responses, and then with success
//! or a failure. A call travels in an exec session of its own, which no caller needs to know.

mod error;
mod fan_out;
mod images;
mod kept_logs;
mod local_volumes;
mod objects;
mod proxies;
mod requests;
mod usage;
mod vitals;

use actors_state::store::View;
use futures_util::{
    StreamExt, TryStreamExt,
    future::ready,
    stream::{self, BoxStream},
};
use protocol::{
    id::NodeId,
    swarm::{ArchivePart, exec_input::Input, exec_output::Output},
};

pub use self::{
    error::NodeCallError,
    fan_out::GatheredAnswer,
    requests::{
        MeasureSpace, MeasureVolume, NodeRequest, PausedPart, ReceiveVolume, RestoreVolume,
        SendMode, SendPaused, SendVolume, SnapshotPart,
    },
};
use crate::exec::ExecBrokerHandle;

/// The responses to one call. They end without an error only if the answer is complete. Dropping them cancels the call.
pub type Responses<T> = BoxStream<'static, Result<T, NodeCallError>>;

/// Calls nodes. All calls fail while this manager does not lead.
#[derive(Clone, Default)]
pub struct NodeCalls {
    broker: ExecBrokerHandle,
}

impl ExecBrokerHandle {
    /// Returns the calls to nodes that this broker carries.
    pub fn node_calls(&self) -> NodeCalls {
        NodeCalls { broker: self.clone() }
    }
}

impl NodeCalls {
    /// Waits for the complete answer of a node, and returns its last response. The caller limits the time.
    pub async fn call<R: NodeRequest>(
        &self,
        view: &View,
        node: &NodeId,
        request: R,
    ) -> Result<Option<R::Response>, NodeCallError> {
        self.upload(view, node, request, stream::empty().boxed()).await
    }

    /// Sends a node a request and then an archive. Returns the last response of its complete answer.
    pub async fn upload<R: NodeRequest>(
        &self,
        view: &View,
        node: &NodeId,
        request: R,
        archive: BoxStream<'static, ArchivePart>,
    ) -> Result<Option<R::Response>, NodeCallError> {
        let mut responses = self.open(view, node, request, archive).await?;

        let mut last = None;
        while let Some(response) = responses.try_next().await? {
            last = Some(response);
        }
        Ok(last)
    }

    /// Returns the responses of a node, which sends them at the pace of the reader.
    pub async fn stream<R: NodeRequest>(
        &self,
        view: &View,
        node: &NodeId,
        request: R,
    ) -> Result<Responses<R::Response>, NodeCallError> {
        self.open(view, node, request, stream::empty().boxed()).await
    }

    /// Sends a node a request and then an archive, and returns its responses meanwhile.
    pub async fn open<R: NodeRequest>(
        &self,
        view: &View,
        node: &NodeId,
        request: R,
        archive: BoxStream<'static, ArchivePart>,
    ) -> Result<Responses<R::Response>, NodeCallError> {
        let name = view.node_name(node.as_str()).to_owned();
        let inputs = archive.map(|part| Input::Archive(part).into()).boxed();
        let opened = self.broker.open_question(view, node, request.encode(), inputs).await;
        let messages = opened.map_err(|error| NodeCallError::of_session::<R>(&name, error))?;

        let responses = messages.filter_map(move |message| {
            ready(match message.map(|message| message.output) {
                Ok(Some(Output::Failure(reason))) => {
                    Some(Err(NodeCallError::Node(name.clone(), reason)))
                }
                Ok(output) => output.and_then(R::decode).map(Ok),
                Err(error) => Some(Err(NodeCallError::of_session::<R>(&name, error))),
            })
        });
        Ok(responses.boxed())
    }
}
