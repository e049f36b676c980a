//! What all threads of a capture share: its progress, its end, and the room that it may take.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use super::{fault::Fault, room::Reserve};

/// A count that grows while a capture works, or waits for its turn. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicU64>);

impl Progress {
    /// Returns about the number of bytes that were read so far.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

#[derive(Debug)]
pub(super) struct Effort {
    /// The folder with all mirrors.
    pub(super) store: PathBuf,
    pub(super) reserve: Reserve,
    pub(super) progress: Progress,
    is_cancelled: AtomicBool,
}

impl Effort {
    pub(super) fn new(store: PathBuf, reserve: Reserve, progress: Progress) -> Self {
        Self { store, reserve, progress, is_cancelled: AtomicBool::new(false) }
    }

    pub(super) fn cancel(&self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }

    /// Counts a step. Fails if the caller no longer waits for the result.
    pub(super) fn advance(&self, bytes: u64) -> Result<(), Fault> {
        self.progress.add(bytes);
        if self.is_cancelled.load(Ordering::Relaxed) { Err(Fault::Cancelled) } else { Ok(()) }
    }

    /// Comes before each write, because others fill the disk too.
    pub(super) fn check_room(&self, bytes: u64) -> Result<(), Fault> {
        if self.reserve.allows(&self.store, bytes) { Ok(()) } else { Err(Fault::NoRoom) }
    }
}
