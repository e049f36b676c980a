//! Tells whether a program works or hangs, from what the kernel counts. restic 0.14 reports no progress for most commands.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use procfs::process::Process;

/// Less traffic than this can come from the renewal of a lock, or from repeated requests.
const BYTES_MIN: u64 = 64 << 10;

/// A count that grows only while a call works: about the bytes that it has read and written. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Progress(Arc<AtomicU64>);

impl Progress {
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn add(&self, bytes: u64) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Usage {
    /// Through pipes and from files.
    bytes: u64,
    /// From the disk, which includes the reading of folders.
    disk_bytes: u64,
    processor_ticks: u64,
}

/// Follows one process.
#[derive(Debug)]
pub(crate) struct ActivityMeter {
    process_id: i32,
    at_last_progress: Usage,
}

impl ActivityMeter {
    pub(crate) fn new(process_id: i32) -> Self {
        Self { process_id, at_last_progress: Usage::default() }
    }

    /// Adds the work since the last progress, if that is more than a waiting process does.
    pub(crate) fn measure(&mut self, progress: &Progress) {
        let Some(now) = self.usage() else { return };
        let before = self.at_last_progress;

        let bytes = now.bytes.saturating_sub(before.bytes);
        let disk_bytes = now.disk_bytes.saturating_sub(before.disk_bytes);
        let ticks = now.processor_ticks.saturating_sub(before.processor_ticks);

        if bytes.max(disk_bytes) >= BYTES_MIN || ticks >= procfs::ticks_per_second() {
            progress.add(bytes.max(1));
            self.at_last_progress = now;
        }
    }

    fn usage(&self) -> Option<Usage> {
        let process = Process::new(self.process_id).ok()?;
        let times = process.stat().ok()?;
        let traffic = process.io().ok();

        Some(Usage {
            bytes: traffic.map_or(0, |traffic| traffic.rchar.max(traffic.wchar)),
            disk_bytes: traffic.map_or(0, |traffic| traffic.read_bytes),
            processor_ticks: times.utime + times.stime,
        })
    }
}
