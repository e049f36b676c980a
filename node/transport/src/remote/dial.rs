//! Connections to other managers.

use std::{io, str::FromStr, sync::Arc, time::Duration};

use http::Uri;
use hyper_util::rt::TokioIo;
use nix::sys::socket::{setsockopt, sockopt};
use node_os::io_delegate::{delegate_async_read, delegate_async_write};
use protocol::{
    address::{Address, InvalidAddress},
    bulk,
    id::NodeId,
};
use rustls::{
    CertificateError, ClientConfig,
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader},
    net::TcpStream,
    sync::oneshot,
    time::timeout,
};
use tokio_rustls::TlsConnector;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use super::PresentedCertificate;
use crate::{identity::CertificateChain, staggered::connect_any};

/// The time limit for connecting, the TLS handshake and the start of HTTP/2.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// TCP keep-alive: the idle time before the first probe and the interval of the probes, both in seconds, and
/// the time without a response after which the kernel closes the connection, in milliseconds. HTTP/2 pings
/// cannot be used instead: SwarmKit's managers close a connection after the third.
const KEEPALIVE_IDLE_SECONDS: u32 = 5;
const KEEPALIVE_INTERVAL_SECONDS: u32 = 1;
const TCP_USER_TIMEOUT_MS: u32 = 10_000;

/// The HTTP/2 flow-control window of a connection. It has the largest possible size, so that a call whose
/// response is not read cannot block the others.
const CONNECTION_WINDOW: u32 = (1 << 31) - 1;
/// The flow-control window of one call.
const STREAM_WINDOW: u32 = 128 << 10;

/// The largest headers of a response. SwarmKit's managers send texts of any length in them, and headers of
/// four times this limit end the connection with all its calls.
const HEADERS_BYTES_MAX: u32 = 4 << 20;

/// The name that the certificate of the other end must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedPeer {
    /// `swarm-manager`: a manager.
    Manager,
    /// `swarm-ca`: a manager as the cluster's certificate authority.
    Authority,
}

/// Why a connection failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address is not valid.
    #[error(transparent)]
    Address(#[from] InvalidAddress),
    /// Nothing listens there.
    #[error("connection to {address} refused")]
    Refused {
        /// The address.
        address: String,
    },
    /// The address cannot be reached.
    #[error("cannot connect to {address}")]
    Unreachable {
        /// The address.
        address: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The other end does not respond in time.
    #[error("connection to {address} timed out after {} seconds", HANDSHAKE_TIMEOUT.as_secs())]
    Timeout {
        /// The address.
        address: String,
    },
    /// The other end has no acceptable certificate, or rejects this node.
    #[error("TLS handshake with {address} failed")]
    Handshake {
        /// The address.
        address: String,
        /// The cause.
        source: io::Error,
    },
    /// The certificate of the other end is not valid by this machine's clock. One of the two clocks is wrong,
    /// or the other machine was suspended for too long.
    #[error(
        "TLS handshake with {address} failed: by this machine's clock its certificate {moment}: are both \
         clocks right?"
    )]
    Clock {
        /// The address.
        address: String,
        /// When the validity begins, or when it ended.
        moment: String,
    },
    /// The address belongs to another node than the expected one.
    #[error("{address} belongs to a different node")]
    WrongNode {
        /// The address.
        address: String,
    },
    /// The other end does not speak HTTP/2.
    #[error("{address} does not speak HTTP/2")]
    Protocol {
        /// The address.
        address: String,
        /// The cause.
        source: tonic::transport::Error,
    },
}

/// A connection to a manager. It does not reconnect.
#[derive(Debug)]
pub struct ManagerConnection {
    /// The channel for calls.
    pub channel: Channel,
    /// Resolves when the connection has ended.
    pub ended: oneshot::Receiver<()>,
    /// The certificate that this node has presented.
    pub shown: PresentedCertificate,
    /// The node ID in the certificate of the other end.
    pub node_id: Option<NodeId>,
}

/// Connects to a manager.
pub async fn dial(
    address: &str,
    name: ExpectedPeer,
    tls: Arc<ClientConfig>,
) -> Result<ManagerConnection, Error> {
    dial_with_window(address, name, tls, STREAM_WINDOW).await
}

/// Connects to a manager for the transfer of volumes or images (`protocol::bulk`).
pub async fn dial_bulk(address: &str, tls: Arc<ClientConfig>) -> Result<ManagerConnection, Error> {
    let mut tls = Arc::unwrap_or_clone(tls);
    tls.alpn_protocols.insert(0, bulk::PROTOCOL.to_vec());

    dial_with_window(address, ExpectedPeer::Manager, tls.into(), bulk::STREAM_WINDOW).await
}

async fn dial_with_window(
    address: &str,
    name: ExpectedPeer,
    tls: Arc<ClientConfig>,
    stream_window: u32,
) -> Result<ManagerConnection, Error> {
    let connected = timeout(HANDSHAKE_TIMEOUT, begin(address, name, tls, stream_window)).await;
    connected.unwrap_or_else(|_| Err(Error::Timeout { address: address.to_owned() }))
}

async fn begin(
    address: &str,
    name: ExpectedPeer,
    tls: Arc<ClientConfig>,
    stream_window: u32,
) -> Result<ManagerConnection, Error> {
    let owned = || address.to_owned();
    let parsed = Address::from_str(address)?;
    let uri =
        Uri::builder().scheme("http").authority(parsed.to_string()).path_and_query("/").build();
    let uri = uri.map_err(|_| InvalidAddress(owned()))?;
    let stream = BufReader::with_capacity(bulk::READ_BUFFER_BYTES, connect(address).await?);
    let name = match name {
        ExpectedPeer::Manager => ServerName::try_from("swarm-manager"),
        ExpectedPeer::Authority => ServerName::try_from("swarm-ca"),
    };
    let name = name.expect("a host name");
    let shown = PresentedCertificate::current(&tls);
    let stream = TlsConnector::from(tls).connect(name, stream).await;
    let stream = stream.map_err(|source| match validity_error(&source) {
        Some(moment) => Error::Clock { address: owned(), moment },
        None => Error::Handshake { address: owned(), source },
    })?;
    let node_id = stream.get_ref().1.peer_certificates().and_then(node_id_of);
    let connection = start_with_window(address, uri, stream, stream_window).await?;
    Ok(ManagerConnection { shown, node_id, ..connection })
}

/// Returns when the certificate of the other end becomes valid or expired, if that made the handshake fail.
fn validity_error(error: &io::Error) -> Option<String> {
    let minutes = |from: UnixTime, to: UnixTime| to.as_secs().saturating_sub(from.as_secs()) / 60;
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    let rustls::Error::InvalidCertificate(wrong) = error else { return None };
    if let CertificateError::NotValidYetContext { time, not_before } = wrong {
        return Some(format!("begins in {} minutes", minutes(*time, *not_before)));
    }
    if let CertificateError::ExpiredContext { time, not_after } = wrong {
        return Some(format!("ended {} minutes ago", minutes(*not_after, *time)));
    }
    None
}

/// Opens a TCP connection with keep-alive.
async fn connect(address: &str) -> Result<TcpStream, Error> {
    let owned = || address.to_owned();
    let stream = connect_any(address).await.map_err(|source| {
        let (address, kind) = (owned(), source.kind());
        if kind == io::ErrorKind::ConnectionRefused {
            Error::Refused { address }
        } else if kind == io::ErrorKind::ConnectionReset {
            // The port was open, but closed during the connection attempt.
            Error::Handshake { address, source }
        } else {
            Error::Unreachable { address, source }
        }
    })?;
    let unusable = |source| Error::Handshake { address: owned(), source };
    stream.set_nodelay(true).map_err(unusable)?;
    probe(&stream).map_err(|error| unusable(error.into()))?;
    Ok(stream)
}

/// Enables TCP keep-alive, so that the kernel detects a machine that no longer responds.
fn probe(stream: &TcpStream) -> nix::Result<()> {
    setsockopt(stream, sockopt::KeepAlive, &true)?;
    setsockopt(stream, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_SECONDS)?;
    setsockopt(stream, sockopt::TcpKeepInterval, &KEEPALIVE_INTERVAL_SECONDS)?;
    setsockopt(stream, sockopt::TcpUserTimeout, &TCP_USER_TIMEOUT_MS)
}

fn node_id_of(certificates: &[CertificateDer<'_>]) -> Option<NodeId> {
    let certificates = certificates.iter().map(|one| one.clone().into_owned()).collect();
    CertificateChain::of(certificates).ok().map(|chain| chain.subject.node_id)
}

/// Starts HTTP/2 on a stream.
pub async fn start_http2<S>(address: &str, uri: Uri, stream: S) -> Result<ManagerConnection, Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    start_with_window(address, uri, stream, STREAM_WINDOW).await
}

async fn start_with_window<S>(
    address: &str,
    uri: Uri,
    stream: S,
    stream_window: u32,
) -> Result<ManagerConnection, Error>
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (end, ended) = oneshot::channel();
    let mut stream = Some(CloseNotifier { stream, _end: end });
    // The channel has only this stream and cannot reconnect. Callers dial again.
    let connector = service_fn(move |_: Uri| {
        let stream = stream.take().map(TokioIo::new);
        async { stream.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected)) }
    });
    let endpoint = Endpoint::from(uri)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(stream_window)
        .max_frame_size(bulk::FRAME_BYTES_MAX)
        .http2_max_header_list_size(HEADERS_BYTES_MAX);
    let channel = endpoint.connect_with_connector(connector).await;
    let protocol = |source| Error::Protocol { address: address.to_owned(), source };
    let channel = channel.map_err(protocol)?;
    Ok(ManagerConnection { channel, ended, shown: PresentedCertificate::default(), node_id: None })
}

/// A stream whose end is reported to the receiver of `_end`.
struct CloseNotifier<S> {
    stream: S,
    _end: oneshot::Sender<()>,
}

delegate_async_read!([S: AsyncRead + Unpin] CloseNotifier<S>, stream);
delegate_async_write!([S: AsyncWrite + Unpin] CloseNotifier<S>, stream);

#[cfg(test)]
mod tests {
    use actors_runtime::environment::Clock;
    use nix::sys::socket::getsockopt;
    use prost_types::Timestamp;
    use tokio::net::TcpListener;
    use tokio_rustls::TlsAcceptor;

    use super::*;
    use crate::identity::Identity;
    use node_os::{clock::SystemClock, error_chain::error_chain};

    /// Returns the error of a connection to a manager whose clock was this many hours ahead when it got its
    /// certificate.
    async fn refused(hours: i64) -> String {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let now = SystemClock.now();
        let made = Timestamp { seconds: now.seconds + hours * 60 * 60, ..now };
        let identity = Identity::open(folder.path(), &made).expect("an identity");
        let credentials = identity.credentials().expect("credentials");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address").to_string();
        let accepted = async {
            let tls = TlsAcceptor::from(credentials.remote_config().expect("a configuration"));
            let (stream, _) = listener.accept().await.expect("a client connects");
            tls.accept(stream).await.err()
        };
        let tls = credentials.client_config().expect("a configuration");
        let (_, dialed) = tokio::join!(accepted, dial(&address, ExpectedPeer::Manager, tls));
        error_chain(&dialed.expect_err("the certificate is not trusted"))
            .replace(&address, "m1:4242")
    }

    #[tokio::test]
    async fn a_clock_that_is_off_is_named() {
        // The validity of a certificate begins one hour before it is issued.
        let ahead = refused(2).await;
        let expected =
            "TLS handshake with m1:4242 failed: by this machine's clock its certificate begins in";
        assert!(ahead.starts_with(expected) && ahead.contains(" minutes: are both"), "{ahead}");
        let long_ago = refused(-24 * 91).await;
        let expected =
            "TLS handshake with m1:4242 failed: by this machine's clock its certificate ended ";
        assert!(long_ago.starts_with(expected) && long_ago.contains(" minutes ago"), "{long_ago}");
    }

    #[tokio::test]
    async fn new_connections_use_tcp_keep_alive() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let stream = connect(&address.to_string()).await.expect("it listens");
        assert_eq!(getsockopt(&stream, sockopt::KeepAlive), Ok(true));
        assert_eq!(getsockopt(&stream, sockopt::TcpKeepIdle), Ok(KEEPALIVE_IDLE_SECONDS));
        assert_eq!(getsockopt(&stream, sockopt::TcpKeepInterval), Ok(KEEPALIVE_INTERVAL_SECONDS));
        assert_eq!(getsockopt(&stream, sockopt::TcpUserTimeout), Ok(TCP_USER_TIMEOUT_MS));
    }
}
