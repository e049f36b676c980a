//! What the streaming calls for logs, exec, routes and networks have in common.

use std::future::ready;

use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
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
