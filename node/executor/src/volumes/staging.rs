//! The directory in which an archive is unpacked, and the steps on the disk that put it in place.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::Duration,
};

use actors_agent::agent::traits::StorageError;
use nix::{sys::statvfs::statvfs, unistd::syncfs};
use node_os::blocking::spawn_blocking;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// How long a transfer waits for the previous one to clean up.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before the second attempt to delete a staging directory.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Deletes the staging directory even if its transfer is cancelled.
pub(super) struct StagingGuard {
    pub(super) path: PathBuf,
    /// Keeps the next transfer waiting until the directory is gone. Only `drop` takes it.
    pub(super) turn: Option<OwnedSemaphorePermit>,
}

impl Drop for StagingGuard {
    /// Deletes the staging directory on another thread, and only then lets the next transfer begin.
    fn drop(&mut self) {
        let path = self.path.clone();
        let turn = self.turn.take();

        spawn_blocking(move || {
            // A cancelled transfer kills its tar, which may still create a file and so make the
            // first deletion fail.
            if delete(&path).is_err() {
                thread::sleep(DELETE_RETRY_DELAY);
                delete(&path).ok();
            }
            drop(turn);
        });
    }
}

/// Runs `work` on another thread, so that a slow disk does not delay the agent's heartbeats.
pub(super) async fn on_disk<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, StorageError> {
    let owned_path = path.to_owned();
    let joined = spawn_blocking(move || work(&owned_path)).await;

    let result = joined.unwrap_or_else(|panic| Err(panic.into()));
    result.map_err(|error| failed(path, &error))
}

/// Moves a directory to a path that is free or an empty directory. The rename runs on this thread, because on the
/// blocking pool it could still happen after the transfer has been cancelled.
pub(super) fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    fs::rename(from, to).map_err(|error| failed(to, &error))
}

/// Deletes a directory with its content, if it exists.
pub(super) fn delete(path: &Path) -> io::Result<()> {
    if path.try_exists()? { fs::remove_dir_all(path) } else { Ok(()) }
}

/// Creates a directory, in place of one that a crash has left.
pub(super) fn create_empty(path: &Path) -> io::Result<()> {
    delete(path)?;
    fs::create_dir(path)
}

/// Returns the free space of the file system that has a path, without the reserve of root.
pub(super) fn available_bytes(path: &Path) -> io::Result<u64> {
    let file_system = statvfs(path)?;
    Ok(file_system.blocks_available().saturating_mul(file_system.fragment_size()))
}

/// Writes the whole file system of a path to the disk, which covers all unpacked files in one call.
pub(super) fn sync(path: &Path) -> io::Result<()> {
    Ok(syncfs(File::open(path)?)?)
}

pub(super) fn failed(path: &Path, error: &io::Error) -> StorageError {
    StorageError(format!("cannot use {}: {error}", path.display()))
}

/// Waits until the node receives no other archive.
pub(super) async fn take_turn(
    receiving: &Arc<Semaphore>,
) -> Result<OwnedSemaphorePermit, StorageError> {
    match timeout(TURN_TIMEOUT, receiving.clone().acquire_owned()).await {
        Ok(Ok(turn)) => Ok(turn),
        Ok(Err(_)) | Err(_) => {
            Err(StorageError("it is receiving another volume: try again later".to_owned()))
        }
    }
}
