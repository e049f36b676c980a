//! `docker.swarmkit.v1.Logs` and `LogBroker`: log lines for clients, and from agents. Only the
//! leader answers.

use actors_sessions::log_broker::{Error, LogBrokerHandle};
use futures_util::{StreamExt, TryStreamExt, stream::BoxStream};
use protocol::{
    error_code::ErrorCode,
    wire::{
        ListenSubscriptionsRequest, PublishLogsMessage, PublishLogsResponse, SubscribeLogsMessage,
        SubscribeLogsRequest, SubscriptionMessage, log_broker_server, logs_server,
    },
};
use tonic::{Request, Response, Status, Streaming};

use super::{
    ShutdownSignal,
    access::{calling_node, operator_role},
    status::stopping,
    streams::{ResponseStream, until_shutdown},
};

/// Passes calls to this manager's log broker, which runs only while the manager leads.
#[derive(Clone)]
pub struct LogBroker {
    handle: LogBrokerHandle,
    /// Resolves when the daemon ends. Clients that follow and agents have no other end.
    end: ShutdownSignal,
}

impl LogBroker {
    /// Calls fail while `handle` has no log broker. All calls end with `end`.
    pub fn new(handle: LogBrokerHandle, end: ShutdownSignal) -> Self {
        Self { handle, end }
    }

    /// Returns the messages of the log broker until they end or the daemon does.
    fn stream<T: Send + 'static>(
        &self,
        messages: BoxStream<'static, Result<T, Error>>,
    ) -> Response<ResponseStream<T>> {
        until_shutdown(messages.map_err(|error| status(&error)), self.end.clone())
    }
}

/// Returns the status of a refused or interrupted call.
fn status(error: &Error) -> Status {
    let text = error.to_string();
    match error {
        Error::NoSelector
        | Error::EmptySelector
        | Error::RequestTooLarge { .. }
        | Error::NoSubscriptionId
        | Error::OtherSubscription => Status::invalid_argument(text),
        Error::UnknownSubscription => Status::not_found(text),
        Error::ForeignNode { .. } => Status::permission_denied(text),
        Error::TooManySubscriptions => Status::resource_exhausted(text),
        // `swarmctl` subscribes again if it follows.
        Error::Unread => Status::unavailable(text),
        Error::Incomplete(_) => ErrorCode::LogsIncomplete.add_to(Status::unknown(text)),
        Error::Interrupted(_) => Status::unknown(text),
        // A manager that forwards the call waits for the next leader.
        Error::Stopped => ErrorCode::NotLeader.add_to(Status::unavailable(text)),
    }
}

#[tonic::async_trait]
impl logs_server::Logs for LogBroker {
    type SubscribeLogsStream = ResponseStream<SubscribeLogsMessage>;

    async fn subscribe_logs(
        &self,
        request: Request<SubscribeLogsRequest>,
    ) -> Result<Response<Self::SubscribeLogsStream>, Status> {
        let role = operator_role(request.extensions());
        let lines = self.handle.subscribe(request.into_inner(), role).await;
        Ok(self.stream(lines.map_err(|error| status(&error))?))
    }
}

#[tonic::async_trait]
impl log_broker_server::LogBroker for LogBroker {
    type ListenSubscriptionsStream = ResponseStream<SubscriptionMessage>;

    async fn listen_subscriptions(
        &self,
        request: Request<ListenSubscriptionsRequest>,
    ) -> Result<Response<Self::ListenSubscriptionsStream>, Status> {
        let subscriptions = self.handle.listen(calling_node(&request)?).await;
        Ok(self.stream(subscriptions.map_err(|error| status(&error))?))
    }

    async fn publish_logs(
        &self,
        request: Request<Streaming<PublishLogsMessage>>,
    ) -> Result<Response<PublishLogsResponse>, Status> {
        let node = calling_node(&request)?;
        let interrupted = |status: Status| Error::Interrupted(status.message().to_owned());
        let messages = request.into_inner().map(|message| message.map_err(interrupted));
        tokio::select! {
            biased;
            () = self.end.clone() => Err(stopping()),
            published = self.handle.publish(node, messages) => match published {
                Ok(()) => Ok(Response::new(PublishLogsResponse {})),
                Err(error) => Err(status(&error)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_for_incomplete_logs_has_a_code() {
        let status = status(&Error::Incomplete(String::new()));
        assert_eq!(ErrorCode::of(&status), Some(ErrorCode::LogsIncomplete));
    }
}
