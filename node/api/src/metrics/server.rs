//! The HTTP server for Prometheus and health probes: three paths, one method, and a few short connections.

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt, stream::FuturesUnordered};
use http::{
    HeaderValue, Method, Request, Response, StatusCode,
    header::{ALLOW, CONTENT_TYPE},
};
use http_body_util::Full;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use prometheus::TEXT_FORMAT;
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpSocket, TcpStream},
    time::{sleep, timeout},
};

/// What the server reports about.
#[tonic::async_trait]
pub trait Observable: Send + Sync + 'static {
    /// Returns a page with the current metrics.
    async fn page(&self) -> String;

    /// Asks the parts of the node, within seconds.
    async fn health(&self) -> NodeHealth;
}

/// The state of a node for probes, with the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeHealth {
    /// It is part of a working cluster.
    Ready,
    /// It waits for something that a restart would not bring.
    NotReady(&'static str),
    /// A part of it hangs.
    Unresponsive(&'static str),
    /// Its disk hangs, which a restart would not mend.
    Stalled(&'static str),
}

/// The path of the page.
const PATH: &str = "/metrics";

/// The maximum number of concurrent connections. Others wait in the backlog.
const CONNECTIONS_MAX: usize = 16;

/// How long a client may take to send its request.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum duration of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum size of a request.
const HEADERS_BYTES_MAX: usize = 16 << 10;

/// The delay after a failed accept, which usually means that no descriptors are left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A bound listener.
#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    address: SocketAddr,
}

/// Metrics cannot be served.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve metrics on {address}")]
pub struct Error {
    address: SocketAddr,
    source: io::Error,
}

impl Server {
    /// Binds an address.
    pub async fn bind(address: SocketAddr) -> Result<Self, Error> {
        let refused = |source| Error { address, source };
        let bound = match TcpListener::bind(address).await {
            Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
                tracing::warn!(addr = %address, "metrics wait for their address to appear");
                listen_in_advance(address)
            }
            bound => bound,
        };

        let listener = bound.map_err(refused)?;
        let address = listener.local_addr().map_err(refused)?;
        Ok(Self { listener, address })
    }

    /// The address that is actually bound.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until it is dropped. Errors of one connection do not affect others.
    pub async fn serve(&self, sources: impl Observable) -> Infallible {
        let sources = Arc::new(sources);
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = connections.next() => {}
                accepted = self.listener.accept(), if connections.len() < CONNECTIONS_MAX => {
                    match accepted {
                        Ok((stream, _)) => connections.push(serve_connection(stream, sources.clone())),
                        Err(error) => {
                            tracing::warn!(%error, "metrics accept failed, retrying");
                            sleep(ACCEPT_RETRY_DELAY).await;
                        }
                    }
                }
            }
        }
    }
}

async fn serve_connection(stream: TcpStream, sources: Arc<dyn Observable>) {
    let service = tower::service_fn(move |request: Request<_>| {
        let sources = sources.clone();
        async move { Ok::<_, Infallible>(answer(&request, &*sources).await) }
    });
    let mut server = auto::Builder::new(TokioExecutor::new()).http1_only();
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADERS_TIMEOUT)
        .max_buf_size(HEADERS_BYTES_MAX)
        .keep_alive(false);
    let service = TowerToHyperService::new(service);
    let served = server.serve_connection(TokioIo::new(stream), service);
    match timeout(CONNECTION_TIMEOUT, served).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%error, "a connection for metrics was dropped"),
        Err(_) => tracing::debug!("a connection for metrics took too long"),
    }
}

async fn answer<T>(request: &Request<T>, sources: &dyn Observable) -> Response<Full<Bytes>> {
    let (status, text) = match (request.uri().path(), request.method()) {
        (PATH, &Method::GET) => (StatusCode::OK, sources.page().await),
        (path @ ("/healthz" | "/readyz"), &Method::GET | &Method::HEAD) => {
            match (path, sources.health().await) {
                ("/readyz", NodeHealth::NotReady(reason))
                | (_, NodeHealth::Unresponsive(reason) | NodeHealth::Stalled(reason)) => {
                    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n"))
                }
                (_, NodeHealth::Ready | NodeHealth::NotReady(_)) => {
                    (StatusCode::OK, "ok\n".to_owned())
                }
            }
        }
        (PATH | "/healthz" | "/readyz", _) => {
            (StatusCode::METHOD_NOT_ALLOWED, "only GET is answered\n".to_owned())
        }
        _ => (StatusCode::NOT_FOUND, format!("metrics are at {PATH}\n")),
    };
    let mut response = Response::new(Full::from(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(TEXT_FORMAT));
    if status == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, HeaderValue::from_static("GET"));
    }
    response
}

/// Listens on an address that the machine does not have yet. A late private network must not keep the node from starting.
fn listen_in_advance(address: SocketAddr) -> io::Result<TcpListener> {
    const BACKLOG: u32 = 128;

    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // Linux applies this option to sockets of both families.
    SockRef::from(&socket).set_freebind_v4(true)?;
    socket.set_reuseaddr(true)?;

    socket.bind(address)?;
    socket.listen(BACKLOG)
}
