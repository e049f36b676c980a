//! Copies volumes to the disk of this node while their writers are paused, and sends the copies afterwards.

use std::{
    fs::File,
    io::{self, Seek},
    path::Path,
    time::Duration,
};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use node_containers::{EngineVolumes, pause::PausedWriters};
use node_os::free_space::check_beside_log;
use protocol::{
    local_volume::DOCKER,
    swarm::{LocalVolume, PauseReport},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    NodeVolumes,
    archive::{self, FileChanges},
    staging::{StagingGuard, create_empty, failed, on_disk, take_turn},
};

/// How long a trial copy may take, while the writers still run. It measures this disk with these files, and fills the cache.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// After this time, the writers continue whatever happens.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// What a pause is expected to take beyond twice the time of its trial copy.
const PAUSE_MARGIN: Duration = Duration::from_secs(2);

/// The time for the asynchronous writes that a program has begun before its pause, as with `O_DIRECT`. The program has seen none of
/// them succeed, so the copy may have any of them, as after a power cut.
const SETTLE_DELAY: Duration = Duration::from_millis(100);

/// A volume, and the file without a name that gets its archive.
struct VolumeCopy {
    volume: LocalVolume,
    archive: File,
}

impl VolumeCopy {
    /// Empties the file, and moves to its start.
    fn clear(&self) -> io::Result<()> {
        self.archive.set_len(0)?;
        (&self.archive).rewind()
    }
}

impl NodeVolumes {
    /// Sends a report, and then the archive of each volume. If they cannot be copied in a pause, it only reports why.
    pub(super) async fn send_paused(
        &self,
        volumes: &[LocalVolume],
        output: &TransferOutput,
    ) -> Result<(), StorageError> {
        let (copies, pause) = match self.copy_in_pause(volumes).await {
            Ok(copied) => copied,
            Err(StorageError(obstacle)) => {
                let report = PauseReport { obstacle, ..Default::default() };
                return output.send(TransferResponse::Pause(report)).await;
            }
        };

        let paused_milliseconds = pause.as_millis().try_into().unwrap_or(u64::MAX);
        let report = PauseReport { paused_milliseconds, ..Default::default() };
        output.send(TransferResponse::Pause(report)).await?;

        for VolumeCopy { volume, mut archive } in copies {
            archive.rewind().map_err(|error| failed(volume.path.as_ref(), &error))?;

            let last_part = archive::send_parts(tokio::fs::File::from_std(archive), output).await?;
            output.send(TransferResponse::Archive(last_part)).await?;
        }
        Ok(())
    }

    /// Returns the copies, and for how long their writers were paused.
    async fn copy_in_pause(
        &self,
        volumes: &[LocalVolume],
    ) -> Result<(Vec<VolumeCopy>, Duration), StorageError> {
        let are_of_containers = volumes.iter().all(|volume| volume.executor == DOCKER);
        let Some(containers) = self.containers.as_ref().filter(|_| are_of_containers) else {
            return Err(StorageError("only containers can be paused".to_owned()));
        };

        let turn = take_turn(&self.pausing).await;
        let turn =
            turn.map_err(|_| StorageError("the node is copying for another backup".to_owned()))?;
        let scratch = StagingGuard { path: containers.scratch_folder(), turn: Some(turn) };
        on_disk(&scratch.path, create_empty).await?;

        let copies = self.prepare_copies(volumes, &scratch.path).await?;
        let trial_began = Instant::now();
        timeout(TRIAL_TIMEOUT, make_trial_copies(&copies)).await.map_err(|_| {
            StorageError(format!("a copy of the data takes more than {TRIAL_TIMEOUT:?}"))
        })??;

        let expected_pause = 2 * trial_began.elapsed() + PAUSE_MARGIN;
        let found = Vec::from_iter(copies.iter().map(|copy| copy.volume.clone()));
        containers.await_gap_between_checks(&found, expected_pause).await?;

        let began = Instant::now();
        let copied =
            timeout(PAUSE_MAX, self.pause_and_copy(containers, &copies, &scratch.path)).await;
        copied
            .map_err(|_| StorageError(format!("the copy was unfinished after {PAUSE_MAX:?}")))??;
        Ok((copies, began.elapsed()))
    }

    /// Finds the volumes, and fails unless their copies fit on the disk of `folder`.
    async fn prepare_copies(
        &self,
        volumes: &[LocalVolume],
        folder: &Path,
    ) -> Result<Vec<VolumeCopy>, StorageError> {
        let mut copies = Vec::new();
        let mut bytes = 0_u64;

        for asked in volumes {
            let volume = self.find_existing(asked).await?;
            bytes = bytes.saturating_add(archive::disk_bytes(volume.path.as_ref()).await?);

            let archive = on_disk(folder, |folder| tempfile::tempfile_in(folder)).await?;
            copies.push(VolumeCopy { volume, archive });
        }

        check_beside_log(folder, bytes).map_err(|_| {
            let size = bytes.div_ceil(1 << 20);
            StorageError(format!(
                "a copy of {size} MiB does not fit on the disk of {}",
                folder.display()
            ))
        })?;
        Ok(copies)
    }

    async fn pause_and_copy(
        &self,
        containers: &EngineVolumes,
        copies: &[VolumeCopy],
        scratch: &Path,
    ) -> Result<(), StorageError> {
        let volumes = Vec::from_iter(copies.iter().map(|copy| copy.volume.clone()));
        let writers = containers.pause_writers(&volumes, PAUSE_MAX).await?;
        sleep(SETTLE_DELAY).await;

        let copied = self.make_copies(&writers, copies, scratch).await;
        let thawed = writers.thaw().await;
        copied.and(thawed)
    }

    async fn make_copies(
        &self,
        writers: &PausedWriters,
        copies: &[VolumeCopy],
        scratch: &Path,
    ) -> Result<(), StorageError> {
        for (position, VolumeCopy { volume, archive }) in copies.iter().enumerate() {
            let journal_folder = scratch.join(position.to_string());
            let mut journals = writers.copy_journals(volume, &journal_folder).await?;
            if journals.is_empty() {
                journals = self.saved_journals(volume);
            }

            // People and other programs also write to a project folder, which must not fail the backup.
            let is_of_project = volume.project_path.is_some();
            let changes = if is_of_project { FileChanges::Tolerated } else { FileChanges::Refused };
            archive::pack_into_file(volume.path.as_ref(), &journals, changes, archive).await?;
        }
        Ok(())
    }
}

/// Copies the volumes while they change, and throws the result away.
async fn make_trial_copies(copies: &[VolumeCopy]) -> Result<(), StorageError> {
    for copy in copies {
        let source = Path::new(&copy.volume.path);

        archive::pack_into_file(source, &[], FileChanges::Tolerated, &copy.archive).await?;
        copy.clear().map_err(|error| failed(source, &error))?;
    }
    Ok(())
}
