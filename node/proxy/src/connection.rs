//! Serves one connection of a client: completes any TLS handshake, selects HTTP/1 or HTTP/2, and
//! ends the connection when it is idle or too slow, or when the proxy has been replaced or stopped.

use std::{
    convert::Infallible,
    io,
    pin::{Pin, pin},
    rc::Rc,
    sync::Arc,
};

use hyper::{
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{sleep, timeout},
};

use crate::{
    client::{ClientStream, HttpClient},
    logic::{
        headers::ClientScheme,
        timeouts::{
            CHECK_INTERVAL, ClientProtocol, ConnectionTimers, ConnectionVerdict, HEAD_TIMEOUT,
        },
    },
    pool::ConnectionPool,
    request,
    state::ProxyState,
    tls::{ACME_PROTOCOL, TlsSettings},
    transport::{HEAD_BYTES_MAX, STREAM_BYTES_MAX, ThreadExecutor},
};

/// How many requests a connection of HTTP/2 may have open, and the window that they share.
const STREAMS_MAX: u32 = 256;
const CONNECTION_BYTES_MAX: u32 = 8 * STREAM_BYTES_MAX;

/// The first bytes of a client that speaks HTTP/2 without TLS, as clients of gRPC do.
const HTTP2_PREFACE_START: [u8; 4] = *b"PRI ";

/// Finds out which protocol a client speaks, and serves the connection. The futures are boxed, so
/// that a connection needs only the memory of its own protocol.
pub(crate) async fn serve(
    pool: Rc<ConnectionPool>,
    tls: TlsSettings,
    stream: ClientStream,
) -> io::Result<()> {
    let client = stream.client.clone();
    match client.scheme {
        ClientScheme::Https => {
            let is_trusted = pool.state.routing.load().trusts(client.peer);
            let acceptor = if is_trusted { tls.for_trusted_proxies } else { tls.for_clients };
            let handshake = Box::pin(acceptor.accept(stream));
            let stream = Box::new(timeout(HEAD_TIMEOUT, handshake).await??);

            let (_, session) = stream.get_ref();
            match session.alpn_protocol() {
                // The client is a certificate authority that checks a TLS-ALPN-01 challenge. The
                // handshake has answered the challenge, and no request follows.
                Some(ACME_PROTOCOL) => {}
                Some(b"h2") => Box::pin(serve_http2(pool, client, stream)).await,
                _ => Box::pin(serve_http1(pool, client, stream)).await,
            }
        }
        ClientScheme::Http => {
            let mut start = [0; HTTP2_PREFACE_START.len()];
            timeout(HEAD_TIMEOUT, stream.socket.peek(&mut start)).await??;

            match start {
                HTTP2_PREFACE_START => Box::pin(serve_http2(pool, client, stream)).await,
                _ => Box::pin(serve_http1(pool, client, stream)).await,
            }
        }
    }
    Ok(())
}

/// Answers the requests of a connection one after the other, until the connection ends or switches
/// to another protocol.
async fn serve_http1(
    pool: Rc<ConnectionPool>,
    client: Arc<HttpClient>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) {
    let service = service_fn(|request| async {
        Ok::<_, Infallible>(request::answer(&pool, &client, request).await)
    });
    let connection = http1::Builder::new()
        .max_buf_size(HEAD_BYTES_MAX as usize)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();

    let finish = http1::UpgradeableConnection::graceful_shutdown;
    drive(pool.state, &client, ClientProtocol::Http1, pin!(connection), finish).await;
}

/// Answers the requests of a connection concurrently, with limits on how much the client can make
/// the proxy buffer.
async fn serve_http2(
    pool: Rc<ConnectionPool>,
    client: Arc<HttpClient>,
    stream: impl AsyncRead + AsyncWrite + Unpin + 'static,
) {
    let service = service_fn(|request| {
        let pool = pool.clone();
        let client = client.clone();
        async move { Ok::<_, Infallible>(request::answer(&pool, &client, request).await) }
    });
    let connection = http2::Builder::new(ThreadExecutor)
        .max_concurrent_streams(STREAMS_MAX)
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_header_list_size(HEAD_BYTES_MAX)
        .max_send_buf_size(HEAD_BYTES_MAX as usize)
        .initial_stream_window_size(STREAM_BYTES_MAX)
        .initial_connection_window_size(CONNECTION_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);

    let finish = http2::Connection::graceful_shutdown;
    drive(pool.state, &client, ClientProtocol::Http2, pin!(connection), finish).await;
}

/// Polls a connection until it ends or times out. `finish` is the protocol's graceful shutdown,
/// which ends the connection after its open requests.
async fn drive<C: Future>(
    state: &ProxyState,
    client: &HttpClient,
    protocol: ClientProtocol,
    mut connection: Pin<&mut C>,
    finish: fn(Pin<&mut C>),
) {
    let mut timers = ConnectionTimers::new(protocol);
    loop {
        tokio::select! {
            biased;
            _ = &mut connection => return,
            () = sleep(CHECK_INTERVAL) => {}
        }

        match timers.check(client.take_activity(), state.pressure()) {
            ConnectionVerdict::Keep => {}
            ConnectionVerdict::Finish => finish(connection.as_mut()),
            ConnectionVerdict::Close => return,
        }
    }
}
