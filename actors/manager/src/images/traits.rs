//! What image replication needs from outside: the blobs of this manager, and calls to the other managers.

use std::time::SystemTime;

use futures_util::future::BoxFuture;
use protocol::swarm::{Blob, HoldBlobsRequest};

use super::{logic::sweep::Sweep, retention::ImageChange};

/// Why a manager cannot look up or store a blob.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct BlobError {
    /// The gRPC code that the adapter has chosen. No decision reads it; it is passed on to the caller.
    pub code: i32,
    pub message: String,
}

/// An operation on blobs.
pub type BlobFuture<'a, T> = BoxFuture<'a, Result<T, BlobError>>;

/// The blobs on the disk of this manager. A blob is present only when it is verified and synced.
pub trait LocalBlobs: Send + Sync {
    /// Whether the disk has no blob, and no part of one.
    fn is_empty(&self) -> bool;

    /// Returns those of the blobs that are not present.
    fn missing(&self, blobs: Vec<Blob>) -> BlobFuture<'_, Vec<Blob>>;

    /// Records `now` as the last use of the blobs that are present, and returns the others.
    fn lease(&self, blobs: Vec<Blob>, now: SystemTime) -> BlobFuture<'_, Vec<Blob>>;

    /// Copies a blob to this disk from any manager that has it.
    fn fetch(&self, blob: Blob) -> BlobFuture<'_, ()>;

    /// Deletes the blobs that the sweep does not keep.
    fn sweep(&self, sweep: Sweep) -> BoxFuture<'_, ()>;
}

/// The other managers.
pub trait ImagePeers: Send + Sync {
    /// Asks another member which of the blobs it lacks, after fetching them if the request says so. The leader
    /// counts and creates copies in this way. Fails if no answer arrives in time.
    fn hold(&self, raft_id: u64, request: HoldBlobsRequest) -> BlobFuture<'_, Vec<Blob>>;
}

/// The search for unused images. It reads all tasks, which takes too long for the thread of an actor.
pub type UnusedImageSearch = Box<dyn FnOnce() -> Vec<ImageChange> + Send>;

/// Runs the search for unused images on a thread that may block.
pub type SearchRunner = fn(UnusedImageSearch) -> BoxFuture<'static, Vec<ImageChange>>;
