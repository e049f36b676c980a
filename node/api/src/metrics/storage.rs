//! The metrics of the state directory: the space on its disk, and the lines that the audit log has lost.

use std::path::PathBuf;

use node_os::{audit::AuditLog, blocking::spawn_blocking, free_space};
use tokio::{sync::Semaphore, time::timeout};

use super::{
    RESPONSE_TIMEOUT,
    families::{MetricFamilies, counter},
};

/// Allows one read at a time, so that a file system that hangs does not block another thread with
/// each request.
static DISK_READS: Semaphore = Semaphore::const_new(1);

/// The space on the file system of the state directory.
pub(super) struct DiskSpace {
    pub(super) available: u64,
    pub(super) size: u64,
    is_full: bool,
}

/// Reads the space on the disk of `state` on a blocking thread. The thread keeps the only permit
/// even if the caller gives up, so a disk that hangs blocks no further threads.
pub(super) async fn read_disk_space(state: PathBuf) -> Option<DiskSpace> {
    let turn = DISK_READS.acquire().await;
    let read = spawn_blocking(move || {
        let _turn = turn;
        let [available, size] = free_space::available_and_size(&state)?;
        Some(DiskSpace { available, size, is_full: free_space::check(&state).is_err() })
    });
    read.await.ok().flatten()
}

/// Returns the part of the page about the disk of `state` and the audit log. The disk is left out
/// if it does not answer in time.
pub async fn storage_page(state: PathBuf, audit: &AuditLog) -> String {
    let space = timeout(RESPONSE_TIMEOUT, read_disk_space(state)).await;

    let mut page = MetricFamilies::default();
    if let Ok(Some(DiskSpace { available, size, is_full })) = space {
        page.number(
            "swarm_disk_available_bytes",
            "Free space for the state directory",
            Some(available),
        );
        page.number(
            "swarm_disk_size_bytes",
            "Size of the file system of the state directory",
            Some(size),
        );
        page.number(
            "swarm_disk_full",
            "Whether the state directory is full or read-only",
            Some(is_full.into()),
        );
    }

    let lost = [counter(&[], audit.lost_lines() as f64)];
    page.counters("swarm_audit_lost_lines_total", "Lines that the audit log lacks", lost);
    page.text()
}
