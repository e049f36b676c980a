//! What the proxy knows of a connection from a client, and the wrapper of its socket. The wrapper
//! records reads and writes for the timeouts, and decides whether the connection ends cleanly or
//! with a reset.

use std::{
    io,
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use http::HeaderValue;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};

use crate::{
    logic::{headers::ClientScheme, timeouts::ClientActivity},
    traffic::{Gauge, GaugeUnit},
    transport::reset_on_close,
};

/// The size of the buffer into which the unwanted rest of an upload is read.
const DISCARD_BUFFER_BYTES: usize = 16 << 10;

/// What one IPv4 address or IPv6 subnet has in use.
#[derive(Clone, Default)]
pub(crate) struct SourceUsage {
    pub(crate) connections: Gauge,
    pub(crate) requests: Gauge,
}

/// One connection of a client. Its socket and its requests record their progress here.
pub(crate) struct HttpClient {
    pub(crate) ip: IpAddr,
    /// The other end of the socket. It differs from `ip` if a balancer has named the client with the PROXY protocol.
    pub(crate) peer: IpAddr,
    /// The address of this machine that the peer has called.
    pub(crate) local: IpAddr,
    /// The IP as the value of `X-Forwarded-For`.
    pub(crate) address: HeaderValue,
    pub(crate) scheme: ClientScheme,
    pub(crate) source: SourceUsage,
    pub(crate) requests: Gauge,
    /// Whether a request has begun or ended since the last check of the connection.
    was_served: AtomicBool,
    /// Whether bytes have arrived since the end of the last request.
    has_read: AtomicBool,
    /// Whether bytes have left since the last check.
    has_written: AtomicBool,
    /// The bodies that wait for the client to send or to read.
    pub(crate) waiting_bodies: Gauge,
    /// The bytes of bodies in both directions since the last check.
    pub(crate) body_bytes: AtomicUsize,
    /// Whether the last request of HTTP/1 had a body.
    pub(crate) may_be_uploading: AtomicBool,
    /// Whether a response has broken off.
    pub(crate) is_cut: AtomicBool,
    _counted: [GaugeUnit; 2],
}

impl HttpClient {
    /// Creates a client that counts in its source and in `all_connections` until it is dropped.
    pub(crate) fn new(
        ip: IpAddr,
        peer: IpAddr,
        local: IpAddr,
        scheme: ClientScheme,
        source: SourceUsage,
        all_connections: &Gauge,
    ) -> Arc<Self> {
        Arc::new(Self {
            _counted: [all_connections.add(), source.connections.add()],
            ip,
            peer,
            local,
            address: ip.to_string().try_into().expect("an IP is ASCII"),
            scheme,
            source,
            requests: Gauge::default(),
            was_served: AtomicBool::new(false),
            has_read: AtomicBool::new(false),
            has_written: AtomicBool::new(false),
            waiting_bodies: Gauge::default(),
            body_bytes: AtomicUsize::new(0),
            may_be_uploading: AtomicBool::new(false),
            is_cut: AtomicBool::new(false),
        })
    }

    /// Records the start or the end of a request, which restarts the timeouts for idleness and for
    /// the headers of the next request.
    pub(crate) fn record_served(&self) {
        self.was_served.store(true, Relaxed);
        self.has_read.store(false, Relaxed);
    }

    /// Returns what has happened since the last call, for the check of the connection's timeouts.
    pub(crate) fn take_activity(&self) -> ClientActivity {
        let was_served = self.was_served.swap(false, Relaxed);
        ClientActivity {
            is_idle: !was_served && self.requests.get() == 0,
            // This flag is not reset here, so that a client that stalls within its headers still
            // times out.
            has_read: self.has_read.load(Relaxed),
            has_written: self.has_written.swap(false, Relaxed),
            has_waiting_body: self.waiting_bodies.get() > 0,
            body_bytes: self.body_bytes.swap(0, Relaxed),
        }
    }
}

/// The socket of a client. It records reads and writes, on which the timeouts depend.
pub(crate) struct ClientStream {
    pub(crate) socket: TcpStream,
    pub(crate) client: Arc<HttpClient>,
}

impl ClientStream {
    /// Reads and discards the rest of an upload. Closing a socket with unread bytes resets the
    /// connection, and a client that reads only after its upload would then miss the response.
    fn poll_discard_upload(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.client.may_be_uploading.load(Relaxed) {
            // With `has_read`, the connection looks like one with incomplete request headers, so
            // the timeout for headers ends an endless upload.
            self.client.has_read.store(true, Relaxed);

            let mut space = [0; DISCARD_BUFFER_BYTES];
            let mut discarded = ReadBuf::new(&mut space);
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut discarded))?;

            let has_ended = discarded.filled().is_empty();
            self.client.may_be_uploading.store(!has_ended, Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for ClientStream {
    /// Resets the connection if a response has broken off, so that the client notices.
    fn drop(&mut self) {
        if self.client.is_cut.load(Relaxed) {
            reset_on_close(&self.socket).ok();
        }
    }
}

impl AsyncRead for ClientStream {
    /// Reads from the socket and records the read, so that a client that stalls within its headers
    /// is told from an idle client.
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        // Between requests, received bytes start the timeout for the headers of the next request.
        self.client.has_read.store(true, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    /// Writes and records the progress, so that the timeout for headers spares a client that still
    /// receives a response.
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(cx, data))?;
        self.client.has_written.store(true, Relaxed);
        Poll::Ready(Ok(written))
    }

    /// Writes several buffers, and records the progress. A single buffer needs only a plain write.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = data {
            return self.poll_write(cx, only);
        }

        let written = ready!(Pin::new(&mut self.socket).poll_write_vectored(cx, data))?;
        self.client.has_written.store(true, Relaxed);
        Poll::Ready(Ok(written))
    }

    /// A TCP socket takes several buffers in one write. With the default `false`, hyper would first
    /// copy them into one buffer.
    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing, because a TCP socket has no buffer in this process.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Ends the direction to the client, and then discards any unread upload, which would turn the
    /// close into a reset.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.socket).poll_shutdown(cx))?;
        self.poll_discard_upload(cx)
    }
}
