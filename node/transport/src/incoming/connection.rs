//! One connection, from its first byte to the start of HTTP/2.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use node_os::io_delegate::{delegate_async_read, delegate_async_write};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    sync::OwnedSemaphorePermit,
};
use tonic::transport::server::Connected;

/// The first byte of every TLS handshake. HTTP/2 never begins with it.
pub(crate) const TLS_HANDSHAKE: u8 = 0x16;

/// The connection preface that every HTTP/2 client sends first.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection whose client has sent the HTTP/2 preface.
pub struct ServerConnection<I> {
    stream: Box<dyn Duplex>,
    info: I,
    room: Vec<OwnedSemaphorePermit>,
}

/// Both directions of a connection.
trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

impl<I> ServerConnection<I> {
    /// Waits for the HTTP/2 preface of a client.
    ///
    /// The HTTP/2 server would wait for the preface without a timeout, so it is read here, where
    /// the caller sets one.
    pub(crate) async fn begin(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        info: I,
        permit: OwnedSemaphorePermit,
    ) -> io::Result<Self> {
        let stream = Box::new(read_preface(stream).await?);
        Ok(Self { stream, info, room: vec![permit] })
    }

    /// Also holds `permit` until the connection is closed.
    pub(crate) fn with_permit(mut self, permit: OwnedSemaphorePermit) -> Self {
        self.room.push(permit);
        self
    }
}

/// Reads the HTTP/2 preface, and returns a stream that begins with it again.
async fn read_preface<S: AsyncRead + Unpin>(mut stream: S) -> io::Result<Rewind<S>> {
    let mut read = Vec::new();
    while PREFACE.starts_with(&read) && read.len() < PREFACE.len() {
        let missing = u64::try_from(PREFACE.len() - read.len()).expect("a few bytes");
        if (&mut stream).take(missing).read_buf(&mut read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    if read != PREFACE {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "it does not speak HTTP/2"));
    }
    Ok(Rewind::new(read, stream))
}

impl<I: Clone + Send + Sync + 'static> Connected for ServerConnection<I> {
    type ConnectInfo = I;

    fn connect_info(&self) -> I {
        self.info.clone()
    }
}

delegate_async_read!([I: Unpin] ServerConnection<I>, stream);
delegate_async_write!([I: Unpin] ServerConnection<I>, stream);

/// A stream that first returns the bytes in `head`, which were already read from it.
pub(crate) struct Rewind<S> {
    head: Vec<u8>,
    given: usize,
    stream: S,
}

impl<S> Rewind<S> {
    pub(crate) fn new(head: Vec<u8>, stream: S) -> Self {
        Self { head, given: 0, stream }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewind<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let left = &self.head[self.given..];
        if left.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let count = left.len().min(buffer.remaining());
        buffer.put_slice(&left[..count]);
        self.given += count;
        Poll::Ready(Ok(()))
    }
}

delegate_async_write!([S: AsyncWrite + Unpin] Rewind<S>, stream);

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// Returns what the server reads; `None` if the bytes do not begin with the HTTP/2 preface.
    fn through(first: usize, bytes: &[u8]) -> Option<Vec<u8>> {
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("one");
        runtime.block_on(async {
            let (read, rest) = bytes.split_at(first.min(bytes.len()));
            let mut stream = read_preface(Rewind::new(read.to_vec(), rest)).await.ok()?;
            let mut all = Vec::new();
            stream.read_to_end(&mut all).await.ok()?;
            Some(all)
        })
    }

    proptest! {
        #[test]
        fn only_what_begins_as_http2_comes_through_and_then_all_of_it(
            kept in 0..=PREFACE.len(), behind in vec(any::<u8>(), 0..64),
        ) {
            let bytes = [&PREFACE[..kept], &behind].concat();
            let expected = bytes.starts_with(PREFACE).then(|| bytes.clone());
            prop_assert_eq!(&through(1, &bytes), &expected);
            prop_assert_eq!(through(0, &bytes), expected);
            prop_assert_eq!(through(1, &behind), None, "few bytes are no beginning by chance");
        }
    }
}
