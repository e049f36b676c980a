//! Connects the agent of a manager to the dispatcher of the same process, without the network.

use std::{fmt::Display, net::Ipv4Addr, sync::Arc};

use actors_agent::agent::traits::{
    Manager, ManagerError, ManagerFuture, ManagerSelector, ManagerStream, SessionUpdate,
};
use actors_runtime::supervision::{Address, Closed};
use futures_util::{
    FutureExt, StreamExt, TryFutureExt, TryStreamExt,
    future::LocalBoxFuture,
    stream::{self, BoxStream},
};
use protocol::{
    id::{NodeId, SessionId},
    swarm::{ExecInput, ExecOffer, ExecOutput, NetworkReport, NetworkUpdate, RouteUpdate},
    wire,
};
use tokio::sync::mpsc;

use super::{
    Dispatcher, DispatcherHandle, Error, OpenAssignments, OpenSession, UpdateTaskStatus,
    UpdateVolumeStatus,
};

/// Selects the manager in this process while it leads.
pub struct LocalSelector {
    node: NodeId,
    handle: DispatcherHandle,
}

impl LocalSelector {
    /// Creates a selector for the agent of `node`.
    pub fn new(node: NodeId, handle: DispatcherHandle) -> Self {
        Self { node, handle }
    }

    /// Returns the manager while it leads.
    pub fn leading(&self) -> Option<Arc<dyn Manager>> {
        let dispatcher = self.handle.dispatcher()?;
        let (node, handle) = (self.node.clone(), self.handle.clone());
        Some(Arc::new(LocalDispatcherConnection { node, handle, dispatcher }))
    }
}

impl ManagerSelector for LocalSelector {
    fn select(&self) -> ManagerFuture<Arc<dyn Manager>> {
        let failed = || ManagerError::Failed("no manager leads".to_owned());
        let chosen = self.leading().ok_or_else(failed);
        Box::pin(async move { chosen })
    }

    /// Does nothing: a manager has this data already.
    fn apply_update(&self, _: SessionUpdate) {}
}

struct LocalDispatcherConnection {
    node: NodeId,
    handle: DispatcherHandle,
    dispatcher: Address<Dispatcher>,
}

impl Manager for LocalDispatcherConnection {
    fn session(&self, request: wire::SessionRequest) -> ManagerStream<wire::SessionMessage> {
        let (node, addr) = (self.node.clone(), Some(Ipv4Addr::LOCALHOST.into()));
        let boxed = messages(self.dispatcher.send(OpenSession { node, addr, request }));
        boxed.map(|message| Ok(*message?)).boxed_local()
    }

    fn heartbeat(&self, request: wire::HeartbeatRequest) -> ManagerFuture<wire::HeartbeatResponse> {
        let (node, handle) = (self.node.clone(), self.handle.clone());
        Box::pin(async move {
            let period = handle.heartbeat(&node, &request.session_id.into());
            let period = period.map_err(|error| ManagerError::Failed(error.to_string()))?;
            let period = prost_types::Duration::try_from(period).ok();
            Ok(wire::HeartbeatResponse { period })
        })
    }

    fn assignments(
        &self,
        request: wire::AssignmentsRequest,
    ) -> ManagerStream<wire::AssignmentsMessage> {
        let (node, session) = (self.node.clone(), SessionId::from(request.session_id));
        messages(self.dispatcher.send(OpenAssignments { node, session }))
    }

    fn update_task_status(
        &self,
        request: wire::UpdateTaskStatusRequest,
    ) -> ManagerFuture<wire::UpdateTaskStatusResponse> {
        let taken = self.dispatcher.send(UpdateTaskStatus::new(self.node.clone(), request));
        Box::pin(async move {
            answered(taken.await)?;
            Ok(wire::UpdateTaskStatusResponse {})
        })
    }

    fn update_volume_status(&self, request: wire::UpdateVolumeStatusRequest) -> ManagerFuture<()> {
        let written = self.dispatcher.send(UpdateVolumeStatus { node: self.node.clone(), request });
        Box::pin(written.map(answered))
    }

    fn listen_subscriptions(&self) -> ManagerStream<wire::SubscriptionMessage> {
        let (node, broker) = (self.node.clone(), self.handle.log_broker().clone());
        let opened = async move { broker.listen(node).await };
        opened.try_flatten_stream().map_err(broker_error).boxed_local()
    }

    fn publish_logs(
        &self,
        messages: mpsc::Receiver<wire::PublishLogsMessage>,
    ) -> ManagerFuture<()> {
        let (node, broker) = (self.node.clone(), self.handle.log_broker().clone());
        let messages = stream::unfold(messages, |mut messages| async move {
            messages.recv().await.map(|message| (Ok(message), messages))
        });
        Box::pin(async move { broker.publish(node, messages).await.map_err(broker_error) })
    }

    /// Asks the route broker of this process to give a task to each of these services that is scaled to zero,
    /// because an HTTP request waits for it.
    fn wake(&self, service_ids: Vec<String>) -> ManagerFuture<()> {
        let broker = self.handle.route_broker().clone();
        Box::pin(async move { broker.wake(service_ids).await.map_err(broker_error) })
    }

    fn listen_routes(&self) -> ManagerStream<RouteUpdate> {
        let node = self.node.clone();
        let broker = self.handle.route_broker().clone();
        let opened = async move { broker.listen(Some(node)).await };
        opened.try_flatten_stream().map_err(broker_error).boxed_local()
    }

    fn listen_networks(
        &self,
        reports: BoxStream<'static, NetworkReport>,
    ) -> ManagerStream<NetworkUpdate> {
        let (node, broker) = (self.node.clone(), self.handle.network_broker().clone());
        let opened = async move { broker.listen(node, reports).await };
        opened.try_flatten_stream().map_err(broker_error).boxed_local()
    }

    fn listen_execs(&self) -> ManagerStream<ExecOffer> {
        let (node, broker) = (self.node.clone(), self.handle.exec_broker().clone());
        let opened = async move { broker.listen(node).await };
        opened.try_flatten_stream().map_err(broker_error).boxed_local()
    }

    fn attach_exec(&self, mut outputs: mpsc::Receiver<ExecOutput>) -> ManagerStream<ExecInput> {
        let (node, broker) = (self.node.clone(), self.handle.exec_broker().clone());
        let outputs = stream::poll_fn(move |context| outputs.poll_recv(context)).boxed();
        let opened = async move { broker.attach_agent(node, outputs).await.map_err(broker_error) };
        opened.map_ok(|inputs| inputs.map(Ok)).try_flatten_stream().boxed_local()
    }
}

/// Converts an error of the broker for logs, exec, routes or networks for the agent.
fn broker_error(error: impl Display) -> ManagerError {
    ManagerError::Failed(error.to_string())
}

/// Converts a response for the agent.
fn answered<T>(answer: Result<Result<T, Error>, Closed>) -> Result<T, ManagerError> {
    let answer = answer.map_err(|Closed| Error::Stopped).and_then(|answer| answer);
    answer.map_err(|error| {
        let text = error.to_string();
        if error == Error::NotAssigned {
            ManagerError::Refused(text)
        } else {
            ManagerError::Failed(text)
        }
    })
}

/// Returns the messages of a stream that is being opened.
fn messages<T: 'static>(
    opened: impl Future<Output = Result<Result<mpsc::Receiver<T>, Error>, Closed>> + 'static,
) -> ManagerStream<T> {
    let opened: LocalBoxFuture<'static, _> = opened.map(answered).boxed_local();
    let flowing = opened.map(|opened| match opened {
        Ok(receiver) => stream::unfold(receiver, |mut receiver| async move {
            receiver.recv().await.map(|message| (Ok(message), receiver))
        })
        .boxed_local(),
        Err(error) => stream::iter([Err(error)]).boxed_local(),
    });
    flowing.flatten_stream().boxed_local()
}
