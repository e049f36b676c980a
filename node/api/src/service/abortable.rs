//! Server connections that can all be aborted at once. tonic runs each connection in a task of its
//! own, which continues after the server future is dropped.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use futures_util::{FutureExt, Stream, TryStreamExt};
use node_os::io_delegate::delegate_async_write;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use super::ShutdownSignal;

/// A connection that ends when `cut` resolves.
pub(super) struct AbortableConnection<C> {
    connection: C,
    /// None once the connection is aborted.
    cut: Option<ShutdownSignal>,
}

/// Aborts all connections of `incoming` when `cut` resolves.
pub(super) fn abortable<C, E>(
    incoming: impl Stream<Item = Result<C, E>>,
    cut: ShutdownSignal,
) -> impl Stream<Item = Result<AbortableConnection<C>, E>> {
    incoming.map_ok(move |connection| AbortableConnection { connection, cut: Some(cut.clone()) })
}

impl<C> AbortableConnection<C> {
    fn is_aborted(&mut self, context: &mut Context<'_>) -> bool {
        if self.cut.as_mut().is_some_and(|cut| cut.poll_unpin(context).is_ready()) {
            self.cut = None;
        }
        self.cut.is_none()
    }
}

impl<C: Connected> Connected for AbortableConnection<C> {
    type ConnectInfo = C::ConnectInfo;

    fn connect_info(&self) -> C::ConnectInfo {
        self.connection.connect_info()
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for AbortableConnection<C> {
    /// The server always waits for data, so a pending read notices the abort.
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.connection).poll_read(context, buffer);
        if read.is_pending() && self.is_aborted(context) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        read
    }
}

delegate_async_write!([C: AsyncWrite + Unpin] AbortableConnection<C>, connection);
