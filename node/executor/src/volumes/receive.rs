//! Receives a local volume. An archive or a snapshot is unpacked into a staging directory, which replaces the
//! volume's directory once all files are on the disk. A crash therefore never leaves a volume with
//! part of the content.
//!
//! Before a transfer, it also tells how much space is free for the volume.

use std::{
    collections::BTreeMap,
    fs::{self},
    io,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
};

use actors_agent::agent::traits::StorageError;
use protocol::{
    local_volume::DOCKER,
    swarm::{LocalVolume, RemoveLocalVolumeRequest},
};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    NodeVolumes,
    delivery::Delivery,
    project_paths, sent_image,
    staging::{StagingGuard, create_empty, delete, failed, on_disk, rename, sync, take_turn},
    transfer::check_unused,
};

/// The volume in which archives are unpacked. It is on the file system of the other volumes, and
/// `volume ls` shows what a crash has left in it.
pub(super) const INCOMING: &str = "swarm-incoming";

/// What the target of a transfer has so far.
enum TargetContent {
    /// The volume is empty, or does not exist.
    Empty,
    Files,
}

impl NodeVolumes {
    /// Returns the space that is free for a volume, or fails if the volume could not be received. The volume may
    /// not exist yet, so the space is measured in a staging directory on the same file system.
    pub(super) async fn free_bytes(&self, volume: &LocalVolume) -> Result<u64, StorageError> {
        if let Some(original) = &volume.project_path {
            return self.room_at(original.path.as_ref()).await;
        }

        // Files in the volume are no obstacle yet, because the transfer may set them aside.
        self.inspect_target(volume).await?;

        // A second restore must get as far as waiting for its turn. It then removes the temporary volume.
        if !self.snapshot_restores.is_empty() {
            let incoming = self.create(&volume.executor, INCOMING, &BTreeMap::new()).await?;
            return self.room_at(&incoming).await;
        }

        let measure = async |staging: &Path| self.room_at(staging).await;
        self.with_staging(volume, take_turn(&self.receiving).await?, measure).await
    }

    /// Idle mirrors count as free, because they are deleted as the data arrives.
    async fn room_at(&self, path: &Path) -> Result<u64, StorageError> {
        let free = on_disk(path, project_paths::free_bytes).await?;
        Ok(free.saturating_add(self.mirrors.idle_bytes_beside(path).await))
    }

    /// Fills a volume. If the volume has files, they move to a new volume called
    /// `aside_name`, which is returned.
    pub(super) async fn receive(
        &self,
        volume: &LocalVolume,
        aside_name: Option<&str>,
        delivery: Delivery<'_>,
    ) -> Result<Option<LocalVolume>, StorageError> {
        let _restore = delivery.snapshot.is_some().then(|| self.snapshot_restores.add());

        if let Some(original) = &volume.project_path {
            return self.restore_path(original, aside_name, delivery).await;
        }

        self.check_target(volume, aside_name).await?;
        let turn = delivery.take_turn(&self.receiving).await?;

        let unpack_and_install = async |staging: &Path| {
            self.copy_owner_and_mode(volume, staging).await?;
            let content = delivery.fill(staging, &self.mirrors).await?;
            self.install(&content, volume, aside_name).await
        };
        self.with_staging(volume, turn, unpack_and_install).await
    }

    /// Returns what a volume contains. Fails if its directory cannot be replaced, because the
    /// volume is in use or is more than a plain directory.
    async fn inspect_target(&self, volume: &LocalVolume) -> Result<TargetContent, StorageError> {
        let Some(found) = self.find(volume).await? else { return Ok(TargetContent::Empty) };
        check_unused(&found)?;

        let content = on_disk(found.path.as_ref(), content_of).await?;
        if found.driver != "local" || !found.options.is_empty() {
            return Err(in_the_way(volume, "has a driver or driver options"));
        }
        Ok(content)
    }

    /// Checks that a volume can get new content without a loss of files. Returns the name of the
    /// volume to which its files have to move first, if it has any.
    async fn check_target<'n>(
        &self,
        volume: &LocalVolume,
        aside_name: Option<&'n str>,
    ) -> Result<Option<&'n str>, StorageError> {
        match self.inspect_target(volume).await? {
            TargetContent::Empty => Ok(None),
            TargetContent::Files if aside_name.is_some() => Ok(aside_name),
            TargetContent::Files => Err(StorageError(format!(
                "volume {} exists and is not empty: --replace sets its files aside",
                volume.name
            ))),
        }
    }

    /// Gives the staging directory the owner and the mode of the volume that it replaces, because
    /// an archive need not have an entry for its top directory.
    async fn copy_owner_and_mode(
        &self,
        volume: &LocalVolume,
        staging: &Path,
    ) -> Result<(), StorageError> {
        let Some(found) = self.find(volume).await? else { return Ok(()) };
        let Ok(old) = fs::metadata(found.path) else { return Ok(()) };

        chown(staging, Some(old.uid()), Some(old.gid()))
            .map_err(|error| failed(staging, &error))?;
        fs::set_permissions(staging, old.permissions()).map_err(|error| failed(staging, &error))
    }

    /// Gives `work` an empty directory on the file system of a volume, and removes it afterwards.
    /// All transfers use the same directory, so they take turns.
    async fn with_staging<T>(
        &self,
        volume: &LocalVolume,
        turn: OwnedSemaphorePermit,
        work: impl AsyncFnOnce(&Path) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        // The directory is inside a temporary volume of the same executor, so that a rename can
        // move it into place.
        let incoming = self.create(&volume.executor, INCOMING, &BTreeMap::new()).await?;
        let staging = StagingGuard { path: incoming.join("data"), turn: Some(turn) };
        on_disk(&staging.path, create_empty).await?;

        let result = work(&staging.path).await;

        // The next transfer deletes whatever a failure leaves here.
        on_disk(&staging.path, delete).await.ok();
        let removal = RemoveLocalVolumeRequest {
            name: INCOMING.to_owned(),
            executor: volume.executor.clone(),
            node_id: volume.node_id.clone(),
            is_adopted: false,
        };
        self.remove(removal).await.ok();
        result
    }

    /// Makes a staged directory the content of a volume. Returns the new volume with the
    /// previous files, if there were any.
    async fn install(
        &self,
        staging: &Path,
        volume: &LocalVolume,
        aside_name: Option<&str>,
    ) -> Result<Option<LocalVolume>, StorageError> {
        let LocalVolume { name, executor, node_id, labels, .. } = volume;
        let path = self.create(executor, name, labels).await?;

        // The volume may have got users or files while the archive arrived.
        let set_aside_as = self.check_target(volume, aside_name).await?;
        if let Some(aside_name) = set_aside_as {
            let aside = self.create(executor, aside_name, &BTreeMap::new()).await?;
            rename(&path, &aside)?;
        }

        sent_image::write(volume, &path).map_err(|error| failed(&path, &error))?;
        rename(staging, &path)?;
        on_disk(&path, sync).await?;
        tracing::info!(node_id, volume = name, executor, "local volume received");

        Ok(set_aside_as.map(|name| LocalVolume { name: name.to_owned(), ..Default::default() }))
    }

    /// Creates a volume of an executor unless it exists, and returns its directory. Only the
    /// volumes of the engine have labels.
    async fn create(
        &self,
        executor: &str,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<PathBuf, StorageError> {
        match &self.containers {
            Some(containers) if executor == DOCKER => containers.create(name, labels).await,
            Some(_) | None => self.processes.create(name),
        }
    }
}

/// Looks whether the directory of a volume has any entry.
fn content_of(path: &Path) -> io::Result<TargetContent> {
    let has_entries = path.try_exists()? && fs::read_dir(path)?.next().is_some();
    Ok(if has_entries { TargetContent::Files } else { TargetContent::Empty })
}

/// Returns the error for an existing volume that a transfer must not replace.
fn in_the_way(volume: &LocalVolume, why: &str) -> StorageError {
    let name = &volume.name;
    StorageError(format!(
        "volume {name} exists and {why}: remove it first, or use another name or node"
    ))
}
