//! Turns a signal such as Ctrl-C into an error, so that the half-unpacked files of a copy are deleted.

use std::{
    io::{self, BufReader, Read},
    path::PathBuf,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use swarm_client::Error;

use super::{
    archive::{Owners, UnpackedFiles},
    pipe::BUFFER_BYTES,
};
use crate::image::push::blocking;

/// A reader that fails once another thread has set its flag.
struct StoppableReader<R> {
    input: R,
    is_stopped: Arc<AtomicBool>,
}

impl<R: Read> Read for StoppableReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_stopped.load(Ordering::Relaxed) {
            // Callers would repeat the read after an error of the kind `Interrupted`.
            return Err(io::Error::other("the reader was stopped"));
        }
        self.input.read(buffer)
    }
}

fn interrupted() -> Error {
    Error::Failed("the copy was interrupted".to_owned())
}

/// Drops `download` when `signal` arrives.
pub(super) async fn download_until(
    signal: impl Future,
    download: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    tokio::select! {
        biased;
        _ = signal => Err(interrupted()),
        outcome = download => outcome,
    }
}

/// Unpacks an archive on another thread. When `signal` arrives, it stops that thread, and waits until the thread has deleted
/// its files. A signal after the last read has no effect. `explain` gets any other error of the thread.
pub(super) async fn unpack_until(
    signal: impl Future,
    input: impl Read + Send + 'static,
    target: PathBuf,
    owners: Owners,
    explain: impl FnOnce(io::Error) -> Error,
) -> Result<UnpackedFiles, Error> {
    let is_stopped = Arc::new(AtomicBool::new(false));
    let input = StoppableReader { input, is_stopped: Arc::clone(&is_stopped) };
    let input = BufReader::with_capacity(BUFFER_BYTES, input);
    let mut unpacking = pin!(blocking(move || Ok(UnpackedFiles::unpack(input, &target, owners))));

    tokio::select! {
        biased;
        _ = signal => is_stopped.store(true, Ordering::Relaxed),
        outcome = &mut unpacking => return outcome?.map_err(explain),
    }
    unpacking.await?.map_err(|_| interrupted())
}

#[cfg(test)]
mod tests {
    use std::{fs, thread, time::Duration};

    use tokio::time::sleep;

    use super::*;

    const STEP: Duration = Duration::from_millis(1);

    /// Yields one zero in each `STEP`.
    struct SlowZeros;

    impl Read for SlowZeros {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            thread::sleep(STEP);
            io::repeat(0).take(1).read(buffer)
        }
    }

    #[tokio::test]
    async fn interrupted_unpacking_leaves_no_temporary_folder() {
        let mut header = tar::Header::new_gnu();
        header.set_path("top/file").unwrap();
        header.set_mode(0o644);
        header.set_size(20_000);
        header.set_cksum();
        let input = io::Cursor::new(header.as_bytes().to_vec()).chain(SlowZeros);

        let root = tempfile::tempdir().unwrap();
        let target = root.path().join("target");
        let is_root_empty = || fs::read_dir(root.path()).unwrap().next().is_none();
        let signal = async {
            while is_root_empty() {
                sleep(STEP).await;
            }
        };

        let outcome = unpack_until(signal, input, target, Owners::ThisUser, Error::from).await;

        assert_eq!(outcome.err().unwrap().to_string(), "the copy was interrupted");
        assert!(is_root_empty());
    }
}
