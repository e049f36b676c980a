//! What the streaming calls for logs, exec and routes have in common.

use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use tonic::{Response, Status};

use super::{ShutdownSignal, status::stopping};

/// The responses of a streaming call.
pub(super) type ResponseStream<T> = BoxStream<'static, Result<T, Status>>;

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
