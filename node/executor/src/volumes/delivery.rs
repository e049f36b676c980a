//! The two ways in which the files of a volume reach its staging directory: as an archive, or from a snapshot of restic.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use node_restic::{Programs, Relay};
use protocol::swarm::{ArchivePart, SnapshotReport, SnapshotSource};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

use super::{
    archive,
    carrier::{ended_call, of_restic, relayed, reporting},
    staging::{on_disk, sync, take_turn},
};

/// The folder in the staging directory into which restic restores.
const RESTORED: &str = "snapshot";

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
    pub(super) async fn fill(self, staging: &Path) -> Result<PathBuf, StorageError> {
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
