//! One connection to a task, over HTTP/1.1 or HTTP/2.

use std::{
    io,
    rc::Rc,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use http::{Request, Response};
use hyper::{
    body::Incoming,
    client::conn::{TrySendError, http1, http2},
};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::Instant,
};

use super::{early_answer::AnswerKeepingSocket, task_tls};
use crate::{
    relay::{TaskRelay, TaskStream},
    routing::{BackendKey, TaskBackend},
    traffic::GaugeUnit,
    transport::{HEAD_BYTES_MAX, STREAM_BYTES_MAX, ThreadExecutor, configure, detach},
    upload::UploadBody,
};

/// How many requests share a connection of HTTP/2. Servers allow at least 100.
const TASK_STREAMS_MAX: u32 = 100;

/// How long a task may leave data unread or unconfirmed.
const TASK_STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an idle connection of HTTP/1 counts as fresh. Later, its task may be closing it.
const FRESH_TIME: Duration = Duration::from_millis(900);

/// Which connections of the pool a request may take.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionReuse {
    /// The request can be repeated if the task closes the connection.
    Any,
    /// The request cannot be repeated.
    OnlyFresh,
    /// The request has already failed on one connection.
    Never,
}

/// A socket, or TLS on top of one.
trait TaskSocket: AsyncRead + AsyncWrite + Send + Unpin + 'static {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin + 'static> TaskSocket for S {}

enum RequestSender {
    Http1(http1::SendRequest<UploadBody>),
    Http2(http2::SendRequest<UploadBody>),
}

impl RequestSender {
    async fn start(socket: impl TaskSocket, key: &BackendKey) -> hyper::Result<Self> {
        if key.protocol.is_http2 {
            Self::start_http2(socket).await
        } else {
            Self::start_http1(socket).await
        }
    }

    /// Begins HTTP/1.1 on a socket. It tolerates the header syntax of old servers.
    async fn start_http1(socket: impl TaskSocket) -> hyper::Result<Self> {
        let (sender, driver) = http1::Builder::new()
            .max_buf_size(HEAD_BYTES_MAX as usize)
            .title_case_headers(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .handshake(TokioIo::new(AnswerKeepingSocket::new(socket)))
            .await?;

        detach(driver.with_upgrades());
        Ok(Self::Http1(sender))
    }

    /// Begins HTTP/2 on a socket. The window of the connection has room for all streams, so that a
    /// client that reads nothing does not stall the others.
    async fn start_http2(socket: impl TaskSocket) -> hyper::Result<Self> {
        let (sender, driver) = http2::Builder::new(ThreadExecutor)
            .initial_stream_window_size(STREAM_BYTES_MAX)
            .initial_connection_window_size(TASK_STREAMS_MAX * STREAM_BYTES_MAX)
            .max_header_list_size(HEAD_BYTES_MAX)
            .max_send_buf_size(HEAD_BYTES_MAX as usize)
            .handshake(TokioIo::new(socket))
            .await?;

        detach(driver);
        Ok(Self::Http2(sender))
    }
}

pub(crate) struct BackendConnection {
    sender: RequestSender,
    pub(crate) backend: Arc<TaskBackend>,
    /// Whether the connection was opened for the request that has it, and not taken from the pool.
    pub(crate) is_new: bool,
    pub(super) used_at: Instant,
    /// Has one reference for each user. The drain of a local process waits until it is dropped.
    drain_hold: Rc<Option<GaugeUnit>>,
}

impl BackendConnection {
    /// Connects to a process through the relay, or to a container directly, and begins HTTP. A
    /// process may listen only on loopback, so the relay of its node makes the last hop.
    pub(super) async fn open(relay: &TaskRelay, backend: &Arc<TaskBackend>) -> io::Result<Self> {
        let key = &backend.key;
        let TaskStream { socket, drain_hold } = if key.is_process {
            relay.connect(key.address, &key.task, key.port).await?
        } else {
            TaskStream { socket: TcpStream::connect(key.address).await?, drain_hold: None }
        };
        configure(&socket, TASK_STALL_TIMEOUT)?;

        let sender = match &key.protocol.tls_host {
            Some(host) => {
                let stream = Box::pin(task_tls::connect(socket, host, key)).await?;
                RequestSender::start(stream, key).await
            }
            None => RequestSender::start(socket, key).await,
        };
        Ok(Self {
            sender: sender.map_err(io::Error::other)?,
            backend: backend.clone(),
            is_new: true,
            used_at: Instant::now(),
            drain_hold: Rc::new(drain_hold),
        })
    }

    /// Sends a request. The error gives the request back if none of it has been written.
    #[expect(clippy::result_large_err, reason = "the result of hyper, whose response is large too")]
    pub(crate) async fn send(
        &mut self,
        request: Request<UploadBody>,
    ) -> Result<Response<Incoming>, TrySendError<Request<UploadBody>>> {
        match &mut self.sender {
            RequestSender::Http1(sender) => sender.try_send_request(request).await,
            RequestSender::Http2(sender) => sender.try_send_request(request).await,
        }
    }

    /// Returns whether the connection is worth keeping: it is open, and its task is still routed.
    pub(super) fn is_usable(&self) -> bool {
        let is_closed = match &self.sender {
            RequestSender::Http1(sender) => sender.is_closed(),
            RequestSender::Http2(sender) => sender.is_closed(),
        };
        !is_closed && !self.backend.has_left.load(Relaxed)
    }

    /// Returns whether this pooled connection can take a request now. A task may be closing a long
    /// idle connection of HTTP/1, so only a repeatable request (`ConnectionReuse::Any`) gets such a
    /// connection.
    pub(super) fn can_take_request(&self, reuse: ConnectionReuse, now: Instant) -> bool {
        if reuse == ConnectionReuse::Never {
            return false;
        }

        match &self.sender {
            RequestSender::Http1(sender) => {
                let is_fresh_enough =
                    reuse == ConnectionReuse::Any || now - self.used_at < FRESH_TIME;
                sender.is_ready() && is_fresh_enough
            }
            RequestSender::Http2(sender) => {
                // Each handle on the connection has a reference to `drain_hold`: the pool's own
                // handle, and one handle for each open request.
                let open_streams = Rc::strong_count(&self.drain_hold) - 1;
                sender.is_ready() && open_streams < TASK_STREAMS_MAX as usize
            }
        }
    }

    /// Returns a handle for another user of the connection. Only HTTP/2 allows several.
    pub(super) fn share(&mut self, now: Instant) -> Option<Self> {
        let RequestSender::Http2(sender) = &self.sender else { return None };

        self.used_at = now;
        Some(Self {
            sender: RequestSender::Http2(sender.clone()),
            backend: self.backend.clone(),
            is_new: false,
            used_at: now,
            drain_hold: self.drain_hold.clone(),
        })
    }
}
