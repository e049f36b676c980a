//! The two ways in which the files of a volume reach its staging directory: as an archive, or from a snapshot of restic.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use node_os::free_space::check_beside_log;
use node_restic::{Programs, Relay};
use protocol::swarm::{ArchivePart, SnapshotReport, SnapshotSource};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch},
    time::{Instant, timeout},
};

use super::{
    archive,
    carrier::{ended_call, of_restic, relayed, reporting},
    mirror::MirrorStore,
    staging::{on_disk, sync, take_turn},
};

/// The folder in the staging directory into which restic restores.
const RESTORED: &str = "snapshot";

/// How often the free space is checked while data arrives.
const ROOM_INTERVAL: Duration = Duration::from_millis(100);

/// The restores of snapshots that run, or wait for their turn. Clones share it.
#[derive(Clone, Default)]
pub(super) struct SnapshotRestores(watch::Sender<()>);

/// Counts as one of the [`SnapshotRestores`] until it is dropped.
pub(super) struct CountedRestore {
    _receiver: watch::Receiver<()>,
}

impl SnapshotRestores {
    pub(super) fn add(&self) -> CountedRestore {
        CountedRestore { _receiver: self.0.subscribe() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.receiver_count() == 0
    }
}

/// What the leader sends for a volume.
pub(super) struct Delivery<'d> {
    /// An archive, or the responses of the repository.
    pub(super) parts: mpsc::Receiver<ArchivePart>,
    /// `None` for an archive.
    pub(super) snapshot: Option<SnapshotDelivery<'d>>,
}

pub(super) struct SnapshotDelivery<'d> {
    pub(super) source: &'d SnapshotSource,
    pub(super) programs: &'d Programs,
    pub(super) output: &'d TransferOutput,
}

impl Delivery<'_> {
    /// Waits until the node receives nothing else. A snapshot waits for as long as that takes, because no client could try
    /// again, and because the other transfer ends if it makes no progress.
    pub(super) async fn take_turn(
        &self,
        receiving: &Arc<Semaphore>,
    ) -> Result<OwnedSemaphorePermit, StorageError> {
        let Some(snapshot) = &self.snapshot else { return take_turn(receiving).await };

        let began = Instant::now();
        let waiting = receiving.clone().acquire_owned();
        let turn = reporting(snapshot.output, || began.elapsed().as_secs(), waiting).await?;
        Ok(turn.expect("the semaphore is never closed"))
    }

    /// Writes all files to the disk, in or below an empty directory. Returns the folder that has them, once the leader has
    /// agreed that it may replace the volume.
    pub(super) async fn fill(
        self,
        staging: &Path,
        mirrors: &MirrorStore,
    ) -> Result<PathBuf, StorageError> {
        let size = if self.snapshot.is_some() { Size::Unknown } else { Size::Measured };
        watching_room(staging, mirrors, size, self.write_files(staging)).await
    }

    async fn write_files(self, staging: &Path) -> Result<PathBuf, StorageError> {
        match self.snapshot {
            Some(snapshot) => Box::pin(snapshot.restore(self.parts, staging)).await,
            None => {
                archive::unpack(staging, self.parts).await?;
                on_disk(staging, sync).await?;
                Ok(staging.to_owned())
            }
        }
    }
}

/// What is known about the space that arriving data will take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Size {
    Measured,
    /// restic 0.14 fills the holes of files, and a restore that has waited for its turn has less room than was measured.
    Unknown,
}

/// Runs `writing`, and holds it up while idle mirrors make room for it. Data of an unknown size must leave the reserve for the log.
pub(super) async fn watching_room<T>(
    staging: &Path,
    mirrors: &MirrorStore,
    size: Size,
    writing: impl Future<Output = Result<T, StorageError>>,
) -> Result<T, StorageError> {
    let mut writing = Box::pin(writing);

    loop {
        let has_made_room = mirrors.give_way().await;
        if size == Size::Unknown && !has_made_room {
            check_reserve(staging).await?;
        }

        if let Ok(written) = timeout(ROOM_INTERVAL, &mut writing).await {
            return written;
        }
    }
}

async fn check_reserve(staging: &Path) -> Result<(), StorageError> {
    let checked = on_disk(staging, |staging| Ok(check_beside_log(staging, 0))).await?;

    checked.map_err(|reserve| {
        StorageError(format!(
            "the restore would leave less than {} MiB free on the disk of {}: free some space there",
            reserve >> 20,
            staging.parent().unwrap_or(staging).display()
        ))
    })
}

impl SnapshotDelivery<'_> {
    async fn restore(
        self,
        mut parts: mpsc::Receiver<ArchivePart>,
        staging: &Path,
    ) -> Result<PathBuf, StorageError> {
        let SnapshotSource { password, snapshot_id, path } = self.source;
        let relay = Relay::open(self.programs, password).map_err(of_restic)?;

        let target = staging.join(RESTORED);
        let restoring = Box::pin(relay.restore(snapshot_id, path, &target));
        let content = relayed(&relay, &mut parts, self.output, restoring).await?;
        on_disk(staging, sync).await?;

        self.output.send(TransferResponse::Snapshot(SnapshotReport::default())).await?;
        while parts.recv().await.ok_or_else(ended_call)?.checksum.is_none() {}
        Ok(content)
    }
}
