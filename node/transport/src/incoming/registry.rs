//! The open connections of a listener, any of which can be closed.

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    task::{Context, Poll},
};

use arc_swap::ArcSwap;
use imbl::OrdMap;
use node_os::io_delegate::delegate_async_write;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::oneshot,
};

/// Open connections in the order in which they were accepted, each with its client. Clones share them.
pub(crate) struct ConnectionRegistry<T>(Arc<ConnectionTable<T>>);

struct ConnectionTable<T> {
    next: AtomicU64,
    open: ArcSwap<OrdMap<u64, OpenConnection<T>>>,
}

#[derive(Clone)]
pub(crate) struct OpenConnection<T> {
    pub(crate) client: T,
    /// Dropping the last clone closes the connection.
    _hold: Arc<oneshot::Sender<()>>,
}

impl<T> Clone for ConnectionRegistry<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Default for ConnectionRegistry<T> {
    fn default() -> Self {
        Self(Arc::new(ConnectionTable { next: AtomicU64::new(0), open: ArcSwap::default() }))
    }
}

impl<T: Clone> ConnectionRegistry<T> {
    /// Adds the connection of a client until the returned stream is dropped.
    pub(crate) fn track<S>(&self, client: T, stream: S) -> AbortableStream<S, T> {
        let id = self.0.next.fetch_add(1, Ordering::Relaxed);
        let (hold, abort) = oneshot::channel();
        let connection = OpenConnection { client, _hold: Arc::new(hold) };
        self.0.open.rcu(|open| open.update(id, connection.clone()));
        AbortableStream { stream, abort, _guard: ConnectionGuard { id, registry: self.clone() } }
    }

    /// Returns the connections that are open now.
    pub(crate) fn open(&self) -> Arc<OrdMap<u64, OpenConnection<T>>> {
        self.0.open.load_full()
    }

    /// Closes a connection.
    pub(crate) fn close(&self, id: u64) {
        self.0.open.rcu(|open| open.without(&id));
    }
}

/// A stream whose reads fail once its connection is closed.
pub(crate) struct AbortableStream<S, T: Clone> {
    stream: S,
    abort: oneshot::Receiver<()>,
    _guard: ConnectionGuard<T>,
}

/// Removes a connection that has ended.
struct ConnectionGuard<T: Clone> {
    id: u64,
    registry: ConnectionRegistry<T>,
}

impl<T: Clone> Drop for ConnectionGuard<T> {
    fn drop(&mut self) {
        self.registry.close(self.id);
    }
}

impl<S: AsyncRead + Unpin, T: Clone> AsyncRead for AbortableStream<S, T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.abort.is_terminated() && Pin::new(&mut self.abort).poll(context).is_pending() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()))
    }
}

delegate_async_write!([S: AsyncWrite + Unpin, T: Clone] AbortableStream<S, T>, stream);
