//! Access to the log broker of this process: for the services of a manager, and for its own agent.

use std::{pin::pin, time::Duration};

use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use protocol::{id::NodeId, operator::OperatorRole, wire};
use tokio::time::Instant;

use super::{
    Error, FinishPublishing, ListenForRequests, LogBroker, LogRequests, OpenPublisher,
    SubscribeLogs,
};
use crate::LeaderHandle;

/// Connects this process to its log broker.
pub type LogBrokerHandle = LeaderHandle<LogBroker>;

impl LogBrokerHandle {
    /// Returns the log lines that a client selects. The stream of a client that follows ends only
    /// with an error. `role` is `None` if the client is no operator.
    pub async fn subscribe(
        &self,
        request: wire::SubscribeLogsRequest,
        role: Option<OperatorRole>,
    ) -> Result<BoxStream<'static, Result<wire::SubscribeLogsMessage, Error>>, Error> {
        let mut lines = self.send(SubscribeLogs(request)).await.ok_or(Error::Stopped)??;
        if role == Some(OperatorRole::Viewer) {
            lines = lines.for_viewer();
        }
        Ok(lines.into_stream())
    }

    /// Tells the agent of `node` which logs are asked for: all open subscriptions at first, then
    /// new ones, and each that ends once more with `close`. The stream ends with an error when the
    /// broker stops or the node opens another one.
    pub async fn listen(
        &self,
        node: NodeId,
    ) -> Result<BoxStream<'static, Result<wire::SubscriptionMessage, Error>>, Error> {
        let requests = self.send(ListenForRequests(node)).await.ok_or(Error::Stopped)??;
        let next = |mut requests: LogRequests| async move {
            requests.recv().await.map(|request| (Ok(request), requests))
        };
        let stopped = stream::once(async { Err(Error::Stopped) });
        Ok(stream::unfold(requests, next).chain(stopped).boxed())
    }

    /// Passes the log lines of `node` to the client of one subscription, at the pace of the client.
    /// Returns when a message has `close` or the stream ends: the node has then sent all its lines.
    ///
    /// If the future is dropped or fails, the lines count as interrupted, and the agent can send
    /// them again after its next call of [`Self::listen`].
    pub async fn publish(
        &self,
        node: NodeId,
        messages: impl Stream<Item = Result<wire::PublishLogsMessage, Error>>,
    ) -> Result<(), Error> {
        let mut messages = pin!(messages);
        let Some(first) = messages.next().await.transpose()? else { return Ok(()) };
        let subscription_id = first.subscription_id.clone();
        // `swarmd` begins without lines and ends with `close`. Without that, the call was cancelled,
        // which looks like the end of the stream. SwarmKit's agents may only end the stream.
        let needs_close = first.messages.is_empty();
        let call = OpenPublisher { node: node.clone(), subscription_id: subscription_id.clone() };
        let mut publisher = self.send(call).await.ok_or(Error::Stopped)??;
        let (mut next, mut waited) = (Some(first), Duration::ZERO);
        while let Some(message) = next {
            let is_last = message.close;
            publisher.send(message, waited).await?;
            if is_last {
                break;
            }
            let begun = Instant::now();
            next = messages.next().await.transpose()?;
            if needs_close && next.is_none() {
                return Err(Error::Interrupted("the call was cancelled".to_owned()));
            }
            waited = begun.elapsed();
        }
        // The client may have left meanwhile, which is no error of the agent.
        self.send(FinishPublishing { node, subscription_id }).await;
        Ok(())
    }
}
