//! The folder of blobs and its quota. A file is named after its digest once it is verified and synced. Blobs must
//! also leave part of the disk free for the raft log.
//!
//! A push leases a blob by renewing the modification time of its file. That protects the blob from a sweep, which
//! deletes the blobs that no image needs.

use std::{
    fs::{self, DirBuilder, DirEntry, File},
    io::{self, Read},
    os::unix::fs::DirBuilderExt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::SystemTime,
};

use node_os::{atomic_file::sync_folder, blocking::spawn_blocking, free_space::check_beside_log};
use protocol::cluster_image::{self, PART_BYTES_MAX};
use ring::digest::SHA256;
use tonic::Status;

const MIB: u64 = 1 << 20;

/// What each file counts beside its content, so that the quota limits their number.
pub(crate) const FILE_BYTES: u64 = 64 << 10;

/// A folder of blobs. Methods that are not `async` block.
#[derive(Clone, Debug)]
pub struct BlobStore {
    pub(crate) folder: PathBuf,
    pub quota_bytes: u64,
    used_bytes: Arc<AtomicU64>,
}

/// The two names that the file of a blob can have.
pub(crate) struct BlobPaths {
    pub(crate) complete: PathBuf,
    /// The name while the blob is being received.
    pub(crate) partial: PathBuf,
}

/// A complete or partial blob that was found in the folder.
struct BlobFile {
    path: PathBuf,
    digest: String,
    bytes: u64,
    last_used: SystemTime,
}

impl BlobFile {
    /// Describes a file named `HEX` or `HEX.part`. Returns `None` for a name that is no digest, or a file that has just
    /// been deleted.
    fn of(entry: &DirEntry) -> Option<Self> {
        let path = entry.path();
        let digest = format!("sha256:{}", path.file_stem()?.to_str()?);
        cluster_image::hex(&digest)?;

        let metadata = entry.metadata().ok()?;
        Some(Self { path, digest, bytes: metadata.len(), last_used: metadata.modified().ok()? })
    }

    /// Deletes the file, unless a push has written or leased it since it was listed. Returns whether it is deleted.
    fn delete_if_untouched(&self) -> io::Result<bool> {
        // Writers and leases take the same lock, so none comes between the check and the deletion.
        let file = File::open(&self.path)?;
        if file.try_lock().is_err() || file.metadata()?.modified()? != self.last_used {
            return Ok(false);
        }

        fs::remove_file(&self.path)?;
        Ok(true)
    }
}

/// Runs work on files away from the threads that answer calls.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    spawn_blocking(work).await.map_err(|error| Status::internal(error.to_string()))?
}

/// Returns the digest that names this data, as `sha256:HEX`.
pub fn digest_of(data: &[u8]) -> String {
    cluster_image::digest(ring::digest::digest(&SHA256, data).as_ref())
}

pub(crate) fn disk_error(error: io::Error) -> Status {
    Status::failed_precondition(format!("a manager cannot use its folder of images: {error}"))
}

/// Reads as much as one message can carry. At the end of the file, the result is empty.
pub(crate) fn read_part(file: &File) -> Result<Vec<u8>, Status> {
    let mut data = Vec::with_capacity(PART_BYTES_MAX);
    file.take(PART_BYTES_MAX as u64).read_to_end(&mut data).map_err(disk_error)?;
    Ok(data)
}

impl BlobStore {
    /// Opens the store, and counts the space that it uses. The folder need not exist: the first blob creates it.
    pub fn open(folder: PathBuf, quota_bytes: u64) -> Self {
        let store = Self { folder, quota_bytes, used_bytes: Arc::default() };
        // This deletes nothing, and counts the used space.
        store.retain(|_, _| true);
        store
    }

    /// Creates the folder if it is absent, and syncs the parent folder so that the new folder survives a power cut.
    pub(crate) fn create_folder(&self) -> io::Result<()> {
        if self.folder.exists() {
            return Ok(());
        }

        DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
        sync_folder(&self.folder.join(".."))
    }

    /// Returns the paths of the blob `sha256:HEX` in the folder: `HEX` and `HEX.part`. Fails for an invalid digest, so
    /// that a client cannot name a file outside the folder.
    pub(crate) fn paths(&self, digest: &str) -> Result<BlobPaths, Status> {
        let Some(hex) = cluster_image::hex(digest) else {
            return Err(Status::invalid_argument("invalid digest"));
        };

        Ok(BlobPaths {
            complete: self.folder.join(hex),
            partial: self.folder.join(format!("{hex}.part")),
        })
    }

    /// How much of the quota is used.
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Relaxed)
    }

    /// The size of a blob, if it is complete.
    pub fn size(&self, digest: &str) -> Option<u64> {
        let path = self.paths(digest).ok()?.complete;
        Some(path.metadata().ok()?.len())
    }

    /// Sets the modification time of a blob to `now`, so that a blob which a push needs is not deleted as abandoned.
    /// Returns the size of the blob, or `None` if it is missing or incomplete.
    pub fn lease(&self, digest: &str, now: SystemTime) -> Option<u64> {
        let path = self.paths(digest).ok()?.complete;
        let file = File::open(path).ok()?;

        // If a sweep is deleting the file, this waits for it, and the blob then has no size.
        file.lock().ok()?;
        file.set_modified(now).ok()?;

        self.size(digest)
    }

    /// The bytes that an interrupted transfer has left.
    pub fn received_bytes(&self, digest: &str) -> u64 {
        let Ok(paths) = self.paths(digest) else { return 0 };
        paths.partial.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Deletes the files that `is_kept` rejects, and counts the used space again. `is_kept` gets the digest and the
    /// time of the last write or lease.
    pub fn retain(&self, mut is_kept: impl FnMut(&str, SystemTime) -> bool) {
        let readable_entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();

        let mut used_bytes = 0;
        for file in readable_entries.filter_map(|entry| BlobFile::of(&entry)) {
            let is_unwanted = !is_kept(&file.digest, file.last_used);
            if is_unwanted && file.delete_if_untouched().unwrap_or(false) {
                continue;
            }
            used_bytes += file.bytes + FILE_BYTES;
        }

        self.used_bytes.store(used_bytes, Relaxed);
    }

    /// Fails unless this many more bytes fit into the quota and on the disk.
    pub fn check_room(&self, bytes: u64) -> Result<(), Status> {
        self.check_quota(bytes)?;
        self.check_disk(bytes)
    }

    fn check_quota(&self, bytes: u64) -> Result<(), Status> {
        let used_bytes = self.used_bytes();
        if used_bytes.saturating_add(bytes) <= self.quota_bytes {
            return Ok(());
        }

        Err(Status::resource_exhausted(format!(
            "the image does not fit into the quota of {} MiB, of which {} MiB are used: \
             remove images with `swarmctl image rm`, or raise --image-quota on every manager. \
             Failed pushes count for an hour",
            self.quota_bytes / MIB,
            used_bytes / MIB
        )))
    }

    /// Fails if writing `bytes` would cut into the space that is reserved for the raft log.
    fn check_disk(&self, bytes: u64) -> Result<(), Status> {
        let Err(reserve) = check_beside_log(&self.folder, bytes) else { return Ok(()) };

        Err(Status::resource_exhausted(format!(
            "the image does not fit on the disk of a manager, which keeps {} MiB free for its log: \
             remove images with `swarmctl image rm`, or free other space",
            reserve / MIB
        )))
    }

    /// Counts bytes that are about to be written, if they fit.
    pub(crate) fn reserve(&self, bytes: u64) -> Result<(), Status> {
        self.check_room(bytes)?;
        self.used_bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }

    /// Subtracts deleted bytes from the used space. The count stops at zero, because a recount by `retain` may have
    /// left out these bytes already.
    pub(crate) fn release(&self, bytes: u64) {
        self.used_bytes.update(Relaxed, Relaxed, |used| used.saturating_sub(bytes));
    }
}
