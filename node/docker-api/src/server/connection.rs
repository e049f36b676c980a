//! The connections of one socket: how many there may be, and how long they may stall. Their input is also adapted
//! for hyper, which is stricter than Docker's server about request lines and half-closed connections.

use std::{
    convert::Infallible,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{body::Body, response::IntoResponse};
use hyper::{server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use node_os::audit::{AuditClient, LocalProcess};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{UnixListener, UnixStream},
    runtime::Handle,
    task::JoinSet,
    time::{Sleep, sleep, timeout},
};

use super::request_lines::RequestLines;
use crate::{
    call::{ApiSocket, CONNECTIONS_MAX},
    engine::FromEngine,
    error::Error,
    quota::{Quota, QuotaPermit},
    routes,
};

/// How many further connections get an error at once, and how long each may take to ask. Others are closed.
const REFUSALS_MAX: usize = 32;
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a connection may stay without a complete request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// How long a client may read nothing of a response of this API.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a client that has closed only its sending side, as `nc` does, still gets its answer.
const HALF_CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// The size of the request line and the headers, and of a response that waits for its client.
const BUFFER_BYTES_MAX: usize = 256 << 10;

/// The delay after a failed accept, which usually means that no descriptors are left.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves a socket. Dropping the future closes its connections.
pub(crate) async fn accept(
    listener: Arc<std::os::unix::net::UnixListener>,
    socket: ApiSocket,
    pool: Handle,
) {
    let listener = loop {
        let clone = listener.set_nonblocking(true).and_then(|()| listener.try_clone());
        match clone.and_then(UnixListener::from_std) {
            Ok(listener) => break listener,
            Err(error) => retry_later(&error).await,
        }
    };

    let refusals = Quota::new(REFUSALS_MAX);
    let (socket, mut connections) = (Arc::new(socket), JoinSet::new());
    loop {
        let stream = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted.and_then(|(stream, _)| stream.into_std()),
        };
        let stream = match stream {
            Ok(stream) => stream,
            Err(error) => {
                retry_later(&error).await;
                continue;
            }
        };

        // A connection above the limit is served without an `ApiSocket`, which answers it with an
        // error. If there are too many such refusals too, the connection is closed.
        let admission = match socket.connections.try_take(1) {
            Some(place) => Some((place, Some(socket.clone()))),
            None => refusals.try_take(1).map(|place| (place, None)),
        };
        if let Some((place, socket)) = admission {
            connections.spawn_on(serve(stream, place, socket), &pool);
        }
    }
}

async fn retry_later(error: &io::Error) {
    tracing::warn!(%error, "Docker API accept failed, retrying");
    sleep(ACCEPT_RETRY_DELAY).await;
}

/// Answers the requests of a connection. Without a socket, it refuses the first one.
async fn serve(
    stream: std::os::unix::net::UnixStream,
    place: QuotaPermit,
    socket: Option<Arc<ApiSocket>>,
) {
    let Ok(stream) = UnixStream::from_std(stream) else { return };
    let (task, process) =
        (socket.as_ref().and_then(|it| it.task.clone()), LocalProcess::of(&stream));
    let client =
        Arc::new(AuditClient { task, process, from: "docker-api".into(), ..Default::default() });
    let (may_stall, is_refused) = (Arc::new(AtomicBool::new(false)), socket.is_none());
    let stream = ClientStream {
        stream,
        may_stall: may_stall.clone(),
        stalled: None,
        lines: RequestLines::default(),
        unread: Vec::new(),
        half_closed: None,
        _place: place,
    };

    let service = service_fn(move |request: http::Request<_>| {
        let (socket, client, may_stall) = (socket.clone(), client.clone(), may_stall.clone());
        async move {
            let response = match socket {
                Some(socket) => routes::answer(socket, client, request.map(Body::new)).await,
                None => {
                    let text = format!(
                        "this socket has {CONNECTIONS_MAX} connections, the limit, \
                         or all tasks have too many"
                    );
                    Error::unavailable(text).into_response()
                }
            };
            may_stall.store(response.extensions().get::<FromEngine>().is_some(), Ordering::Relaxed);
            Ok::<_, Infallible>(response)
        }
    });

    let served = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(BUFFER_BYTES_MAX)
        .title_case_headers(true)
        .keep_alive(!is_refused)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let limit = if is_refused { REFUSAL_TIMEOUT } else { Duration::MAX };
    if let Ok(Err(error)) = timeout(limit, served).await {
        tracing::debug!(%error, "Docker API connection failed");
    }
}

/// A connection whose writes fail when its client stops reading.
struct ClientStream {
    stream: UnixStream,
    /// Whether the current response is the engine's, which waits for its client as long as it likes.
    may_stall: Arc<AtomicBool>,
    stalled: Option<Pin<Box<Sleep>>>,
    lines: RequestLines,
    /// What has arrived, and did not fit into the buffer of the last read once it was escaped.
    unread: Vec<u8>,
    /// Delays the end of the input after the client has closed its sending side.
    half_closed: Option<Pin<Box<Sleep>>>,
    /// Also counts a connection that has switched to another protocol.
    _place: QuotaPermit,
}

impl ClientStream {
    /// Reads from the client and appends the escaped bytes to `unread`. The free part of `scratch`
    /// holds the raw bytes meanwhile, which saves a second buffer.
    fn poll_fill(
        &mut self,
        context: &mut Context<'_>,
        scratch: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = scratch.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, scratch))?;

        self.lines.escape(&scratch.filled()[start..], &mut self.unread);
        scratch.set_filled(start);
        Poll::Ready(Ok(()))
    }

    /// Whether the client's receiving side is still open, which an empty write finds out.
    fn can_client_receive(&self) -> bool {
        !self.stream.try_write(&[]).is_err_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    }
}

impl AsyncRead for ClientStream {
    /// Reads the client's bytes, with the characters escaped that hyper would refuse in a request line.
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.unread.is_empty() {
            ready!(this.poll_fill(context, buffer))?;
        }

        // A client such as `nc` closes its sending side and still expects an answer. hyper abandons
        // a request when the input ends, so the end is reported late. After an upgrade, the end
        // belongs to the other protocol and is reported at once.
        let has_input_ended = this.unread.is_empty();
        if has_input_ended && !this.lines.is_upgraded() && this.can_client_receive() {
            let delay = this.half_closed.get_or_insert_with(|| Box::pin(sleep(HALF_CLOSE_TIMEOUT)));
            ready!(delay.as_mut().poll(context));
        }

        let fitting = this.unread.len().min(buffer.remaining());
        let rest = this.unread.split_off(fitting);
        buffer.put_slice(&this.unread);
        this.unread = rest;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        if written.is_ready() || self.may_stall.load(Ordering::Relaxed) {
            self.stalled = None;
            return written;
        }
        let stalled = self.stalled.get_or_insert_with(|| Box::pin(sleep(STALL_TIMEOUT)));
        stalled.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
