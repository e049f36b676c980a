//! What the streaming calls for logs, exec, routes and networks have in common.

use std::future::ready;

use futures_util::{
    FutureExt, Stream, StreamExt,
    stream::{self, BoxStream, PollNext},
};
use tokio::sync::mpsc;
use tonic::{Request, Response, Status, Streaming};

use super::{ShutdownSignal, status::stopping};

/// The responses of a streaming call.
pub(super) type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;

/// Returns the messages of a call until it ends or fails.
pub(super) fn messages<T: Send + 'static>(request: Request<Streaming<T>>) -> BoxStream<'static, T> {
    request.into_inner().scan((), |(), message| ready(message.ok())).boxed()
}

/// Responds with `messages` until they end or the daemon does.
pub(super) fn until_shutdown<T: Send + 'static>(
    messages: impl Stream<Item = Result<T, Status>> + Send + Unpin + 'static,
    end: ShutdownSignal,
) -> Response<ResponseStream<T>> {
    let messages = stream::unfold(Some((messages, end)), |open| async move {
        let (mut messages, mut end) = open?;
        tokio::select! {
            biased;
            () = &mut end => Some((Err(stopping()), None)),
            message = messages.next() => Some((message?, Some((messages, end)))),
        }
    });
    Response::new(messages.boxed())
}

/// Returns all messages that `work` sends to `receiver`, and then its error if it fails. Reading the stream drives
/// the work, which must own the sender.
pub(super) fn sent_by<T: Send + 'static>(
    work: impl Future<Output = Result<(), Status>> + Send + 'static,
    mut receiver: mpsc::Receiver<T>,
) -> ResponseStream<T> {
    let outcome = work.shared();
    let sent = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok);
    let working = stream::once(outcome.clone()).filter_map(|_| ready(None));
    let failure = stream::once(outcome).filter_map(|outcome| ready(outcome.err().map(Err)));

    // `sent`, the left stream, is polled first, so the work continues only when its queued messages are delivered.
    let messages = stream::select_with_strategy(sent, working, |(): &mut ()| PollNext::Left);
    messages.chain(failure).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn message_just_before_a_failure_is_delivered_first() {
        let (sender, receiver) = mpsc::channel(4);
        let work = async move {
            sender.send("last step").await.ok();
            Err(Status::aborted("failed"))
        };

        let responses: Vec<_> = sent_by(work, receiver).map(Result::ok).collect().await;

        assert_eq!(responses, [Some("last step"), None]);
    }
}
