//! Captures volumes in a pause of their writers for a backup by hand or an export, and then sends their archives.

use std::{fs, path::PathBuf, time::Duration};

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use protocol::{
    project_path::FILE_NAME,
    swarm::{LocalVolume, PauseReport},
};
use tokio::time::timeout;

use super::{
    NodeVolumes,
    archive::{self, FileChanges},
    mirror::{Afterwards, Capture, CaptureError, CapturedVolume, Obstacle, Progress, Writers},
    staging::failed,
};

/// After this time, the writers continue whatever happens.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The leader hears nothing during the capture, and gives up on a backup after five minutes of that.
const CAPTURE_TIMEOUT: Duration = Duration::from_secs(180);

impl NodeVolumes {
    /// Sends a report, and then the archive of each volume. If they cannot be copied in a pause, it only reports why.
    pub(super) async fn send_paused(
        &self,
        volumes: &[LocalVolume],
        output: &TransferOutput,
    ) -> Result<(), StorageError> {
        let capture = match Box::pin(self.capture_once(volumes)).await {
            Ok(capture) => capture,
            Err(Obstacle { reason, is_passing }) => {
                let report = PauseReport { obstacle: reason, is_passing, ..Default::default() };
                return output.send(TransferResponse::Pause(report)).await;
            }
        };

        let paused_milliseconds = capture.pause.as_millis().try_into().unwrap_or(u64::MAX);
        let report = PauseReport { paused_milliseconds, ..Default::default() };
        output.send(TransferResponse::Pause(report)).await?;

        for captured in &capture.volumes {
            let (source, journals) = parts_of_archive(captured)?;

            let last_part = archive::pack(&source, &journals, FileChanges::Refused, output).await?;
            output.send(TransferResponse::Archive(last_part)).await?;
        }
        Ok(())
    }

    /// Any failure counts as an obstacle, because the leader then tries a stop.
    async fn capture_once(&self, volumes: &[LocalVolume]) -> Result<Capture, Obstacle> {
        let writers = Writers::Paused { longest: PAUSE_MAX };
        let progress = Progress::default();
        let capture = self.capture(volumes, writers, Afterwards::Discard, &progress);

        match timeout(CAPTURE_TIMEOUT, capture).await {
            Ok(Ok(capture)) => Ok(capture),
            Ok(Err(CaptureError::Obstacle(obstacle))) => Err(obstacle),
            Ok(Err(CaptureError::Failed(StorageError(reason)))) => Err(Obstacle::lasting(reason)),
            Err(_) => Err(Obstacle::lasting(format!(
                "a copy of the data takes more than {CAPTURE_TIMEOUT:?}"
            ))),
        }
    }
}

/// Returns what is packed, and its journals. The archive of a single file has no entry for a folder.
fn parts_of_archive(captured: &CapturedVolume) -> Result<(PathBuf, Vec<PathBuf>), StorageError> {
    let folder = &captured.folder;
    if !captured.is_single_file {
        return Ok((folder.clone(), Vec::new()));
    }

    let mut journals = Vec::new();
    for entry in fs::read_dir(folder).map_err(|error| failed(folder, &error))? {
        journals.push(entry.map_err(|error| failed(folder, &error))?.path());
    }

    let file = folder.join(FILE_NAME);
    journals.retain(|path| *path != file);
    journals.sort();
    Ok((file, journals))
}
