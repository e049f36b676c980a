//! Keeps the answer of a task that closes its connection before it has read an upload, as with the status 413.
//!
//! The next write then fails, and hyper would give up without reading the answer that has already arrived.

use std::{
    io::{self, ErrorKind, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A socket that discards what its peer no longer takes, until all that the peer has sent is read.
pub(super) struct AnswerKeepingSocket<S> {
    socket: S,
    has_read_all: bool,
    /// The kernel reports a reset only once, and a later read looks like a clean end.
    was_reset: bool,
}

impl<S> AnswerKeepingSocket<S> {
    pub(super) fn new(socket: S) -> Self {
        Self { socket, has_read_all: false, was_reset: false }
    }

    /// Replaces the failure of a write to a closed connection by `success`.
    fn excuse<T>(&mut self, written: io::Result<T>, success: T) -> io::Result<T> {
        let is_closed = |error: &io::Error| {
            matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset)
        };

        match written {
            Err(error) if is_closed(&error) && !self.has_read_all => {
                self.was_reset |= error.kind() == ErrorKind::ConnectionReset;
                Ok(success)
            }
            written => written,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnswerKeepingSocket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let read = ready!(Pin::new(&mut self.socket).poll_read(cx, buffer));

        self.has_read_all |= room > 0 && buffer.remaining() == room;
        if self.has_read_all && self.was_reset {
            // A response without a length would otherwise look complete.
            return Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnswerKeepingSocket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(cx, data));
        Poll::Ready(self.excuse(written, data.len()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write_vectored(cx, data));
        Poll::Ready(self.excuse(written, data.iter().map(|part| part.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.socket).poll_flush(cx));
        Poll::Ready(self.excuse(flushed, ()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn write_to_a_closed_task_fails_only_after_its_answer_is_read() {
        let (mut task, socket) = duplex(64);
        let mut socket = AnswerKeepingSocket::new(socket);
        task.write_all(b"refused").await.unwrap();
        drop(task);

        socket.write_all(b"upload").await.unwrap();
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.unwrap();

        assert_eq!(answer, "refused");
        assert!(socket.write_all(b"upload").await.is_err());
    }
}
