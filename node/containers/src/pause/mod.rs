//! Pauses the containers that write to some volumes, so that a backup can copy what a power cut would leave.

mod freezer;
pub mod thawer;

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    rc::Rc,
    time::Duration,
};

use actors_agent::agent::traits::StorageError;
use nix::unistd::geteuid;
use protocol::{
    project_path::FILE_NAME,
    swarm::{FolderState, LocalVolume},
};

use self::thawer::{ThawOrder, Thawer};
use crate::{
    CALL_TIMEOUT, EngineVolumes, NodeEngine,
    mounts::{
        journal_download::UsedFile,
        journal_folder::{FileAtExit, JournalFolder},
    },
    volume_writers::{Writer, list_writers},
};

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
    /// Pauses the containers that write to some volumes, for at most `limit`.
    pub async fn pause_writers(
        &self,
        volumes: &[LocalVolume],
        limit: Duration,
    ) -> Result<PausedWriters, StorageError> {
        // Only root can cancel a starting command, which would keep the engine from ending the pause.
        if !geteuid().is_root() {
            return Err(StorageError("the swarmd of the node does not run as root".to_owned()));
        }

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
            freezer::pause(&self.node.engine, id).await?;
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
