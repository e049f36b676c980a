//! Copies the journals of singly mounted files out of a container that has ended.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    path::{Path, PathBuf},
    time::SystemTime,
};

use actors_agent::agent::traits::ExecutorError;
use bollard::Docker;
use protocol::wire::mount::Type;
use tokio::task::spawn_blocking;

use super::{record::JournalRecord, single_files::SingleFile};
use crate::{
    container::TaskContainer,
    mounts::journal_download::{COPY_TIMEOUT, UsedFile, read_on_thread},
    mounts::journal_folder::{FileAtExit, JOURNAL_ENDINGS, JournalFolder},
};

/// The paths in the container of the files that have a journal there.
type JournaledTargets = BTreeSet<String>;

impl TaskContainer {
    /// Copies all journals out of the container, and records that. Does nothing while the container runs.
    pub(super) async fn download_journals(&self) -> Result<(), ExecutorError> {
        let Some(container) = self.look().await? else {
            return self.store_journal_record(&JournalRecord::Saved(BTreeMap::new()));
        };
        if container.is_running() {
            return Ok(());
        }

        let id = &container.status.container_id;
        let exit = container.finished.map_or(SystemTime::UNIX_EPOCH, SystemTime::from);
        let files = self.used_files(exit).await?;

        // The engine mounts all sources before it copies a single file, but exports a container without them.
        let _placeholders = self.provide_placeholders(id).await?;
        let has_moved_file = files.iter().any(UsedFile::has_moved);
        let journaled = if has_moved_file || self.has_lost_mount_source().await {
            self.save_from_export(id, files.clone()).await?
        } else {
            self.save_one_by_one(id, &files).await?
        };

        let mut times = BTreeMap::new();
        for file in files.into_iter().filter(|file| journaled.contains(&file.target)) {
            // For a file that has changed or moved, no time matches, so this container does not start again.
            times.insert(file.target, file.state.modified().unwrap_or(SystemTime::UNIX_EPOCH));
        }
        self.record_bases(&times).await?;
        self.store_journal_record(&JournalRecord::Saved(times))
    }

    /// Records the content of the files whose journals are saved. A failure does not hold up the end of the task, because only
    /// a copy of a file needs that record.
    async fn record_bases(
        &self,
        times: &BTreeMap<String, SystemTime>,
    ) -> Result<(), ExecutorError> {
        for SingleFile { file, target } in self.single_files().await? {
            let Some(modified) = times.get(&target).copied() else { continue };

            let recorded = spawn_blocking(move || file.record_base(modified)).await;
            if let Err(error) = recorded.unwrap_or_else(|panic| Err(panic.into())) {
                tracing::warn!(path = target, %error, "content of a journal's file not recorded");
            }
        }
        Ok(())
    }

    /// Returns the files of the last run, which has ended at `exit`.
    async fn used_files(&self, exit: SystemTime) -> Result<Vec<UsedFile>, ExecutorError> {
        // The files that are still at their paths are taken out of this.
        let mut of_moved_files = match self.journal_record(&self.creator()) {
            Some(JournalRecord::Unsaved(folders)) => folders,
            Some(JournalRecord::Saved(_)) | None => BTreeMap::new(),
        };

        let mut files = Vec::new();
        for SingleFile { file, target } in self.single_files().await? {
            let folder = file.journal_folder().clone();
            let is_other_file =
                of_moved_files.get(&target).is_some_and(|used| used != folder.path());
            if is_other_file {
                continue;
            }

            let state = file.state_at_exit(exit).map_err(|error| {
                ExecutorError::Failed(format!("cannot read the source of {target}: {error}"))
            })?;
            of_moved_files.remove(&target);
            files.push(UsedFile { target, folder, state });
        }

        for (target, path) in of_moved_files {
            let state = FileAtExit::Moved { exit };
            files.push(UsedFile { target, folder: JournalFolder::new(path), state });
        }
        Ok(files)
    }

    /// Whether the path of a bind mount has been moved or deleted.
    async fn has_lost_mount_source(&self) -> bool {
        let mounts = self.task.container().into_iter().flat_map(|container| &container.mounts);

        for mount in mounts.filter(|mount| mount.r#type() == Type::Bind) {
            if tokio::fs::metadata(&mount.source).await.is_err() {
                return true;
            }
        }
        false
    }

    async fn save_one_by_one(
        &self,
        container_id: &str,
        files: &[UsedFile],
    ) -> Result<JournaledTargets, ExecutorError> {
        let mut journaled = JournaledTargets::new();

        for file in files {
            let saved = file.save_journals(&self.node.engine, container_id).await;
            if saved.map_err(|error| unsaved(&error))? {
                journaled.insert(file.target.clone());
            }
        }
        Ok(journaled)
    }

    /// Reads the whole file system of the container, which is slow.
    async fn save_from_export(
        &self,
        container_id: &str,
        files: Vec<UsedFile>,
    ) -> Result<JournaledTargets, ExecutorError> {
        let export = |docker: Docker| async move {
            let parts = docker.export_container(container_id);
            read_on_thread(parts, move |archive| save_exported(archive, &files)).await
        };

        self.node.engine.call(COPY_TIMEOUT, export).await?.map_err(|error| unsaved(&error))
    }
}

impl UsedFile {
    fn has_moved(&self) -> bool {
        matches!(self.state, FileAtExit::Moved { .. })
    }

    /// Returns the ending of a path in the container, if that is a journal of this file.
    fn journal_ending(&self, path: &Path) -> Option<&'static str> {
        let ending = path.to_str()?.strip_prefix(&self.target)?;
        JOURNAL_ENDINGS.into_iter().find(|known| *known == ending)
    }
}

/// Saves the journals in the archive of a container's file system.
fn save_exported(archive: &mut dyn Read, files: &[UsedFile]) -> io::Result<JournaledTargets> {
    let mut journaled = JournaledTargets::new();
    let mut targets_not_found =
        BTreeSet::from_iter(files.iter().map(|file| PathBuf::from(&file.target)));

    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        let path = Path::new("/").join(entry.path()?);
        targets_not_found.remove(&path);

        let journal = files.iter().find_map(|file| Some((file, file.journal_ending(&path)?)));
        if let Some((file, ending)) = journal
            && file.folder.save(ending, entry, file.state)?
        {
            journaled.insert(file.target.clone());
        }
    }

    // Each mounted file leaves an empty one in the container. If that is elsewhere, so are its journals.
    match targets_not_found.first() {
        Some(target) => Err(io::Error::other(format!(
            "{} is behind a link, and a mounted path has moved: move that path back",
            target.display()
        ))),
        None => Ok(journaled),
    }
}

fn unsaved(error: &io::Error) -> ExecutorError {
    ExecutorError::Failed(error.to_string())
}
