//! Receives a local volume. The archive is unpacked into a staging directory, which replaces the
//! volume's directory once all files are on the disk. A crash therefore never leaves a volume with
//! part of the content.
//!
//! Before a transfer, it also tells how much space is free for the volume.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    os::unix::fs::{MetadataExt, chown},
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use actors_agent::agent::traits::StorageError;
use nix::{sys::statvfs::statvfs, unistd::syncfs};
use protocol::{
    local_volume::DOCKER,
    swarm::{ArchivePart, LocalVolume, RemoveLocalVolumeRequest},
};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    task::spawn_blocking,
    time::timeout,
};

use super::{NodeVolumes, archive, sent_image, transfer::check_unused};

/// The volume in which archives are unpacked. It is on the file system of the other volumes, and
/// `volume ls` shows what a crash has left in it.
pub(super) const INCOMING: &str = "swarm-incoming";

/// How long a transfer waits for the previous one to clean up.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before the second attempt to delete a staging directory.
const DELETE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// What the target of a transfer has so far.
enum TargetContent {
    /// The volume is empty, or does not exist.
    Empty,
    Files,
}

/// Deletes the staging directory even if its transfer is cancelled.
struct StagingGuard {
    path: PathBuf,
    /// Keeps the next transfer waiting until the directory is gone. Only `drop` takes it.
    turn: Option<OwnedSemaphorePermit>,
}

impl Drop for StagingGuard {
    /// Deletes the staging directory on another thread, and only then lets the next transfer begin.
    fn drop(&mut self) {
        let path = self.path.clone();
        let turn = self.turn.take();

        spawn_blocking(move || {
            // A cancelled transfer kills its tar, which may still create a file and so make the
            // first deletion fail.
            if delete(&path).is_err() {
                thread::sleep(DELETE_RETRY_DELAY);
                delete(&path).ok();
            }
            drop(turn);
        });
    }
}

impl NodeVolumes {
    /// Returns the space that is free for a volume, or fails if the volume could not be received. The volume may
    /// not exist yet, so the space is measured in a staging directory on the same file system.
    pub(super) async fn free_bytes(&self, volume: &LocalVolume) -> Result<u64, StorageError> {
        // Files in the volume are no obstacle yet, because the transfer may set them aside.
        self.inspect_target(volume).await?;

        let measure = async |staging: &Path| on_disk(staging, available_bytes).await;
        self.with_staging(volume, measure).await
    }

    /// Fills a volume from an archive. If the volume has files, they move to a new volume called
    /// `aside_name`, which is returned.
    pub(super) async fn receive(
        &self,
        volume: &LocalVolume,
        aside_name: Option<&str>,
        parts: mpsc::Receiver<ArchivePart>,
    ) -> Result<Option<LocalVolume>, StorageError> {
        self.check_target(volume, aside_name).await?;

        let unpack_and_install = async |staging: &Path| {
            self.copy_owner_and_mode(volume, staging).await?;
            archive::unpack(staging, parts).await?;
            on_disk(staging, sync).await?;
            self.install(staging, volume, aside_name).await
        };
        self.with_staging(volume, unpack_and_install).await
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
        work: impl AsyncFnOnce(&Path) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let next_turn = self.receiving.clone().acquire_owned();
        let Ok(Ok(turn)) = timeout(TURN_TIMEOUT, next_turn).await else {
            return Err(StorageError("it is receiving another volume: try again later".to_owned()));
        };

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

    /// Makes the staging directory the content of a volume. Returns the new volume with the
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

/// Runs `work` on another thread, so that a slow disk does not delay the agent's heartbeats.
async fn on_disk<T: Send + 'static>(
    path: &Path,
    work: fn(&Path) -> io::Result<T>,
) -> Result<T, StorageError> {
    let owned_path = path.to_owned();
    let joined = spawn_blocking(move || work(&owned_path)).await;

    let result = joined.unwrap_or_else(|panic| Err(panic.into()));
    result.map_err(|error| failed(path, &error))
}

/// Moves a directory to a path that is free or an empty directory. The rename runs on this thread, because on the
/// blocking pool it could still happen after the transfer has been cancelled.
fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    fs::rename(from, to).map_err(|error| failed(to, &error))
}

/// Deletes a directory with its content, if it exists.
fn delete(path: &Path) -> io::Result<()> {
    if path.try_exists()? { fs::remove_dir_all(path) } else { Ok(()) }
}

/// Creates a directory, in place of one that a crash has left.
fn create_empty(path: &Path) -> io::Result<()> {
    delete(path)?;
    fs::create_dir(path)
}

/// Looks whether the directory of a volume has any entry.
fn content_of(path: &Path) -> io::Result<TargetContent> {
    let has_entries = path.try_exists()? && fs::read_dir(path)?.next().is_some();
    Ok(if has_entries { TargetContent::Files } else { TargetContent::Empty })
}

/// Returns the free space of the file system that has a path, without the reserve of root.
fn available_bytes(path: &Path) -> io::Result<u64> {
    let file_system = statvfs(path)?;
    Ok(file_system.blocks_available().saturating_mul(file_system.fragment_size()))
}

/// Writes the whole file system of a path to the disk, which covers all unpacked files in one call.
fn sync(path: &Path) -> io::Result<()> {
    Ok(syncfs(File::open(path)?)?)
}

fn failed(path: &Path, error: &io::Error) -> StorageError {
    StorageError(format!("cannot use {}: {error}", path.display()))
}

/// Returns the error for an existing volume that a transfer must not replace.
fn in_the_way(volume: &LocalVolume, why: &str) -> StorageError {
    let name = &volume.name;
    StorageError(format!(
        "volume {name} exists and {why}: remove it first, or use another name or node"
    ))
}
