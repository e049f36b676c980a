//! Captures volumes as they are at one instant, in private mirrors on the disk of this node
//! (`docs/internals/design/local-volumes.md#capture`).
//!
//! A *pass* brings a mirror up to date, and reads only the files that may have changed. Passes while the writers run do most of
//! the work, so that the last one, in their pause, is short.

mod attributes;
mod content;
mod effort;
mod entries;
mod fault;
mod forecast;
mod index;
mod pass;
mod room;
mod set;
mod source;
mod steps;
mod store;
#[cfg(test)]
mod tests;
mod trust;

use std::{path::PathBuf, time::Duration};

use actors_agent::agent::traits::StorageError;
pub use node_containers::pause::Obstacle;

use self::store::Mirror;
pub(super) use self::store::MirrorStore;
pub use self::{effort::Progress, entries::delete};

/// What the writers of the volumes do during a capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// They are paused at the end. A volume that nothing uses needs no pause, and is proven unchanged instead.
    Paused { longest: Duration },
    /// They go on, so each file is as the capture has found it.
    Running,
}

/// What becomes of the mirrors when their [`Capture`] is dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Afterwards {
    /// They stay, so that the next capture copies only what has changed. Without room for that, there is no capture.
    Keep,
    /// They may fill more of the disk during their use, and the next sweep deletes them in that case.
    KeepIfRoom,
    /// Those that this capture has created are deleted. They have no stable paths, and may fill more of the disk.
    Discard,
}

/// The mirrors of some volumes. Nothing changes or deletes them until this is dropped.
#[derive(Debug)]
pub struct Capture {
    /// In the order of the request.
    pub volumes: Vec<CapturedVolume>,
    /// For how long the writers could not run.
    pub pause: Duration,
    mirrors: Vec<Mirror>,
}

impl Capture {
    /// Returns once the disk is nearly full. An upload can take hours, and has to end then, because no sweep deletes its mirrors.
    pub async fn await_full_disk(&self) -> StorageError {
        store::await_full_disk(&self.mirrors).await
    }
}

#[derive(Debug)]
pub struct CapturedVolume {
    /// It is laid out like the archive of the volume, and has the same path in each capture.
    pub folder: PathBuf,
    /// The space that the files take.
    pub bytes: u64,
    /// Whether the folder only stands for a file of a project.
    pub is_single_file: bool,
}

/// Why there is no capture.
#[derive(Debug, PartialEq, Eq)]
pub enum CaptureError {
    /// The data can still be saved in another way, or at another time.
    Obstacle(Obstacle),
    /// The data cannot be read, or does not exist.
    Failed(StorageError),
}

impl From<Obstacle> for CaptureError {
    fn from(obstacle: Obstacle) -> Self {
        Self::Obstacle(obstacle)
    }
}

impl From<StorageError> for CaptureError {
    fn from(error: StorageError) -> Self {
        Self::Failed(error)
    }
}
