//! The metrics of the state directory.

use std::path::PathBuf;

use node_os::{audit::AuditLog, free_space};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

use super::{
    RESPONSE_TIMEOUT,
    families::{MetricFamilies, counter},
};

/// A file system that hangs must not block another thread with each request.
static DISK_READS: Semaphore = Semaphore::const_new(1);

/// Returns the part of the page about the disk of `state` and the audit log.
pub async fn storage_page(state: PathBuf, audit: &AuditLog) -> String {
    let read = async {
        let turn = DISK_READS.acquire().await;
        spawn_blocking(move || {
            let _turn = turn;
            (free_space::available_and_size(&state), free_space::check(&state).is_err())
        })
        .await
    };
    let mut page = MetricFamilies::default();
    if let Ok(Ok((Some([available, size]), is_full))) = timeout(RESPONSE_TIMEOUT, read).await {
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
