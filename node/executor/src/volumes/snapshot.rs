//! Carries out the leader's order to store volumes as a snapshot of restic.

use std::{future::pending, path::PathBuf, slice, time::Duration};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use node_restic::{Relay, VanishedFiles};
use protocol::{
    backups::BRIEF_PAUSE_MAX,
    swarm::{
        ArchivePart, LocalVolume, PauseReport, SnapshotOrder, SnapshotReport,
        snapshot_order::Writers as OrderedWriters,
    },
};
use tokio::{select, sync::mpsc};

use super::{
    NodeVolumes, archive,
    carrier::{of_restic, relayed, reporting},
    mirror::{Afterwards, Capture, CaptureError, Obstacle, Progress, Writers},
    staging::on_disk,
    transfer::check_unused,
};

/// What restic reads for an order.
#[derive(Default)]
struct Sources {
    /// For each volume: a folder that is laid out like its archive.
    folders: Vec<SourceFolder>,
    /// They keep their mirrors unchanged.
    captures: Vec<Capture>,
}

struct SourceFolder {
    path: PathBuf,
    /// `None` for a volume that is read in its place, and has not been measured.
    bytes: Option<u64>,
}

impl Sources {
    fn add_capture(&mut self, capture: Capture) {
        for volume in &capture.volumes {
            self.folders
                .push(SourceFolder { path: volume.folder.clone(), bytes: Some(volume.bytes) });
        }
        self.captures.push(capture);
    }

    fn pause(&self) -> Duration {
        self.captures.iter().map(|capture| capture.pause).sum()
    }

    /// All mirrors are on one disk, so any capture can tell.
    async fn await_full_disk(&self) -> StorageError {
        match self.captures.first() {
            Some(capture) => capture.await_full_disk().await,
            None => pending().await,
        }
    }

    fn has_volume_in_place(&self) -> bool {
        self.folders.iter().any(|folder| folder.bytes.is_none())
    }
}

impl NodeVolumes {
    /// Sends a report on the pause, and unless that names an obstacle, stores the snapshot and reports it.
    pub(super) async fn save_snapshot(
        &self,
        order: &SnapshotOrder,
        mut parts: mpsc::Receiver<ArchivePart>,
        output: &TransferOutput,
    ) -> Result<(), StorageError> {
        // A node that cannot run restic pauses nothing.
        let programs = self.restic()?;
        programs.check_restic().await.map_err(of_restic)?;
        let relay = Relay::open(programs, &order.password).map_err(of_restic)?;

        let progress = Progress::default();
        let preparing = Box::pin(self.prepare_sources(order, &progress));
        let sources = match reporting(output, || progress.count(), preparing).await? {
            Ok(sources) => sources,
            Err(CaptureError::Failed(error)) => return Err(error),
            Err(CaptureError::Obstacle(Obstacle { reason, is_passing })) => {
                let report = PauseReport { obstacle: reason, is_passing, ..Default::default() };
                return output.send(TransferResponse::Pause(report)).await;
            }
        };

        let paused_milliseconds = sources.pause().as_millis().try_into().unwrap_or(u64::MAX);
        let report = PauseReport { paused_milliseconds, ..Default::default() };
        output.send(TransferResponse::Pause(report)).await?;

        let mut report = select! {
            report = Box::pin(upload(order, &sources, &relay, &mut parts, output)) => report?,
            error = sources.await_full_disk() => return Err(error),
        };

        // A container outside the cluster may have started meanwhile. The leader needs the ID to delete the snapshot.
        if order.writers() == OrderedWriters::Stopped
            && let Err(StorageError(defect)) = self.check_all_unused(&order.volumes).await
        {
            report.defect = defect;
        }
        output.send(TransferResponse::Snapshot(report)).await
    }

    async fn prepare_sources(
        &self,
        order: &SnapshotOrder,
        progress: &Progress,
    ) -> Result<Sources, CaptureError> {
        let volumes = &order.volumes;
        let longest = Duration::from_millis(order.pause_max_milliseconds);
        let writers = match order.writers() {
            OrderedWriters::Paused => Writers::Paused { longest },
            OrderedWriters::Running => Writers::Running,
            OrderedWriters::Stopped => {
                self.check_all_unused(volumes).await?;
                return self.sources_in_place(volumes, progress).await;
            }
        };

        // At night, the leader would answer a lack of room with a stop for the whole upload.
        let is_nightly = longest > BRIEF_PAUSE_MAX;
        let afterwards = if is_nightly { Afterwards::KeepIfRoom } else { Afterwards::Keep };

        match self.capture(volumes, writers, afterwards, progress).await {
            Ok(capture) => {
                let mut sources = Sources::default();
                sources.add_capture(capture);
                Ok(sources)
            }
            Err(CaptureError::Obstacle(_)) if writers == Writers::Running => {
                self.sources_in_place(volumes, progress).await
            }
            Err(error) => Err(error),
        }
    }

    /// Copies only the single files, which need a folder around them and their journals.
    async fn sources_in_place(
        &self,
        volumes: &[LocalVolume],
        progress: &Progress,
    ) -> Result<Sources, CaptureError> {
        let mut sources = Sources::default();

        for volume in volumes {
            let found = self.find_existing(volume).await?;
            if found.project_path.is_some_and(|path| path.is_file) {
                let file = slice::from_ref(volume);
                let copying = self.capture(file, Writers::Running, Afterwards::Discard, progress);
                sources.add_capture(Box::pin(copying).await?);
            } else {
                sources.folders.push(SourceFolder { path: found.path.into(), bytes: None });
            }
        }
        Ok(sources)
    }

    async fn check_all_unused(&self, volumes: &[LocalVolume]) -> Result<(), StorageError> {
        for volume in volumes {
            check_unused(&self.find_existing(volume).await?)?;
        }
        Ok(())
    }
}

async fn upload(
    order: &SnapshotOrder,
    sources: &Sources,
    relay: &Relay,
    parts: &mut mpsc::Receiver<ArchivePart>,
    output: &TransferOutput,
) -> Result<SnapshotReport, StorageError> {
    // Of a link, restic would save only the link.
    let mut paths = Vec::new();
    for folder in &sources.folders {
        paths.push(on_disk(&folder.path, |path| path.canonicalize()).await?);
    }

    let may_change = order.writers() == OrderedWriters::Running && sources.has_volume_in_place();
    let vanished_files = if may_change { VanishedFiles::Expected } else { VanishedFiles::Defect };
    let parent_id = Some(&*order.parent_id).filter(|id| !id.is_empty());
    let saving = Box::pin(relay.save(&paths, parent_id, vanished_files));
    let snapshot = relayed(relay, parts, output, saving).await?;

    // Measuring is quick now, because restic has just walked the folders.
    let mut bytes = Vec::new();
    for folder in &sources.folders {
        bytes.push(match folder.bytes {
            Some(known) => known,
            None => archive::disk_bytes(&folder.path).await.unwrap_or(snapshot.bytes),
        });
    }

    Ok(SnapshotReport {
        id: snapshot.id,
        paths: paths.iter().map(|path| path.display().to_string()).collect(),
        bytes,
        defect: snapshot.defect.unwrap_or_default(),
    })
}
