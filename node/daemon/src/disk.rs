//! The [`Disk`] adapter of the log: a directory of the file system.
//!
//! All calls block, because the log writer has its own thread. The futures of the trait complete in
//! their first poll, which takes as long as the sync.

use std::{
    cell::RefCell,
    fs::{self, OpenOptions},
    io,
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    thread::sleep,
    time::Duration,
};

use actors_state::log::{Disk, File};
use futures_util::future::LocalBoxFuture;
use nix::{
    errno::Errno,
    fcntl::{FallocateFlags, fallocate},
};

/// Number of descriptors that are reserved for when the process has no others: a log that cannot
/// open its next file stops the daemon.
const RESERVE: usize = 4;

/// How often a file is tried again without a free descriptor, and the interval. Other threads may
/// take the descriptors that the reserve releases.
const RETRIES_MAX: usize = 1_000;
const RETRY_INTERVAL: Duration = Duration::from_millis(10);

/// A directory without subdirectories, whose files only the owner may read.
pub struct FileDisk {
    directory: PathBuf,
    /// Open files that are closed when a descriptor is needed.
    reserve: RefCell<Vec<fs::File>>,
}

impl FileDisk {
    /// Uses an existing directory. No other process may write to it.
    pub fn new(directory: &Path) -> Self {
        let disk = Self { directory: directory.to_owned(), reserve: RefCell::default() };
        disk.fill_reserve();
        disk
    }

    fn fill_reserve(&self) {
        let mut reserve = self.reserve.borrow_mut();
        while reserve.len() < RESERVE {
            let Ok(spare) = fs::File::open("/dev/null") else { return };
            reserve.push(spare);
        }
    }

    /// Calls `open`, and releases reserved descriptors if the process has no others.
    fn with_reserve<T>(&self, open: impl Fn() -> io::Result<T>) -> io::Result<T> {
        for _ in 0..RETRIES_MAX {
            match open() {
                Err(error) if lacks_descriptor(&error) => {
                    if self.reserve.borrow_mut().pop().is_none() {
                        sleep(RETRY_INTERVAL);
                    }
                }
                outcome => {
                    self.fill_reserve();
                    return outcome;
                }
            }
        }
        open()
    }
}

fn lacks_descriptor(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EMFILE | Errno::ENFILE))
}

impl Disk for FileDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let names = self
            .with_reserve(|| fs::read_dir(&self.directory))?
            .map(|entry| entry.map(|entry| entry.file_name().into_string()))
            .collect::<io::Result<Vec<_>>>()?;
        // The log only uses names that are valid UTF-8.
        Ok(names.into_iter().flatten().collect())
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Box<dyn File>> {
        let path = self.directory.join(name);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        let file = self.with_reserve(|| options.open(&path))?;
        if let Err(error) = preallocate(&file, bytes) {
            // A partly allocated file would occupy space on the full disk.
            let _ = fs::remove_file(&path);
            return Err(error);
        }
        Ok(Box::new(OpenFile(Arc::new(file))))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn File>> {
        let path = self.directory.join(name);
        let file = self.with_reserve(|| OpenOptions::new().read(true).write(true).open(&path))?;
        Ok(Box::new(OpenFile(Arc::new(file))))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.directory.join(from), self.directory.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.directory.join(name))
    }

    fn sync_directory(&self) -> LocalBoxFuture<'static, io::Result<()>> {
        let directory = self.with_reserve(|| fs::File::open(&self.directory));
        Box::pin(async move { directory?.sync_all() })
    }
}

/// An open file, shared with the sync in progress.
struct OpenFile(Arc<fs::File>);

impl File for OpenFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync(&self) -> LocalBoxFuture<'static, io::Result<()>> {
        let file = Arc::clone(&self.0);
        Box::pin(async move {
            node_api::metrics::latency::RAFT_SYNCS.observe_closure_duration(|| file.sync_data())
        })
    }
}

/// Allocates the space of a whole file, so that a full disk is detected now and later syncs record
/// no new blocks. The file reads as zeros.
fn preallocate(file: &fs::File, bytes: u64) -> io::Result<()> {
    let length = i64::try_from(bytes).map_err(|_| io::ErrorKind::FileTooLarge)?;
    if length == 0 {
        return Ok(());
    }
    match fallocate(file, FallocateFlags::empty(), 0, length) {
        // Not all file systems support this. The file then only gets its length.
        Err(nix::Error::EOPNOTSUPP) => file.set_len(bytes),
        // On some file systems a signal interrupts the call.
        Err(nix::Error::EINTR) => preallocate(file, bytes),
        outcome => Ok(outcome?),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::BTreeSet,
        os::unix::fs::{MetadataExt, PermissionsExt},
    };

    use futures_util::FutureExt;

    use super::*;

    fn disk() -> (tempfile::TempDir, FileDisk) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let disk = FileDisk::new(folder.path());
        (folder, disk)
    }

    fn now<T>(future: LocalBoxFuture<'static, T>) -> T {
        future.now_or_never().expect("the thread is the log's own: it blocks")
    }

    #[test]
    fn created_file_is_allocated_and_reads_as_zeros() {
        let (folder, disk) = disk();
        let file = disk.create("segment", 1 << 20).expect("created");
        let metadata = fs::metadata(folder.path().join("segment")).expect("there");
        assert_eq!(metadata.len(), 1 << 20);
        assert!(metadata.blocks() * 512 >= 1 << 20, "{} blocks", metadata.blocks());
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
        let mut buffer = [1; 100];
        file.read_at((1 << 20) - 100, &mut buffer).expect("read");
        assert_eq!(buffer, [0; 100]);
    }

    #[test]
    fn written_bytes_are_read_after_reopening() {
        let (_folder, disk) = disk();
        let file = disk.create("segment", 0).expect("created");
        file.write_at(10, b"record").expect("written");
        now(file.sync()).expect("durable");
        now(disk.sync_directory()).expect("durable");
        let file = disk.open("segment").expect("opened");
        assert_eq!(file.len().expect("known"), 16);
        let mut buffer = [0; 6];
        file.read_at(10, &mut buffer).expect("read");
        assert_eq!(&buffer, b"record");
        let error = file.read_at(11, &mut buffer).expect_err("past the end");
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[test]
    fn names_are_listed_renamed_and_removed() {
        let (_folder, disk) = disk();
        for name in ["b", "a"] {
            disk.create(name, 1).expect("created");
        }
        assert_eq!(
            BTreeSet::from_iter(disk.list().expect("listed")),
            ["a", "b"].map(Into::into).into()
        );
        disk.rename("b", "c").expect("renamed");
        disk.remove("a").expect("removed");
        assert_eq!(disk.list().expect("listed"), ["c"]);
        assert_eq!(disk.open("b").err().map(|error| error.kind()), Some(io::ErrorKind::NotFound));
    }

    #[test]
    fn file_that_is_created_again_reads_as_zeros() {
        let (_folder, disk) = disk();
        let file = disk.create("segment", 8).expect("created");
        file.write_at(0, b"old data and more").expect("written");
        let file = disk.create("segment", 8).expect("created again");
        let mut buffer = [1; 8];
        file.read_at(0, &mut buffer).expect("read");
        assert_eq!((buffer, file.len().expect("known")), ([0; 8], 8));
    }

    #[test]
    fn reserve_opens_files_when_the_process_has_no_descriptor() {
        let (_folder, disk) = disk();
        let spare = || disk.reserve.borrow().len();
        assert_eq!(spare(), RESERVE);
        let open = || if spare() < RESERVE - 1 { Ok(()) } else { Err(Errno::EMFILE.into()) };
        disk.with_reserve(open).expect("opened with the second descriptor");
        assert_eq!(spare(), RESERVE, "the reserve is filled again");
        let refused = disk.with_reserve(|| Err::<(), _>(Errno::EACCES.into()));
        assert_eq!(refused.expect_err("told at once").kind(), io::ErrorKind::PermissionDenied);
    }

    #[test]
    fn create_fails_on_a_full_disk() {
        let (_folder, disk) = disk();
        let error = disk.create("segment", 1 << 60).err().expect("no disk is that large");
        let expected = [io::ErrorKind::StorageFull, io::ErrorKind::FileTooLarge];
        assert!(expected.contains(&error.kind()), "{error:?}");
        assert_eq!(disk.list().expect("listed"), [""; 0]);
    }
}
