//! The connections to one remote manager: one for streams, and one for unary calls, which must not wait
//! behind the streams. Each transfer of a volume gets a further one.

use std::sync::Arc;

use actors_agent::agent::traits::{Manager, ManagerError, ManagerFuture, ManagerStream};
use actors_sessions::dispatcher;
use futures_util::{
    FutureExt, StreamExt, TryStreamExt,
    future::{join, ready},
    stream::{self, BoxStream},
};
use protocol::{
    error_code::ErrorCode,
    swarm::{
        ExecInput, ExecOffer, ExecOutput, ListenExecsRequest, ListenRoutesRequest, NetworkReport,
        NetworkUpdate, RouteUpdate, WakeRequest, exec_broker_client::ExecBrokerClient,
        ingress_client::IngressClient, networks_client::NetworksClient,
    },
    wire::{
        AssignmentsMessage, AssignmentsRequest, HeartbeatRequest, HeartbeatResponse,
        ListenSubscriptionsRequest, PublishLogsMessage, SessionMessage, SessionRequest,
        SubscriptionMessage, TasksRequest, UpdateTaskStatusRequest, UpdateTaskStatusResponse,
        UpdateVolumeStatusRequest, dispatcher_client::DispatcherClient,
        log_broker_client::LogBrokerClient,
    },
};
use rustls::ClientConfig;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming, transport::Channel};

use super::{DedicatedThread, ObservedAttempt, Removal, task_lists};
use crate::remote::{
    DialError, ExpectedPeer, ManagerConnection, PresentedCertificate, dial, dial_bulk, error_chain,
};

/// The largest message that a manager may send: one can contain all tasks of a node, with their
/// secrets and configs. SwarmKit has the same limit.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// A manager that this node is connected to.
pub(super) struct RemoteDispatcherConnection {
    attempt: Arc<ObservedAttempt>,
    tls: Arc<ClientConfig>,
    /// Sessions and assignments.
    streams: DispatcherClient<Channel>,
    /// Logs, on the same connection.
    logs: LogBrokerClient<Channel>,
    /// Exec sessions, on the same connection.
    execs: ExecBrokerClient<Channel>,
    /// Routes, on the same connection.
    routes: IngressClient<Channel>,
    /// Overlay networks, on the same connection.
    networks: NetworksClient<Channel>,
    /// Heartbeats and status reports, which are small.
    unary: DispatcherClient<Channel>,
    /// The certificates that this node has presented on the two connections.
    shown: [PresentedCertificate; 2],
    removal: Removal,
    /// Runs the connection for unary calls, which ends with the thread.
    _thread: DedicatedThread,
}

impl RemoteDispatcherConnection {
    /// Opens both connections. The one for heartbeats runs on the dedicated thread, so that nothing on this
    /// thread can delay it.
    pub(super) async fn connect(
        attempt: ObservedAttempt,
        tls: Arc<ClientConfig>,
        thread: DedicatedThread,
        removal: Removal,
    ) -> Result<Self, ManagerError> {
        let address = attempt.address().to_owned();
        let again = tls.clone();
        let unary = thread.run(move || {
            async move { dial(&address, ExpectedPeer::Manager, again).await }.boxed_local()
        });
        let streams = dial(attempt.address(), ExpectedPeer::Manager, tls.clone());
        let (streams, unary) = join(streams, unary).await;
        let gone = || ManagerError::Failed("the heartbeats' thread is gone".to_owned());
        let (streams, shown) = opened(streams)?;
        let (unary, shown_too) = opened(unary.ok_or_else(gone)?)?;
        let client = |channel: Channel| {
            DispatcherClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
        };
        Ok(Self {
            attempt: Arc::new(attempt),
            tls,
            logs: LogBrokerClient::new(streams.clone()),
            execs: ExecBrokerClient::new(streams.clone()),
            routes: IngressClient::new(streams.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX),
            networks: NetworksClient::new(streams.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX),
            streams: client(streams),
            unary: client(unary),
            shown: [shown, shown_too],
            removal,
            _thread: thread,
        })
    }
}

fn opened(
    connected: Result<ManagerConnection, DialError>,
) -> Result<(Channel, PresentedCertificate), ManagerError> {
    let ManagerConnection { channel, shown, .. } =
        connected.map_err(|error| ManagerError::Failed(error_chain(&error)))?;
    Ok((channel, shown))
}

/// Maps a gRPC status to the agent's error. Only the refusal of a task status keeps the session.
fn failed(status: Status) -> ManagerError {
    let text = status.message().to_owned();
    // PermissionDenied alone can also mean that this node may not make the call.
    let is_refusal = |text: &str| text == dispatcher::Error::NotAssigned.to_string();
    if ErrorCode::TaskNotAssigned.matches(&status, is_refusal) {
        ManagerError::Refused(text)
    } else if status.code() == Code::AlreadyExists {
        // SwarmKit's dispatchers never return this code.
        ManagerError::Duplicate(text)
    } else {
        ManagerError::Failed(format!("{}: {text}", status.code()))
    }
}

/// Returns the messages of a stream. If it cannot be opened, the error is the only item.
fn messages<T: Send + 'static>(
    opened: impl Future<Output = Result<Response<Streaming<T>>, Status>> + 'static,
) -> ManagerStream<T> {
    let flowing = opened.map(|opened| match opened {
        Ok(response) => response.into_inner().map(|message| message.map_err(failed)).left_stream(),
        Err(status) => stream::iter([Err(failed(status))]).right_stream(),
    });
    flowing.flatten_stream().boxed_local()
}

/// Returns the messages of an endless stream that not every manager has. They end without an error only
/// if this one does not have it.
fn optional_messages<T: Send + 'static>(
    opened: impl Future<Output = Result<Response<Streaming<T>>, Status>> + 'static,
) -> ManagerStream<T> {
    let flowing = opened.map(|opened| {
        if opened.as_ref().is_err_and(|status| status.code() == Code::Unimplemented) {
            return stream::empty().boxed_local();
        }
        let ended = ManagerError::Failed("the manager ended the stream".to_owned());
        messages(ready(opened)).chain(stream::iter([Err(ended)])).boxed_local()
    });
    flowing.flatten_stream().boxed_local()
}

impl Manager for RemoteDispatcherConnection {
    fn has_old_certificate(&self) -> bool {
        self.shown.iter().any(PresentedCertificate::is_outdated)
    }

    fn release(&self) {
        self.attempt.release();
    }

    fn session(&self, request: SessionRequest) -> ManagerStream<SessionMessage> {
        let (mut client, attempt) = (self.streams.clone(), self.attempt.clone());
        let messages = messages(async move { client.session(request).await });

        // The first message confirms the registration.
        let removal = self.removal.clone();
        let mut is_first = true;
        let noted = messages.inspect(move |message| {
            if std::mem::take(&mut is_first) && message.is_ok() {
                attempt.succeeded();
                removal.observe_registration();
            }
        });

        let removal = self.removal.clone();
        let judged = noted.map_err(move |error| match error {
            ManagerError::Failed(text) if removal.observe_session(&text) => {
                ManagerError::Removed(text)
            }
            error @ (ManagerError::Refused(_)
            | ManagerError::Removed(_)
            | ManagerError::Duplicate(_)
            | ManagerError::Failed(_)) => error,
        });
        judged.boxed_local()
    }

    fn heartbeat(&self, request: HeartbeatRequest) -> ManagerFuture<HeartbeatResponse> {
        let mut client = self.unary.clone();
        Box::pin(async move {
            client.heartbeat(request).await.map(Response::into_inner).map_err(failed)
        })
    }

    /// Uses `Tasks` if the manager does not implement `Assignments`.
    fn assignments(&self, request: AssignmentsRequest) -> ManagerStream<AssignmentsMessage> {
        let mut client = self.streams.clone();
        let flowing = async move {
            let session_id = request.session_id.clone();
            let opened = client.assignments(request).await;
            let unknown = |status: &Status| status.code() == Code::Unimplemented;
            if !opened.as_ref().is_err_and(unknown) {
                return messages(ready(opened));
            }
            let lists = async move { client.tasks(TasksRequest { session_id }).await };
            messages(lists).map_ok(task_lists::complete).boxed_local()
        };
        flowing.flatten_stream().boxed_local()
    }

    fn update_task_status(
        &self,
        request: UpdateTaskStatusRequest,
    ) -> ManagerFuture<UpdateTaskStatusResponse> {
        let mut client = self.unary.clone();
        Box::pin(async move {
            client.update_task_status(request).await.map(Response::into_inner).map_err(failed)
        })
    }

    fn update_volume_status(&self, request: UpdateVolumeStatusRequest) -> ManagerFuture<()> {
        let mut client = self.unary.clone();
        Box::pin(
            async move { client.update_volume_status(request).await.map(drop).map_err(failed) },
        )
    }

    fn listen_subscriptions(&self) -> ManagerStream<SubscriptionMessage> {
        let mut client = self.logs.clone();
        optional_messages(async move {
            client.listen_subscriptions(ListenSubscriptionsRequest {}).await
        })
    }

    fn publish_logs(&self, messages: mpsc::Receiver<PublishLogsMessage>) -> ManagerFuture<()> {
        let mut client = self.logs.clone();
        Box::pin(async move {
            client.publish_logs(ReceiverStream::new(messages)).await.map(drop).map_err(failed)
        })
    }

    /// Asks the leader to start services that have scaled to zero, because requests for them have arrived.
    fn wake(&self, service_ids: Vec<String>) -> ManagerFuture<()> {
        let mut client = self.routes.clone();
        let request = WakeRequest { service_ids };
        Box::pin(async move { client.wake(request).await.map(drop).map_err(failed) })
    }

    fn listen_routes(&self) -> ManagerStream<RouteUpdate> {
        let mut client = self.routes.clone();
        optional_messages(async move {
            client
                .listen_routes(ListenRoutesRequest { with_http: true, with_http_options: true })
                .await
        })
    }

    fn listen_networks(
        &self,
        reports: BoxStream<'static, NetworkReport>,
    ) -> ManagerStream<NetworkUpdate> {
        let mut client = self.networks.clone();
        optional_messages(async move { client.listen_networks(reports).await })
    }

    fn listen_execs(&self) -> ManagerStream<ExecOffer> {
        let mut client = self.execs.clone();
        optional_messages(async move { client.listen_execs(ListenExecsRequest {}).await })
    }

    fn attach_exec(&self, outputs: mpsc::Receiver<ExecOutput>) -> ManagerStream<ExecInput> {
        let mut client = self.execs.clone();
        messages(async move { client.attach(ReceiverStream::new(outputs)).await })
    }

    fn attach_transfer(&self, outputs: mpsc::Receiver<ExecOutput>) -> ManagerStream<ExecInput> {
        let attempt = self.attempt.clone();
        let tls = self.tls.clone();
        let shared = self.execs.clone();

        messages(async move {
            // Without a connection of its own, the transfer is only slower.
            let own = dial_bulk(attempt.address(), tls).await;
            let mut client =
                own.map_or(shared, |connection| ExecBrokerClient::new(connection.channel));
            client.attach(ReceiverStream::new(outputs)).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_task_of_another_node_counts_as_a_refused_status() {
        for (status, expected) in [
            (Status::permission_denied("cannot update a task not assigned this node"), true),
            (ErrorCode::TaskNotAssigned.add_to(Status::permission_denied("another text")), true),
            (Status::permission_denied("Permission denied: no peer info"), false),
            (Status::invalid_argument("session invalid"), false),
            (Status::not_found("node not registered"), false),
            (Status::unavailable("connection reset"), false),
        ] {
            let error = failed(status);
            assert_eq!(matches!(error, ManagerError::Refused(_)), expected, "{error:?}");
        }
    }
}
