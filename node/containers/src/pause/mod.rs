//! Pauses the containers that write to some volumes, so that a backup can copy what a power cut would leave.

pub mod thawer;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    rc::Rc,
    slice,
    time::Duration,
};

use actors_agent::agent::traits::StorageError;
use bollard::{Docker, query_parameters::ListContainersOptions};
use protocol::{
    project_path::FILE_NAME,
    swarm::{FolderState, LocalVolume},
};

use self::thawer::{ThawOrder, Thawer};
use crate::{
    CALL_TIMEOUT, EngineVolumes, NodeEngine,
    engine::{
        EngineError,
        answers::{self, items, text},
    },
    mounts::{
        folder_places::FolderPlaces,
        journal_download::UsedFile,
        journal_folder::{FileAtExit, JournalFolder},
    },
    observed_container::ObservedContainer,
    read,
    volumes::{failed, used_by},
};

/// On a busy machine, the freezer of cgroup v1 sometimes gives up on a container with many threads.
const PAUSE_ATTEMPTS_MAX: usize = 5;

/// A container that can write to the volumes, whether or not it runs.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Writer {
    id: String,
    /// As the engine lists it, such as `running`.
    state: String,
    /// The name of the volume at each path in the container.
    volumes: BTreeMap<String, String>,
}

/// The writers of some volumes while they are paused. Dropping this continues them.
pub struct PausedWriters {
    node: Rc<NodeEngine>,
    volumes: Vec<LocalVolume>,
    /// All writers, in the states that they must keep until the copy is complete.
    writers: Vec<Writer>,
    /// Those that were running. A container that an operator has paused stays paused.
    paused_ids: Vec<String>,
    /// Only `thaw` takes it.
    thawer: Option<Thawer>,
}

impl EngineVolumes {
    /// Whether a container still runs on a folder or file that another one has replaced, although the record has the new one.
    pub async fn has_writer_on_earlier_folder(
        &self,
        listed: &LocalVolume,
    ) -> Result<bool, StorageError> {
        let Some(path) = listed.project_path.as_deref().filter(|_| listed.is_open) else {
            return Ok(false);
        };

        let places = FolderPlaces::load(self.node.state_folder());
        let Some(replaced_at) = places.replaced_at(Path::new(&path.path)) else { return Ok(false) };

        for writer in list_writers(&self.node, slice::from_ref(listed)).await? {
            let container = ObservedContainer::look(&self.node.engine, &writer.id).await;
            let running =
                container.map_err(|error| failed(&error))?.filter(ObservedContainer::is_running);

            if running
                .and_then(|running| running.started)
                .is_some_and(|started| started < replaced_at)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Pauses the containers that write to some volumes, for at most `limit`.
    pub async fn pause_writers(
        &self,
        volumes: &[LocalVolume],
        limit: Duration,
    ) -> Result<PausedWriters, StorageError> {
        let mut writers = list_writers(&self.node, volumes).await?;

        let mut paused_ids = Vec::new();
        for writer in writers.iter_mut().filter(|writer| writer.state == "running") {
            "paused".clone_into(&mut writer.state);
            paused_ids.push(writer.id.clone());
        }

        let order = ThawOrder {
            address: self.node.config.engine.clone(),
            limit,
            container_ids: paused_ids.clone(),
        };
        let thawer = Thawer::start(&order)
            .map_err(|error| StorageError(format!("cannot start swarm-thaw: {error}")))?;
        self.node.paused_for_backup.borrow_mut().extend(paused_ids.clone());
        let paused = PausedWriters {
            node: self.node.clone(),
            volumes: volumes.to_vec(),
            writers,
            paused_ids,
            thawer: Some(thawer),
        };

        for id in &paused.paused_ids {
            pause_container(&self.node, id).await.map_err(|error| failed(&error))?;
        }
        Ok(paused)
    }
}

impl PausedWriters {
    /// If a volume is a singly mounted file, copies its journals from the paused containers into a folder. Returns their paths.
    pub async fn copy_journals(
        &self,
        volume: &LocalVolume,
        folder: &Path,
    ) -> Result<Vec<PathBuf>, StorageError> {
        let Some(file) = single_file(volume) else { return Ok(Vec::new()) };
        let uncopied =
            |error| StorageError(format!("cannot copy the journal of {}: {error}", volume.name));

        let state = FileAtExit::Unchanged { modified: file.modified().map_err(uncopied)? };
        let folder = JournalFolder::new(folder.to_owned());

        for writer in self.writers.iter().filter(|writer| writer.state == "paused") {
            for (target, _) in writer.volumes.iter().filter(|(_, name)| **name == volume.name) {
                let used = UsedFile { target: target.clone(), folder: folder.clone(), state };
                if used.save_journals(&self.node.engine, &writer.id).await.map_err(uncopied)? {
                    check_not_replaced(volume)?;
                    return Ok(folder.journals());
                }
            }
        }
        Ok(Vec::new())
    }

    /// Continues the containers. Fails if any could write since the pause has begun, so that a copy is worthless.
    pub async fn thaw(mut self) -> Result<(), StorageError> {
        let writers = list_writers(&self.node, &self.volumes).await;

        let thawer = self.thawer.take().expect("it is taken only here");
        if let Err(error) = thawer.finish().await {
            tracing::warn!(%error, "swarm-thaw has failed, continuing the containers");
            if !thawer::thaw(&self.node.engine, &self.paused_ids, CALL_TIMEOUT).await {
                return Err(StorageError("the engine does not continue the containers".to_owned()));
            }
        }

        if writers? != self.writers {
            return Err(StorageError(
                "a container has started or continued during the copy".to_owned(),
            ));
        }
        Ok(())
    }
}

impl Drop for PausedWriters {
    fn drop(&mut self) {
        let own_ids = BTreeSet::from_iter(&self.paused_ids);
        self.node.paused_for_backup.borrow_mut().retain(|id| !own_ids.contains(id));
    }
}

async fn pause_container(node: &NodeEngine, id: &str) -> Result<(), EngineError> {
    let pause = |docker: Docker| async move { docker.pause_container(id).await };

    for _ in 1..PAUSE_ATTEMPTS_MAX {
        match node.engine.call(CALL_TIMEOUT, pause).await {
            Err(EngineError::Refused { status: 500, .. }) => {}
            outcome => return outcome,
        }
    }
    node.engine.call(CALL_TIMEOUT, pause).await
}

/// Fails if a container may have a journal of another file than the one at the path, which that journal would damage.
fn check_not_replaced(volume: &LocalVolume) -> Result<(), StorageError> {
    if volume.project_path.as_ref().is_some_and(|path| path.state() == FolderState::Replaced) {
        return Err(StorageError(format!(
            "{} was replaced since its container started",
            volume.path
        )));
    }
    Ok(())
}

/// Returns the file of a volume or path that stands for a singly mounted file.
fn single_file(volume: &LocalVolume) -> Option<fs::Metadata> {
    let path = Path::new(&volume.path);
    let file = if volume.project_path.is_some() { path.to_owned() } else { path.join(FILE_NAME) };

    file.symlink_metadata().ok().filter(fs::Metadata::is_file)
}

/// Returns the containers with a writable mount of any of these volumes, sorted by their IDs.
async fn list_writers(
    node: &NodeEngine,
    volumes: &[LocalVolume],
) -> Result<Vec<Writer>, StorageError> {
    let options = ListContainersOptions { all: true, ..Default::default() };
    let listed = read(&node.engine, |docker| answers::list_containers(docker, options)).await;

    let mut by_name =
        BTreeMap::from_iter(volumes.iter().map(|volume| (volume.name.clone(), volume.clone())));
    let mut writers = Vec::new();

    for container in listed.map_err(|error| failed(&error))? {
        let mut volumes = BTreeMap::new();
        for mount in items(&container["Mounts"]).filter(|mount| mount["RW"] == true) {
            if let Some(volume) = used_by(mount, &mut by_name) {
                volumes.insert(text(&mount["Destination"]).to_owned(), volume.name.clone());
            }
        }

        if !volumes.is_empty() {
            let id = text(&container["Id"]).to_owned();
            writers.push(Writer { id, state: text(&container["State"]).to_owned(), volumes });
        }
    }

    writers.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(writers)
}
