//! The port for other nodes: always TLS, with an optional client certificate.

use std::{
    convert::Infallible,
    io,
    net::{SocketAddr, TcpListener as StdListener},
    sync::Arc,
    time::Duration,
};

use futures_util::{Stream, future::BoxFuture};
use rustls::ServerConfig;
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use super::{Peer, PeerConnections, rejections::RejectionLog};
use crate::incoming::{Acceptor, HANDSHAKE_TIMEOUT, IncomingConnections, ServerConnection};

/// Concurrent connections, including those that have not finished their handshake. An agent has two.
const CONNECTIONS_MAX: usize = 32_768;

/// Connections that wait to be accepted. The kernel drops further ones, and their clients retry after a second.
const BACKLOG: u32 = 4096;
/// The limit for those of anonymous clients. They connect only to join, and must not use up the connections
/// of the cluster's nodes.
const ANONYMOUS_CONNECTIONS_MAX: usize = 1024;

/// How long a connection may take until it speaks HTTP/2. Shorter than the general limit, which closes the
/// connection without logging its address.
const TLS_HANDSHAKE_TIMEOUT: Duration = HANDSHAKE_TIMEOUT.saturating_sub(Duration::from_secs(1));

/// A bound port.
pub struct RemoteListener {
    listener: TcpListener,
    address: SocketAddr,
}

impl RemoteListener {
    /// Binds the port; 0 selects a free one.
    #[expect(clippy::unused_async, reason = "it needs a runtime")]
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let listener = socket.listen(BACKLOG)?;
        let address = listener.local_addr()?;
        Ok(Self { listener, address })
    }

    /// Returns the address of the port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns two handles for the port. Each connection is accepted through one of them.
    pub fn share(self) -> io::Result<(Self, Self)> {
        let listener = self.listener.into_std()?;
        let again = |listener: StdListener| {
            let listener = TcpListener::from_std(listener)?;
            Ok::<_, io::Error>(Self { listener, address: self.address })
        };
        Ok((again(listener.try_clone()?)?, again(listener)?))
    }

    /// Accepts connections until the stream is dropped.
    pub fn incoming(
        self,
        tls: Arc<ServerConfig>,
        connections: PeerConnections,
    ) -> impl Stream<Item = Result<ServerConnection<Peer>, Infallible>> + Send + 'static {
        let anonymous_permits = Arc::new(Semaphore::new(ANONYMOUS_CONNECTIONS_MAX));
        let remote = RemoteAcceptor {
            listener: self.listener,
            tls: tls.into(),
            connections,
            anonymous_permits,
            rejections: Arc::default(),
        };
        IncomingConnections::new(remote, CONNECTIONS_MAX).stream()
    }
}

/// Accepts connections and performs their TLS handshakes.
struct RemoteAcceptor {
    listener: TcpListener,
    tls: TlsAcceptor,
    connections: PeerConnections,
    /// Limits the connections of anonymous clients.
    anonymous_permits: Arc<Semaphore>,
    rejections: Arc<RejectionLog>,
}

impl Acceptor for RemoteAcceptor {
    type Stream = (TcpStream, SocketAddr);
    type Info = Peer;

    const NAME: &'static str = "remote port";

    async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        self.listener.accept().await
    }

    fn handshake(
        &self,
        (stream, address): (TcpStream, SocketAddr),
        room: OwnedSemaphorePermit,
    ) -> BoxFuture<'static, io::Result<ServerConnection<Peer>>> {
        let (connections, anonymous) = (self.connections.clone(), self.anonymous_permits.clone());
        let begun = handshake((stream, address), self.tls.clone(), connections, anonymous, room);
        let rejections = self.rejections.clone();
        Box::pin(async move {
            let late = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "it did not begin in time"));
            let begun = timeout(TLS_HANDSHAKE_TIMEOUT, begun).await.unwrap_or_else(late);
            if let Err(error) = &begun {
                rejections.record(address, error).await;
            }
            begun
        })
    }
}

async fn handshake(
    (stream, address): (TcpStream, SocketAddr),
    tls: TlsAcceptor,
    connections: PeerConnections,
    anonymous: Arc<Semaphore>,
    room: OwnedSemaphorePermit,
) -> io::Result<ServerConnection<Peer>> {
    stream.set_nodelay(true)?;
    let here = stream.local_addr()?.ip().to_canonical();
    let stream = tls.accept(stream).await?;
    let peer =
        Peer::new(address, here, stream.get_ref().1.peer_certificates(), || connections.view());
    let mut peer =
        peer.map_err(|error| io::Error::new(io::ErrorKind::PermissionDenied, error.to_string()))?;
    peer.is_bulk = peer.is_authenticated()
        && stream.get_ref().1.alpn_protocol() == Some(protocol::bulk::PROTOCOL);

    if let Some(known) = peer.operator.as_ref().and_then(|operator| operator.known.clone()) {
        let stream = connections.track_operator(known, stream)?;
        return ServerConnection::begin(stream, peer, room).await;
    }
    match peer.certificate.clone() {
        Some(shown) => {
            let stream = connections.track(shown, stream);
            ServerConnection::begin(stream, peer, room).await
        }
        None => {
            let crowded = |_| io::Error::other("too many callers without a certificate");
            let permit = anonymous.try_acquire_owned().map_err(crowded)?;
            Ok(ServerConnection::begin(stream, peer, room).await?.with_permit(permit))
        }
    }
}

#[cfg(test)]
mod tests {
    use actors_runtime::environment::Clock;

    use super::*;
    use crate::{
        identity::{Identity, anonymous_config},
        remote::{ExpectedPeer, dial},
    };
    use node_os::clock::SystemClock;

    #[tokio::test]
    async fn anonymous_clients_have_their_own_connection_limit() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let identity = Identity::open(folder.path(), &SystemClock.now()).expect("an identity");
        let credentials = identity.credentials().expect("credentials");
        let port = RemoteListener::bind(([127, 0, 0, 1], 0).into()).await.expect("a port");
        let address = port.address().to_string();
        let tls = credentials.remote_config().expect("a configuration").into();
        let anonymous_permits = Arc::new(Semaphore::new(1));
        let remote = RemoteAcceptor {
            listener: port.listener,
            tls,
            connections: PeerConnections::default(),
            anonymous_permits,
            rejections: Arc::default(),
        };
        let mut accepting = IncomingConnections::new(remote, 8);
        let anonymous = anonymous_config(None).expect("a configuration");
        let (first, open) = tokio::join!(
            accepting.next(),
            dial(&address, ExpectedPeer::Authority, anonymous.clone()),
        );
        let _open = open.expect("there is a place");
        // The refused client may notice that during the handshake or afterwards.
        let refused = async {
            if let Ok(second) = dial(&address, ExpectedPeer::Authority, anonymous.clone()).await {
                second.ended.await.ok();
            }
        };
        tokio::select! {
            biased;
            () = refused => {}
            _ = accepting.next() => panic!("there is no place"),
        }
        let own = credentials.client_config().expect("a configuration");
        let (_accepted, known) =
            tokio::join!(accepting.next(), dial(&address, ExpectedPeer::Manager, own));
        known.expect("it has a certificate");
        drop(first);
        let (_third, again) =
            tokio::join!(accepting.next(), dial(&address, ExpectedPeer::Authority, anonymous));
        again.expect("the first one's place");
    }
}
