//! Captures volumes as they are at one instant, in private mirrors on the disk of this node.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use actors_agent::agent::traits::StorageError;
use protocol::swarm::LocalVolume;

use super::NodeVolumes;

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
    /// They stay, so that the next capture copies only what has changed.
    Keep,
    /// Those that this capture has created are deleted.
    Discard,
}

/// A count that grows while a capture works, or waits for its turn. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicU64>);

impl Progress {
    /// Returns about the number of bytes that were read so far.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The mirrors of some volumes. Nothing changes or deletes them until this is dropped.
#[derive(Debug)]
pub struct Capture {
    /// In the order of the request.
    pub volumes: Vec<CapturedVolume>,
    /// For how long the writers could not run.
    pub pause: Duration,
}

#[derive(Debug)]
pub struct CapturedVolume {
    /// It is laid out like the archive of the volume, and has the same path in each capture.
    pub folder: PathBuf,
    /// The space that the files take.
    pub bytes: u64,
}

/// Why there is no capture.
#[derive(Debug, PartialEq, Eq)]
pub enum CaptureError {
    /// The data can still be saved in another way, or at another time.
    Obstacle(Obstacle),
    /// The data cannot be read, or does not exist.
    Failed(StorageError),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// For people.
    pub reason: String,
    /// Whether it will probably be gone in a minute.
    pub is_passing: bool,
}

impl NodeVolumes {
    /// Brings the mirrors of some volumes up to date. Dropping the future ends the pause, and soon all work.
    pub async fn capture(
        &self,
        volumes: &[LocalVolume],
        _writers: Writers,
        _afterwards: Afterwards,
        _progress: &Progress,
    ) -> Result<Capture, CaptureError> {
        for volume in volumes {
            self.find_existing(volume).await.map_err(CaptureError::Failed)?;
        }

        let reason = "the node keeps no mirrors".to_owned();
        Err(CaptureError::Obstacle(Obstacle { reason, is_passing: false }))
    }
}
