//! Brings the changes of a folder that `swarmctl up` has sent into the volume that stands for it
//! (`docs/internals/design/sent-folders.md`).
//!
//! A *version* is the listing of an image with the folder's content. A *conflict* is a path that both the user and
//! tasks have changed. A volume with a conflict stays as it is.

mod change;
mod client_listing;
mod execution;
mod image_note;
mod layer;
mod logic;
mod merge;
mod open_files;
pub(crate) mod parts;
mod record;
mod staging;
mod summary;
#[cfg(test)]
mod tests;
mod volume_files;

use std::{
    io,
    path::PathBuf,
    thread,
    time::{Duration, SystemTime},
};

use actors_agent::agent::traits::{ExecutorError, StorageError};
use node_os::blocking::spawn_blocking;
use protocol::swarm::{
    ArchivePart, CompareFolderRequest, DataPath, FolderComparison, LocalVolume,
    folder_comparison::State,
};
use tokio::{sync::mpsc, time::timeout};

pub(crate) use self::logic::TaskWish;
#[cfg(test)]
pub(crate) use self::merge::testing;
use self::{
    change::VolumeFolder,
    image_note::ImageNote,
    layer::Layer,
    logic::{Need, describe_conflicts},
    staging::Staging,
};
use crate::{
    EngineAddress, NodeEngine,
    engine::EngineError,
    engine::answers::{keys, text},
    engine::confinement::Confinement,
    look_up,
};

/// The largest image that a starting task downloads only to recognize the content of its volume. A deployment has
/// larger ones compared, because no task waits for that.
const RECOGNIZED_AT_START_BYTES_MAX: u64 = 256 << 20;

/// How many deployed images of one request are compared with a volume.
const CANDIDATES_MAX: usize = 4;

/// How long an announcement waits for the staging of its files. The leader gives up on the call after five minutes.
const PREPARATION_TIMEOUT: Duration = Duration::from_secs(120);

/// How long the replaced files stay, so that their deletion does not slow down the start of the container. A
/// daemon that stops waits for it.
const DELETION_DELAY: Duration = Duration::from_secs(1);

/// What the engine has under the name of a volume.
enum FoundVolume {
    Absent,
    /// This daemon cannot write to its files.
    Unreachable,
    Folder(VolumeFolder),
}

/// Answers the question of a deployment, and records which image it announces.
pub(crate) async fn compare(
    node: &NodeEngine,
    request: CompareFolderRequest,
    listing: mpsc::Receiver<ArchivePart>,
) -> Result<FolderComparison, StorageError> {
    let failed = |error: &dyn std::fmt::Display| StorageError(error.to_string());
    let mut encoded = None;
    if request.is_preview {
        encoded = Some(client_listing::receive(listing).await.map_err(|error| failed(&error))?);
    }

    let folder = match find(node, &request.volume).await.map_err(|error| failed(&error))? {
        FoundVolume::Absent => {
            return Ok(FolderComparison { state: State::Absent.into(), ..Default::default() });
        }
        FoundVolume::Unreachable => {
            return Err(failed(&"its swarmd cannot reach the files of the engine's volumes"));
        }
        FoundVolume::Folder(folder) => folder,
    };

    let passed_on = ImageNote::read(folder.beside()).map(|note| note.image);
    for image in passed_on.iter().chain(&request.deployed_images).take(CANDIDATES_MAX) {
        recognize(node, &folder, image, u64::MAX).await;
    }
    let announced = request.announced_image.clone();
    let comparison = blocking(&folder, move |folder| match encoded {
        Some(encoded) => folder.preview(&request, &client_listing::decode(encoded)?),
        None => folder.compare(&request, unix_seconds()),
    });
    let comparison = comparison.await.map_err(|error| failed(&error))?;

    if !announced.is_empty()
        && let Ok(Err(error)) =
            timeout(PREPARATION_TIMEOUT, prepare(node, &folder, announced)).await
    {
        // The task would fail in the same way, but only after the old container has stopped.
        if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return Err(failed(&"its disk has no room for the new files beside the old ones"));
        }
        tracing::info!(%error, "files of a volume not prepared, its task will write them");
    }
    Ok(comparison)
}

/// Stages the files of an announced image, so that its first task need not download and write them while its service is down.
async fn prepare(node: &NodeEngine, folder: &VolumeFolder, image: String) -> io::Result<()> {
    let record = blocking(folder, VolumeFolder::record).await?;
    let is_prepared = Staging::prepared_layer(folder.beside(), &image).is_some();
    if is_prepared || !logic::awaits(&record, &image) {
        return Ok(());
    }

    let layer = download(node, folder, &image).await?;
    blocking(folder, move |folder| folder.prepare(&image, &layer)).await
}

/// Gets the layer for a change. It may need the room of what the last change has left.
async fn download(node: &NodeEngine, folder: &VolumeFolder, image: &str) -> io::Result<Layer> {
    blocking(folder, |folder| Staging::delete_used(folder.beside())).await.ok();

    Layer::download(&node.config.images, image, folder.beside(), u64::MAX).await
}

/// Frees the space of the files that a change has replaced, after a delay. No task waits for that.
fn delete_used_in_background(folder: &VolumeFolder, delay: Duration) {
    let beside = folder.beside().to_owned();

    drop(spawn_blocking(move || {
        thread::sleep(delay);
        Staging::delete_used(&beside)
    }));
}

/// Returns some of the paths that count as data in a listed volume.
pub(crate) async fn data_paths(volume: &LocalVolume) -> io::Result<Vec<DataPath>> {
    match VolumeFolder::at(PathBuf::from(&volume.path)) {
        Some(folder) => blocking(&folder, VolumeFolder::data_paths).await,
        None => Ok(Vec::new()),
    }
}

/// Gives a volume the content that a starting task asks for. Returns a remark for the task's status if the volume
/// holds data, and so stays as it is.
pub(crate) async fn update(
    node: &NodeEngine,
    volume: &str,
    wish: TaskWish,
    confinement: Confinement,
) -> Result<Option<String>, ExecutorError> {
    let FoundVolume::Folder(folder) = find(node, volume).await? else { return Ok(None) };
    let failed = |error: io::Error| {
        ExecutorError::Temporary(format!("cannot update volume {volume}: {error}"))
    };

    let passed_on = ImageNote::read(folder.beside()).map(|note| note.image);
    for image in passed_on.iter().chain([&wish.image]) {
        recognize(node, &folder, image, RECOGNIZED_AT_START_BYTES_MAX).await;
    }
    let record = blocking(&folder, VolumeFolder::record).await.map_err(failed)?;
    if logic::need(&record, &wish, unix_seconds()) == Need::Nothing {
        // Only a later rollback needs the wish, so a full disk does not hold up the task.
        blocking(&folder, move |folder| folder.note_wish(&wish)).await.ok();
        delete_used_in_background(&folder, Duration::ZERO);
        return Ok(None);
    }

    let layer = match Staging::prepared_layer(folder.beside(), &wish.image) {
        Some(layer) => layer,
        None => download(node, &folder, &wish.image).await.map_err(failed)?,
    };
    let is_run = wish.service.is_none();
    let change = move |folder: &VolumeFolder| {
        let changed = folder.change(&wish, &layer, &confinement, unix_seconds());
        delete_used_in_background(folder, DELETION_DELAY);
        changed
    };
    match blocking(&folder, change).await {
        Ok(conflicts) => match describe_conflicts(volume, &conflicts) {
            // A service is better off with old files than stopped, but a migration is not.
            Some(remark) if is_run => Err(ExecutorError::Failed(remark)),
            remark => Ok(remark),
        },
        // The daemon of a rootless engine may not touch the files of other users, and waiting would not change that.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            Ok(Some(format!("volume {volume} has not got all its files: {error}")))
        }
        Err(error) => Err(failed(error)),
    }
}

/// Starts the record of a volume that has the content of an image. That covers new volumes, those of release 0.3, and
/// those that were moved or restored. After a failure, the volume counts as data until the next attempt.
async fn recognize(node: &NodeEngine, folder: &VolumeFolder, image: &str, bytes_max: u64) {
    let attempt = async {
        let record = blocking(folder, VolumeFolder::record).await?;
        if !logic::may_recognize(&record, image) {
            return Ok(());
        }

        let layer = Layer::download(&node.config.images, image, folder.beside(), bytes_max).await?;
        let image = image.to_owned();
        blocking(folder, move |folder| folder.recognize(&image, &layer)).await
    };
    if let Err(error) = attempt.await {
        tracing::info!(image, %error, "content of a volume not recognized");
    }
}

async fn find(node: &NodeEngine, volume: &str) -> Result<FoundVolume, EngineError> {
    let target = format!("/volumes/{volume}");
    let Some(found) = look_up(&node.engine, &target).await? else { return Ok(FoundVolume::Absent) };

    let data = PathBuf::from(text(&found["Mountpoint"]));
    let is_plain = found["Driver"] == "local" && keys(&found["Options"]).next().is_none();
    let is_here = matches!(node.config.engine, EngineAddress::Unix(_)) && data.is_dir();
    let folder = VolumeFolder::at(data).filter(|_| is_plain && is_here);
    Ok(folder.map_or(FoundVolume::Unreachable, FoundVolume::Folder))
}

/// Works on the files of a volume on another thread. The work goes on if the caller is dropped.
async fn blocking<T: Send + 'static>(
    folder: &VolumeFolder,
    work: impl FnOnce(&VolumeFolder) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let folder = folder.clone();
    spawn_blocking(move || work(&folder)).await?
}

fn unix_seconds() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()
}
