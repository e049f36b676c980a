//! What backups need from outside: the repositories of restic at the destination.

use std::sync::Arc;

use actors_state::store::View;
use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use protocol::swarm::{BackupKeys, BackupMarker, OldSnapshot};

pub type SharedBackupStorage = Arc<dyn BackupStorage>;
pub type StorageFuture<T> = BoxFuture<'static, Result<T, BackupError>>;

/// Bytes that are complete only if they end without an error.
pub type ByteStream = BoxStream<'static, Result<Bytes, BackupError>>;

/// Why a step has failed, and what to do, for admins. It contains no credentials.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct BackupError(pub String);

/// A repository at a destination.
#[derive(Clone, Debug)]
pub struct Repository {
    pub keys: BackupKeys,
    /// Its folder. `None` for the repository of release 0.6, which is the destination itself, and whose password is the
    /// passphrase.
    pub name: Option<String>,
}

/// A complete snapshot with one file.
#[derive(Clone, Debug, PartialEq)]
pub struct SavedFile {
    /// The full ID in restic.
    pub snapshot_id: String,
    /// Where the file is in the snapshot.
    pub path: String,
    pub bytes: u64,
}

/// The leader's way to a destination. Nothing happens until a result is polled, and dropping it ends the programs that work
/// for it. A call fails if the destination does not answer, so the callers need no time limits.
pub trait BackupStorage: Send + Sync {
    /// Returns `None` if the destination answers and has no marker. A wrong destination or key fails within 20 seconds.
    fn read_marker(&self, keys: &BackupKeys) -> StorageFuture<Option<BackupMarker>>;

    /// Creates the folder or the bucket if necessary. It fails as quickly as [`Self::read_marker`].
    fn write_marker(&self, keys: &BackupKeys, marker: &BackupMarker) -> StorageFuture<()>;

    /// Creates a repository unless it exists, and removes its stale locks.
    fn open(&self, repository: &Repository) -> StorageFuture<()>;

    /// Serves a repository to restic on a node, which can read and add, but not delete. Returns the responses.
    fn serve(&self, repository: &Repository, requests: BoxStream<'static, Bytes>) -> ByteStream;

    /// Stores no snapshot if `content` ends with an error, and returns that error.
    fn save_file(
        &self,
        repository: &Repository,
        name: &str,
        content: ByteStream,
    ) -> StorageFuture<SavedFile>;

    /// Saves the objects of a view, with the identity and the images of this manager.
    fn save_state(&self, repository: &Repository, view: View) -> StorageFuture<SavedFile>;

    /// Fails unless the repository has each of these snapshots. It takes no lock.
    fn check_snapshots(&self, repository: &Repository, ids: &[String]) -> StorageFuture<()>;

    /// Reads one file of a snapshot, and fails for a folder. It takes no lock.
    fn read_file(&self, repository: &Repository, snapshot_id: &str, path: &str) -> ByteStream;

    /// Deletes these snapshots if they still exist, frees their space, and checks the repository with a part of its data.
    fn clean_up(&self, repository: &Repository, expired_ids: &[String]) -> StorageFuture<()>;

    /// Lists the complete snapshots of release 0.6, the newest first. There are none if the destination has no such
    /// repository.
    fn list_old_snapshots(&self, keys: &BackupKeys) -> StorageFuture<Vec<OldSnapshot>>;
}
