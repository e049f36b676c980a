//! Carries out the leader's order to store volumes as a snapshot of restic.

use std::{
    future::pending,
    io,
    path::{Path, PathBuf},
    slice,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use node_restic::Relay;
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
    unchanged::{ChangeTime, TopFolder, find_change},
    usage::is_plain,
};

/// What restic reads for an order.
#[derive(Default)]
struct Sources {
    /// For each volume: a folder that is laid out like its archive.
    folders: Vec<SourceFolder>,
    /// They keep their mirrors unchanged.
    captures: Vec<Capture>,
    /// Those of the volumes that are read in their place.
    tops: Vec<TopFolder>,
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

        let start = ChangeTime::now();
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
            biased;
            report = Box::pin(upload(order, &sources, &relay, &mut parts, output)) => report?,
            error = sources.await_full_disk() => return Err(error),
        };

        // The leader needs the ID to delete the snapshot.
        if order.writers() == OrderedWriters::Stopped
            && let Err(StorageError(defect)) =
                Box::pin(self.check_undisturbed(&order.volumes, &sources, start, output)).await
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

        // At night, the leader would answer a lack of room with a stop for the whole upload. Running writers leave no other way
        // at all: restic opens files by their full paths, which a task could lead out of its volume with a link.
        let borrows_room = longest > BRIEF_PAUSE_MAX || writers == Writers::Running;
        let afterwards = if borrows_room { Afterwards::KeepIfRoom } else { Afterwards::Keep };

        let mut sources = Sources::default();
        sources.add_capture(self.capture(volumes, writers, afterwards, progress).await?);
        Ok(sources)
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
            if found.project_path.as_ref().is_some_and(|path| path.is_file) {
                let file = slice::from_ref(volume);
                let copying = self.capture(file, Writers::Running, Afterwards::Discard, progress);
                sources.add_capture(Box::pin(copying).await?);
            } else {
                sources.tops.extend(TopFolder::of(volume, &found).await?);
                sources.folders.push(SourceFolder { path: found.path.into(), bytes: None });
            }
        }
        Ok(sources)
    }

    /// Fails if the volumes of a stop have not been at rest since `start`. Other programs than its tasks may write to the folder
    /// of a project, and a file server has a clock of its own, so the times in those two are not compared.
    async fn check_undisturbed(
        &self,
        volumes: &[LocalVolume],
        sources: &Sources,
        start: ChangeTime,
        output: &TransferOutput,
    ) -> Result<(), StorageError> {
        // A container outside the cluster may have started meanwhile.
        self.check_all_unused(volumes).await?;
        for top in &sources.tops {
            top.check().await?;
        }

        let visited = Arc::new(AtomicU64::new(0));
        for volume in volumes.iter().filter(|volume| volume.project_path.is_none()) {
            let found = self.find_existing(volume).await?;
            if !is_plain(&found) {
                continue;
            }

            let counter = visited.clone();
            let search =
                move |folder: &Path| find_change(folder, start, &counter).map_err(io::Error::from);
            let searching = on_disk(Path::new(&found.path), search);
            let count = || visited.load(Ordering::Relaxed);

            if let Some(changed) = reporting(output, count, searching).await?? {
                return Err(StorageError(format!(
                    "another program has changed {changed:?} during the upload: stop that program"
                )));
            }
        }
        Ok(())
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

    let parent_id = Some(&*order.parent_id).filter(|id| !id.is_empty());
    let saving = Box::pin(relay.save(&paths, parent_id));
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
