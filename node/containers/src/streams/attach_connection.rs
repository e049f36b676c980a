//! The connection to the standard streams of a container.
//!
//! bollard's own call may inspect the container to learn whether it has a terminal, and fails for an answer that its
//! types do not expect.

use std::{io, pin::Pin};

use bollard::{Docker, container::LogOutput, errors::Error};
use bytes::Bytes;
use futures_util::{
    StreamExt,
    stream::{self, LocalBoxStream},
};
use protocol::exec::DATA_BYTES_MAX;
use tokio::{
    io::{
        AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt,
        BufReader, split,
    },
    net::{TcpStream, UnixStream},
};

use crate::{
    CALL_TIMEOUT,
    engine::{Engine, EngineAddress, EngineError},
    streams::exec::DETACH_KEYS,
};

/// The largest head of the engine's response.
const HEAD_BYTES_MAX: u64 = 16 << 10;

/// The largest frame. Engines send 32 KiB at most.
const FRAME_BYTES_MAX: u32 = 1 << 20;

/// The first four bytes of a frame, which its length follows.
const STDOUT_MARK: u32 = 0x0100_0000;
const STDERR_MARK: u32 = 0x0200_0000;

/// The output and the input of a container.
pub(crate) struct AttachConnection {
    pub(crate) frames: LocalBoxStream<'static, Result<LogOutput, Error>>,
    pub(crate) input: Pin<Box<dyn AsyncWrite + Send>>,
}

impl AttachConnection {
    /// Attaches to a container. The connection gets all output from now on, with any log driver.
    pub(crate) async fn open(
        engine: &Engine,
        id: &str,
        has_terminal: bool,
    ) -> Result<Self, EngineError> {
        let open = |docker: Docker| async move {
            let version = docker.client_version();
            let keys = serde_urlencoded::to_string([("detachKeys", DETACH_KEYS)])?;
            let query = format!("stream=1&stdin=1&stdout=1&stderr=1&{keys}");
            let target = format!("/v{version}/containers/{id}/attach?{query}");

            let opened = match engine.address() {
                EngineAddress::Unix(path) => {
                    Self::upgrade(UnixStream::connect(path).await?, &target, has_terminal).await
                }
                EngineAddress::Tcp(address) => {
                    Self::upgrade(TcpStream::connect(address).await?, &target, has_terminal).await
                }
            };
            Ok(opened?)
        };
        engine.call(CALL_TIMEOUT, open).await
    }

    async fn upgrade(
        socket: impl AsyncRead + AsyncWrite + Send + 'static,
        target: &str,
        has_terminal: bool,
    ) -> io::Result<Self> {
        let (output, mut input) = split(socket);
        let headers = "Host: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0";
        input.write_all(format!("POST {target} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes()).await?;

        let mut output = BufReader::with_capacity(DATA_BYTES_MAX, output);
        expect_upgrade(&mut output).await?;

        let frames = stream::try_unfold(output, move |mut output| async move {
            let frame = next_frame(&mut output, has_terminal).await?;
            Ok(frame.map(|frame| (frame, output)))
        });
        Ok(Self { frames: frames.boxed_local(), input: Box::pin(input) })
    }
}

/// Reads the head of the response, and fails unless the streams follow it.
async fn expect_upgrade(response: impl AsyncBufRead + Unpin) -> io::Result<()> {
    let mut lines = response.take(HEAD_BYTES_MAX).lines();
    let status = lines.next_line().await?.unwrap_or_default();
    if status.split(' ').nth(1) != Some("101") {
        return Err(io::Error::other(format!("attach refused: {status}")));
    }

    while !lines.next_line().await?.ok_or(io::ErrorKind::UnexpectedEof)?.is_empty() {}
    Ok(())
}

/// Reads the next part of the output; `None` at its end. The output of a terminal has no frames.
async fn next_frame(
    mut output: impl AsyncBufRead + Unpin,
    has_terminal: bool,
) -> io::Result<Option<LogOutput>> {
    let available = output.fill_buf().await?;
    if available.is_empty() {
        return Ok(None);
    }
    if has_terminal {
        let message = Bytes::copy_from_slice(available);
        output.consume(message.len());
        return Ok(Some(LogOutput::StdOut { message }));
    }

    let mark = output.read_u32().await?;
    let length = output.read_u32().await?;
    if length > FRAME_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }

    let mut message = vec![0; length as usize];
    output.read_exact(&mut message).await?;
    match mark {
        STDOUT_MARK => Ok(Some(LogOutput::StdOut { message: message.into() })),
        STDERR_MARK => Ok(Some(LogOutput::StdErr { message: message.into() })),
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: &[u8] = b"\x01\0\0\0\0\0\0\x02ab";

    #[tokio::test]
    async fn output_of_a_terminal_is_never_taken_for_a_frame() {
        assert_eq!(next_frame(FRAME, true).await.unwrap().unwrap().into_bytes(), FRAME);
        assert_eq!(next_frame(FRAME, false).await.unwrap().unwrap().into_bytes(), "ab");
    }

    #[tokio::test]
    async fn frame_that_is_cut_off_is_an_error() {
        for length in 1..FRAME.len() {
            assert!(next_frame(&FRAME[..length], false).await.is_err(), "{length}");
        }
    }
}
