//! Connects a call that carries an archive with the thread that packs or unpacks it, so that both work at once.

use std::io::{self, BufReader, BufWriter, ErrorKind};

use swarm_client::Error;
use tokio::{
    io::{DuplexStream, duplex},
    join, select,
    signal::ctrl_c,
};
use tokio_util::io::SyncIoBridge;

use crate::image::push::blocking;

/// How far one end can be ahead of the other.
const PIPE_BYTES: usize = 2 << 20;

/// The tar library copies in steps of 8 KiB, and each would wake the other end.
const BUFFER_BYTES: usize = 256 << 10;

pub(super) type PipeReader = BufReader<SyncIoBridge<DuplexStream>>;
type PipeWriter = BufWriter<SyncIoBridge<DuplexStream>>;

/// Uploads what `write` writes on another thread. If `write` fails, what it has written is still uploaded, so that the
/// files before the failure arrive whole. `explain` gets its error.
pub(super) async fn send<F: Future<Output = Result<(), Error>>>(
    write: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    upload: impl FnOnce(DuplexStream) -> F,
    explain: impl FnOnce(io::Error) -> Error,
) -> Result<(), Error> {
    let (call_end, thread_end) = duplex(PIPE_BYTES);
    let output = BufWriter::with_capacity(BUFFER_BYTES, SyncIoBridge::new(thread_end));

    let (written, uploaded) = join!(biased; blocking(move || Ok(write(output))), upload(call_end));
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
    // Ctrl-C is caught, so that `read` deletes its temporary files.
    let downloading = async {
        select! {
            biased;
            _ = ctrl_c() => Err(Error::Failed("the copy was interrupted".to_owned())),
            downloaded = download(call_end) => downloaded,
        }
    };

    let (outcome, downloaded) = join!(biased; reading, downloading);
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
    use std::io::{Read, Write};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn failed(text: &str) -> Error {
        Error::Failed(text.to_owned())
    }

    #[expect(clippy::needless_pass_by_value, reason = "it stands for `explain`")]
    fn local(error: io::Error) -> Error {
        failed(&format!("local: {error}"))
    }

    #[tokio::test]
    async fn bytes_before_a_local_failure_are_uploaded() {
        let write = |mut output: PipeWriter| {
            output.write_all(b"first file")?;
            Err(io::Error::other("unreadable"))
        };
        let mut uploaded = String::new();
        let upload = async |mut input: DuplexStream| {
            input.read_to_string(&mut uploaded).await?;
            Ok(())
        };

        let error = send(write, upload, local).await.unwrap_err();

        assert_eq!(error.to_string(), "local: unreadable");
        assert_eq!(uploaded, "first file");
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
