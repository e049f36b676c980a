//! What connections from clients and connections to tasks share: sizes, socket options, and the
//! executor.

use std::{io, time::Duration};

use hyper::rt::Executor;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

/// The limit for the headers of a message, and for each buffer of HTTP/1.
pub(crate) const HEAD_BYTES_MAX: u32 = 64 << 10;

/// The window of a stream of HTTP/2.
pub(crate) const STREAM_BYTES_MAX: u32 = 512 << 10;

/// How many keepalive intervals pass before a silent peer counts as gone.
const KEEPALIVE_INTERVALS: u32 = 4;

/// Runs a future in the background on this thread. No handle is kept, because the future ends with
/// its connection or with the process.
#[expect(clippy::disallowed_methods, reason = "the proxy is a process without actors")]
pub(crate) fn detach(future: impl Future + 'static) {
    tokio::task::spawn_local(future);
}

/// Keeps the streams of HTTP/2 on the thread of their connection, because they use that thread's
/// pool of connections to tasks.
#[derive(Clone, Copy)]
pub(crate) struct ThreadExecutor;

impl<F: Future + 'static> Executor<F> for ThreadExecutor {
    /// Runs hyper's background work for HTTP/2 on the current thread. A request uses this thread's
    /// pool of connections, so its future is not `Send`.
    fn execute(&self, future: F) {
        detach(future);
    }
}

/// Sends small writes at once, and ends the connection if its peer has gone or takes no data.
pub(crate) fn configure(stream: &TcpStream, stall_timeout: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    let interval = stall_timeout / KEEPALIVE_INTERVALS;

    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(interval).with_interval(interval))?;
    socket.set_tcp_user_timeout(Some(stall_timeout))?;
    stream.set_nodelay(true)
}

/// Makes the socket close with a reset. After an orderly end, a response without a length would
/// look complete although it has broken off.
pub(crate) fn reset_on_close(stream: &TcpStream) -> io::Result<()> {
    SockRef::from(stream).set_linger(Some(Duration::ZERO))
}
