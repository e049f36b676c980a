//! Answers the leader's requests to measure, send, save and receive a local volume.

use std::collections::BTreeSet;

use actors_agent::agent::traits::{StorageError, TransferOutput, TransferResponse};
use protocol::{
    local_volume::{DOCKER, PROCESS, is_name},
    swarm::{ArchivePart, LocalVolume, VolumeTransfer, volume_transfer::Action},
};
use tokio::sync::mpsc;

use super::{
    ANY_EXECUTOR, NodeVolumes,
    archive::{self, FileChanges},
    delivery::{Delivery, SnapshotDelivery},
    receive::INCOMING,
};

impl NodeVolumes {
    /// Carries out one request, and sends its answer as the last message on `output`. An archive arrives in
    /// `parts`, or leaves on `output` before the answer.
    pub(super) async fn run_transfer(
        &self,
        request: VolumeTransfer,
        parts: mpsc::Receiver<ArchivePart>,
        output: TransferOutput,
    ) -> Result<(), StorageError> {
        if let Some(original) = &request.original {
            let Some(outcome) = Box::pin(self.engine()?.settle_original(original)).await? else {
                return Ok(());
            };
            return output.send(TransferResponse::Original(outcome.into())).await;
        }

        if let Some(order) = &request.snapshot {
            return Box::pin(self.save_snapshot(order, parts, &output)).await;
        }

        let action = request.action();
        if action == Action::SendPaused {
            archive::check_program().await?;
            return self.send_paused(&request.paused_volumes, &output).await;
        }

        let aside_name = (!request.aside_name.is_empty()).then_some(&*request.aside_name);
        let mut volume = request.volume.unwrap_or_default();
        volume.executor = self.select_executor(&volume.executor).await?.to_owned();

        check_names(&volume.name, aside_name)?;
        archive::check_program().await?;

        let answer = match action {
            Action::Measure => TransferResponse::ByteCount(self.used_bytes(&volume).await?),
            Action::MeasureSpace => TransferResponse::ByteCount(self.free_bytes(&volume).await?),
            Action::SendLive => TransferResponse::Archive(self.send_live(&volume, &output).await?),
            Action::Send => TransferResponse::Archive(self.send_unused(&volume, &output).await?),
            Action::SendPaused => {
                unreachable!("it concerns several volumes, and has returned above")
            }
            // There is an answer only if the volume had files, which have moved to the new volume
            // `aside_name`.
            Action::Receive => {
                let snapshot = match &request.source {
                    Some(source) => {
                        Some(SnapshotDelivery { source, programs: self.restic()?, output: &output })
                    }
                    None => None,
                };
                match self.receive(&volume, aside_name, Delivery { parts, snapshot }).await? {
                    Some(set_aside) => TransferResponse::SetAside(Box::new(set_aside)),
                    None => return Ok(()),
                }
            }
        };
        output.send(answer).await
    }

    /// Returns the executor whose volume a request means. If the request names no executor, the
    /// engine is preferred, and a node without an engine uses the executor for processes.
    async fn select_executor(&self, wanted: &str) -> Result<&'static str, StorageError> {
        match (wanted, &self.containers) {
            (ANY_EXECUTOR | DOCKER, Some(engine)) if engine.is_available().await? => Ok(DOCKER),
            (ANY_EXECUTOR | PROCESS, _) => Ok(PROCESS),
            _ => Err(StorageError(format!("it has no executor {wanted}"))),
        }
    }

    /// Returns the space that a volume takes on the disk.
    async fn used_bytes(&self, volume: &LocalVolume) -> Result<u64, StorageError> {
        let found = self.find_existing(volume).await?;
        archive::disk_bytes(found.path.as_ref()).await
    }

    /// Sends a volume whose files may change meanwhile. Returns the last part of the archive.
    async fn send_live(
        &self,
        volume: &LocalVolume,
        output: &TransferOutput,
    ) -> Result<ArchivePart, StorageError> {
        let found = self.find_existing(volume).await?;
        let journals = self.saved_journals(&found);
        archive::pack(found.path.as_ref(), &journals, FileChanges::Tolerated, output).await
    }

    /// Sends an exact copy of a volume that nothing uses. Returns the last part of the archive.
    async fn send_unused(
        &self,
        volume: &LocalVolume,
        output: &TransferOutput,
    ) -> Result<ArchivePart, StorageError> {
        let found = self.find_existing(volume).await?;
        check_unused(&found)?;
        let journals = self.saved_journals(&found);
        let last_part =
            archive::pack(found.path.as_ref(), &journals, FileChanges::Refused, output).await?;

        // A container outside the cluster may have started meanwhile.
        check_unused(&self.find_existing(volume).await?)?;
        Ok(last_part)
    }

    /// Returns the current state of the volume that a request names, even if no task has created
    /// it.
    pub(super) async fn find(
        &self,
        wanted: &LocalVolume,
    ) -> Result<Option<LocalVolume>, StorageError> {
        if let Some(path) = wanted.project_path.as_deref() {
            return Ok(self.list_paths(vec![path.clone()]).await?.pop());
        }

        let names = BTreeSet::from([wanted.name.as_str()]);
        let volumes = self.list_completely(&wanted.executor, &names).await?;
        Ok(volumes.into_iter().find(|volume| volume.name == wanted.name))
    }

    /// Returns the current state of the volume that a request names, or fails if there is none.
    pub(super) async fn find_existing(
        &self,
        wanted: &LocalVolume,
    ) -> Result<LocalVolume, StorageError> {
        let found = self.find(wanted).await?;
        found.ok_or_else(|| StorageError(format!("volume {} not found", wanted.name)))
    }
}

/// Checks the names of the volumes in a request, because they become parts of paths. `aside_name`
/// is for the volume that gets the replaced files, and `INCOMING` is reserved for unpacking.
fn check_names(name: &str, aside_name: Option<&str>) -> Result<(), StorageError> {
    for name in [name].into_iter().chain(aside_name) {
        if !is_name(name) || name == INCOMING {
            return Err(StorageError(format!("a volume cannot have the name {name:?}")));
        }
    }
    Ok(())
}

/// Fails if a task or another container has a volume open. The error names that task or container.
pub(super) fn check_unused(volume: &LocalVolume) -> Result<(), StorageError> {
    if !volume.is_open {
        return Ok(());
    }

    let name = &volume.name;
    Err(match volume.outside_containers.first() {
        Some(container) => {
            StorageError(format!("volume {name} is in use by container {container}: stop it first"))
        }
        None => StorageError::in_use(name, &volume.task_ids),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_not_set_aside_in_the_volume_that_each_transfer_deletes() {
        assert!(check_names("data", Some("data.before-1")).is_ok());
        assert!(check_names("data", Some(INCOMING)).is_err());
    }
}
