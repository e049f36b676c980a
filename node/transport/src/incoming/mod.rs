//! Accepts connections. Handshakes run concurrently and have a timeout, so that no client delays another.

mod connection;
mod registry;
#[cfg(test)]
mod tests;

use std::{
    convert::Infallible,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{Stream, future::BoxFuture, stream};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    task::JoinSet,
    time::{sleep, timeout},
};

pub use self::connection::ServerConnection;
pub(crate) use self::{
    connection::{PREFACE, Rewind, TLS_HANDSHAKE},
    registry::{AbortableStream, ConnectionRegistry},
};

/// How long a client may take until it has sent the HTTP/2 preface; enough for a TLS handshake on a
/// busy machine.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait after a failed accept, which mostly means that the process has no more
/// descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Limit of concurrent handshakes. Further connections wait in the kernel's backlog, so that the
/// accepted ones complete within their timeout even if all nodes connect at once.
const HANDSHAKES_MAX: usize = 1024;

/// How often a full listener tries to close a connection for the next one.
const EVICTION_INTERVAL: Duration = Duration::from_secs(1);

/// Accepts connections and performs their handshakes.
pub(crate) trait Acceptor: Send + 'static {
    /// A connection from which nothing has been read.
    type Stream: Send;
    /// Information about the connection, which each of its requests carries.
    type Info: Clone + Send + Sync + 'static;

    /// Name of the listener in the log.
    const NAME: &'static str;

    /// Waits for the next connection.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Stream>> + Send;

    /// Performs the handshake, including the HTTP/2 preface.
    fn handshake(
        &self,
        stream: Self::Stream,
        permit: OwnedSemaphorePermit,
    ) -> BoxFuture<'static, io::Result<ServerConnection<Self::Info>>>;

    /// Closes a connection, if possible, to make room for the next one. Called when the limit is reached.
    fn evict(&self) {}
}

/// A listener with the handshakes in progress.
pub(crate) struct IncomingConnections<D: Acceptor> {
    acceptor: D,
    limit: ConnectionLimit,
    /// Separate tasks, because a handshake needs CPU time.
    handshakes: JoinSet<Option<ServerConnection<D::Info>>>,
}

impl<D: Acceptor + Sync> IncomingConnections<D> {
    /// Keeps at most `connections_max` connections open, including those in a handshake. Further
    /// ones wait in the kernel's backlog.
    pub(crate) fn new(acceptor: D, connections_max: usize) -> Self {
        let permits = Arc::new(Semaphore::new(connections_max));
        let limit = ConnectionLimit { permits, connections_max, is_reported: false.into() };
        Self { acceptor, limit, handshakes: JoinSet::new() }
    }

    /// Accepts connections until the stream is dropped. Errors of a connection or of the listener
    /// neither end the stream nor delay other connections.
    pub(crate) fn stream(
        self,
    ) -> impl Stream<Item = Result<ServerConnection<D::Info>, Infallible>> + Send + 'static {
        stream::unfold(self, async |mut accepting| {
            let connection = accepting.next().await;
            Some((Ok(connection), accepting))
        })
    }

    /// Waits for the next connection that has completed its handshake.
    pub(crate) async fn next(&mut self) -> ServerConnection<D::Info> {
        loop {
            tokio::select! {
                biased;
                Some(begun) = self.handshakes.join_next() => {
                    if let Ok(Some(connection)) = begun {
                        return connection;
                    }
                }
                (stream, permit) = accept(&self.acceptor, &self.limit),
                    if self.handshakes.len() < HANDSHAKES_MAX =>
                {
                    let begun = self.acceptor.handshake(stream, permit);
                    self.handshakes.spawn(handshake::<D>(begun));
                }
            }
        }
    }
}

/// Limits the number of open connections.
struct ConnectionLimit {
    permits: Arc<Semaphore>,
    connections_max: usize,
    /// Whether the log already reports that the limit is reached.
    is_reported: AtomicBool,
}

impl ConnectionLimit {
    /// Waits for a permit. While there is none, `acceptor` can close connections.
    async fn acquire<D: Acceptor>(&self, acceptor: &D) -> OwnedSemaphorePermit {
        loop {
            let available = self.permits.available_permits();
            if available == 0 {
                acceptor.evict();
                if !self.is_reported.swap(true, Ordering::Relaxed) {
                    tracing::warn!(listener = D::NAME, "connection limit reached");
                }
            } else if available > self.connections_max / 4 {
                // One line for each time that the limit is reached, not for each connection near it.
                self.is_reported.store(false, Ordering::Relaxed);
            }
            let permit = Arc::clone(&self.permits).acquire_owned();
            if let Ok(permit) = timeout(EVICTION_INTERVAL, permit).await {
                return permit.expect("the semaphore is never closed");
            }
        }
    }
}

async fn accept<D: Acceptor>(
    acceptor: &D,
    limit: &ConnectionLimit,
) -> (D::Stream, OwnedSemaphorePermit) {
    let permit = limit.acquire(acceptor).await;
    loop {
        match acceptor.accept().await {
            Ok(stream) => return (stream, permit),
            Err(error) => {
                tracing::warn!(listener = D::NAME, %error, "accept failed, retrying");
                sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

async fn handshake<D: Acceptor>(
    begun: BoxFuture<'static, io::Result<ServerConnection<D::Info>>>,
) -> Option<ServerConnection<D::Info>> {
    match timeout(HANDSHAKE_TIMEOUT, begun).await {
        Ok(Ok(connection)) => Some(connection),
        Ok(Err(error)) => {
            tracing::debug!(%error, "dropped a connection of the {}", D::NAME);
            None
        }
        Err(_) => {
            tracing::debug!("dropped a connection of the {} that did not begin", D::NAME);
            None
        }
    }
}
