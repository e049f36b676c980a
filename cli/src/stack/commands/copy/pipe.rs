//! Connects a call that carries an archive with the thread that packs or unpacks it, so that both work at once.

use std::io::{self, BufReader, BufWriter, ErrorKind, Write};

use prost::bytes::Bytes;
use swarm_client::Error;
use tokio::{
    io::{DuplexStream, duplex},
    join,
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::io::SyncIoBridge;

use crate::image::push::blocking;

/// How far one end can be ahead of the other.
const PIPE_BYTES: usize = 2 << 20;

/// The tar library copies in steps of 8 KiB, and each would be a system call or wake the other end.
pub(super) const BUFFER_BYTES: usize = 256 << 10;

pub(super) type PipeReader = BufReader<SyncIoBridge<DuplexStream>>;
pub(super) type PipeWriter = BufWriter<PieceSender>;

/// Passes on each write as one piece, which the call sends without a further copy.
pub(super) struct PieceSender(mpsc::Sender<Bytes>);

impl Write for PieceSender {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.0.blocking_send(Bytes::copy_from_slice(data)).map_err(|_| ErrorKind::BrokenPipe)?;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Uploads what `write` writes on another thread. `explain` gets the error of `write`, which has precedence.
pub(super) async fn send<F: Future<Output = Result<(), Error>>>(
    write: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    upload: impl FnOnce(ReceiverStream<Bytes>) -> F,
    explain: impl FnOnce(io::Error) -> Error,
) -> Result<(), Error> {
    let (sender, pieces) = mpsc::channel(PIPE_BYTES / BUFFER_BYTES);
    let output = BufWriter::with_capacity(BUFFER_BYTES, PieceSender(sender));

    let writing = blocking(move || Ok(write(output)));
    let (written, uploaded) = join!(biased; writing, upload(pieces.into()));
    match written? {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(explain(error)),
        // A broken pipe means that the upload has ended first.
        Ok(()) | Err(_) => uploaded,
    }
}

/// Returns what `read` makes of a download on another thread, but only if the download is complete. `explain` gets the
/// error of `read`.
pub(super) async fn receive<T: Send + 'static, F: Future<Output = Result<(), Error>>>(
    download: impl FnOnce(DuplexStream) -> F,
    read: impl FnOnce(&mut PipeReader) -> io::Result<T> + Send + 'static,
    explain: impl FnOnce(io::Error) -> Error,
) -> Result<T, Error> {
    let (call_end, thread_end) = duplex(PIPE_BYTES);
    let mut input = BufReader::with_capacity(BUFFER_BYTES, SyncIoBridge::new(thread_end));

    let reading = blocking(move || {
        let outcome = read(&mut input);
        if outcome.is_ok() {
            // An archive can have padding after its end.
            io::copy(&mut input, &mut io::sink())?;
        }
        Ok(outcome)
    });

    let (outcome, downloaded) = join!(biased; reading, download(call_end));
    match downloaded {
        Ok(()) => outcome?.map_err(explain),
        // The reader has ended first, and knows why.
        Err(Error::Output(error)) if error.kind() == ErrorKind::BrokenPipe => {
            outcome?.map_err(explain)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use futures_util::StreamExt;
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn failed(text: &str) -> Error {
        Error::Failed(text.to_owned())
    }

    #[expect(clippy::needless_pass_by_value, reason = "it stands for `explain`")]
    fn local(error: io::Error) -> Error {
        failed(&format!("local: {error}"))
    }

    #[tokio::test]
    async fn local_failure_ends_the_upload_and_names_its_own_cause() {
        let write = |_| Err(io::Error::other("unreadable"));
        let upload = async |input: ReceiverStream<Bytes>| {
            input.count().await;
            Err(failed("no archive"))
        };

        let error = send(write, upload, local).await.unwrap_err();

        assert_eq!(error.to_string(), "local: unreadable");
    }

    #[tokio::test]
    async fn refused_upload_ends_the_writer_and_names_its_own_cause() {
        let write = |mut output| io::copy(&mut io::repeat(0), &mut output).map(drop);

        let error = send(write, async |_| Err(failed("read-only")), local).await.unwrap_err();

        assert_eq!(error.to_string(), "read-only");
    }

    #[tokio::test]
    async fn download_that_breaks_off_has_no_result() {
        let download = async |mut output: DuplexStream| {
            output.write_all(b"half").await?;
            Err(failed("lost"))
        };

        let outcome = receive(download, |input| input.read_to_end(&mut Vec::new()), local).await;

        assert_eq!(outcome.unwrap_err().to_string(), "lost");
    }

    #[tokio::test]
    async fn failed_reader_ends_the_download_and_names_its_own_cause() {
        let download = async |mut output: DuplexStream| {
            tokio::io::copy(&mut tokio::io::repeat(0), &mut output).await?;
            Ok(())
        };

        let outcome = receive(download, |_| Err::<(), _>(io::Error::other("full")), local).await;

        assert_eq!(outcome.unwrap_err().to_string(), "local: full");
    }
}
