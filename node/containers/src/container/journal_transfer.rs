//! Copies the journals of singly mounted files out of a container that has ended, and into the next container.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Seek},
    path::Path,
    time::{Duration, SystemTime},
};

use actors_agent::agent::traits::ExecutorError;
use bollard::{
    Docker, body_stream,
    query_parameters::{DownloadFromContainerOptions, UploadToContainerOptions},
};
use bytes::{Bytes, BytesMut};
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use protocol::{
    local_volume::is_system_path,
    project_path::FILE_NAME,
    swarm::container_exit::Cause,
    wire::{ContainerSpec, Mount, mount::Type},
};
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
    task::spawn_blocking,
    time::sleep,
};

use super::{TaskContainer, journal_record::JournalRecord};
use crate::{
    engine::{EngineAddress, EngineError},
    mounts::journals::{JOURNAL_ENDINGS, JournaledFile},
    observed_container::ObservedContainer,
    sent_folder::parts::ReachableVolume,
};

/// The size of the largest journal that is saved.
const JOURNAL_BYTES_MAX: usize = 4 << 30;

/// How long the copy of one journal may take.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// The pause after a journal could not be saved. Each attempt can copy gigabytes.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// How much of an archive is sent to the engine at once.
const PART_BYTES: usize = 64 << 10;

/// A writable file that the container mounts without its folder.
struct SingleFile {
    file: JournaledFile,
    /// The path in the container.
    target: String,
}

impl SingleFile {
    fn forget_journals(&self) {
        if let Err(error) = self.file.forget_journals() {
            tracing::warn!(path = self.target, %error, "saved journal not deleted");
        }
    }

    fn unsaved(&self, error: &io::Error) -> ExecutorError {
        ExecutorError::Failed(format!("cannot write the journal of {}: {error}", self.target))
    }
}

impl TaskContainer {
    /// Records that the container runs, so that its journals are saved when it ends. The copies from its last run are
    /// deleted, because a second container must not get them too.
    pub(super) async fn expect_journals(&self) -> Result<(), ExecutorError> {
        let files = self.single_files().await?;
        let record = self.journal_record(&self.creator());
        if files.is_empty() || record == Some(JournalRecord::Unsaved) {
            return Ok(());
        }
        self.store_journal_record(&JournalRecord::Unsaved)?;

        if let Some(JournalRecord::Saved(own_journals)) = record {
            let with_own_journal =
                files.iter().filter(|file| own_journals.contains_key(&file.target));
            with_own_journal.for_each(SingleFile::forget_journals);
        }
        Ok(())
    }

    /// Whether the container has run on a singly mounted file, and its journals have not been saved since.
    pub(super) fn may_have_journals(&self) -> bool {
        self.journal_record(&self.creator()) == Some(JournalRecord::Unsaved)
            && !self.has_successor()
    }

    /// Whether the container that was created for a task has a journal whose file has changed without it.
    pub(super) async fn has_outdated_journal(&self, creator: &str) -> Result<bool, ExecutorError> {
        let Some(JournalRecord::Saved(times)) = self.journal_record(creator) else {
            return Ok(false);
        };

        for SingleFile { file, target } in self.single_files().await? {
            if let Some(time_at_exit) = times.get(&target)
                && file.modified().ok() != Some(*time_at_exit)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether another container has saved a journal since the one that was created for a task has ended. Only a new
    /// container would get that journal.
    pub(super) async fn has_missed_journal(&self, creator: &str) -> Result<bool, ExecutorError> {
        let Some(own_save) = self.journal_record_time(creator) else { return Ok(false) };

        let files = self.single_files().await?;
        Ok(files.iter().any(|single| single.file.has_journal_saved_after(own_save)))
    }

    /// Marks the journals as unsaved if the container has run since their save, which happens while no daemon runs.
    pub(super) fn notice_unobserved_run(
        &self,
        container: &ObservedContainer,
    ) -> Result<(), ExecutorError> {
        let Some(last_save) = self.journal_record_time(&self.creator()) else { return Ok(()) };

        if container.started.is_some_and(|started| SystemTime::from(started) > last_save) {
            self.store_journal_record(&JournalRecord::Unsaved)?;
        }
        Ok(())
    }

    /// Saves the journals after a start or a wait has returned, if the container has ended.
    pub(crate) async fn save_journals_after_run(&self) {
        if self.runs.has_task_ended() {
            // The status of the task must not show its end before, because a successor could then start.
            while let Err(error) = self.save_journals().await {
                tracing::warn!(task_id = self.task.id, %error, "journals not saved, retrying");
            }
        } else if matches!(self.exit_cause(), Some(Cause::Crash | Cause::OutsideStop))
            && self.may_have_journals()
            && let Err(error) = Box::pin(self.download_journals()).await
        {
            // The container stays, and the end of its task tries again.
            tracing::warn!(task_id = self.task.id, %error, "journals not saved");
        }
    }

    /// Saves the journals of a task that has ended. Every error is temporary, because they exist nowhere else.
    pub(crate) async fn save_journals(&self) -> Result<(), ExecutorError> {
        if !self.runs.has_task_ended() || !self.may_have_journals() {
            return Ok(());
        }
        let Err(error) = Box::pin(self.download_journals()).await else { return Ok(()) };

        sleep(RETRY_DELAY).await;
        Err(ExecutorError::Temporary(format!(
            "the journal of a mounted file is not saved: {error}; to go on without its changes, \
             remove the container with `docker rm`"
        )))
    }

    /// Gives a new container the saved journals of its files.
    pub(super) async fn deliver_journals(&self, container_id: &str) -> Result<(), ExecutorError> {
        for SingleFile { file, target } in self.single_files().await? {
            let Some((folder, name)) = target.rsplit_once('/') else { continue };
            let saved = file.saved_journals();
            if saved.is_empty() {
                continue;
            }

            let paths =
                Vec::from_iter(saved.iter().map(|path| path.to_string_lossy())).join(" and ");
            let failed = |error: &dyn std::fmt::Display| {
                ExecutorError::Failed(format!(
                    "cannot copy the journal of {target} into the container: {error}; to start \
                     without its changes, delete {paths}"
                ))
            };

            let name = name.to_owned();
            let packed = on_disk(move || file.pack_journals(&name)).await;
            let Some(archive) = packed.map_err(|error| failed(&error))? else { continue };

            match self.upload(container_id, format!("{folder}/"), archive.into()).await {
                Err(error @ EngineError::Refused { .. }) => return Err(failed(&error)),
                uploaded => uploaded?,
            }
        }
        Ok(())
    }

    /// Deletes the saved journals, because the new container runs with them. A second container must not get them too.
    pub(super) async fn forget_delivered_journals(&self) {
        let files = self.single_files().await.unwrap_or_default();
        files.iter().for_each(SingleFile::forget_journals);
    }

    fn journal_record(&self, creator: &str) -> Option<JournalRecord> {
        JournalRecord::load(&self.node.records.journals_path(creator))
    }

    /// Returns when the record of a container was last written.
    fn journal_record_time(&self, creator: &str) -> Option<SystemTime> {
        let record = fs::metadata(self.node.records.journals_path(creator)).ok()?;
        record.modified().ok()
    }

    fn store_journal_record(&self, record: &JournalRecord) -> Result<(), ExecutorError> {
        let path = self.node.records.journals_path(&self.creator());

        record.store(&path).map_err(|error| {
            ExecutorError::Temporary(format!("cannot write {}: {error}", path.display()))
        })
    }

    /// Copies all journals out of the container, and records that. Does nothing while the container runs.
    async fn download_journals(&self) -> Result<(), ExecutorError> {
        let mut times = BTreeMap::new();
        let Some(container) = self.look().await? else {
            return self.store_journal_record(&JournalRecord::Saved(times));
        };
        if container.is_running() {
            return Ok(());
        }

        let id = &container.status.container_id;
        let exit = container.finished.map_or(SystemTime::UNIX_EPOCH, SystemTime::from);
        let _placeholders = self.provide_placeholders(id).await?;

        for single in self.single_files().await? {
            let modified =
                single.file.modified_at_exit(exit).map_err(|error| single.unsaved(&error))?;

            for ending in JOURNAL_ENDINGS {
                if self.download_journal(id, &single, ending, modified).await? {
                    // If an operator has restored the file since the exit, no time of the file matches the journal.
                    times.insert(single.target.clone(), modified.unwrap_or(SystemTime::UNIX_EPOCH));
                }
            }
        }
        self.store_journal_record(&JournalRecord::Saved(times))
    }

    /// Returns whether the container has one journal of a file. Saves that journal if the file has not changed since the
    /// exit, so that `modified` is known.
    async fn download_journal(
        &self,
        container_id: &str,
        single: &SingleFile,
        ending: &'static str,
        modified: Option<SystemTime>,
    ) -> Result<bool, ExecutorError> {
        let path = format!("{}{ending}", single.target);
        let scratch = single.file.scratch_file().map_err(|error| single.unsaved(&error))?;

        let download = |docker: Docker| async move {
            let options = DownloadFromContainerOptions { path };
            let parts = docker.download_from_container(container_id, Some(options));
            write_archive(parts, scratch.into()).await
        };
        let mut archive = match self.node.engine.call(COPY_TIMEOUT, download).await {
            Err(error) if error.is_not_found() => return Ok(false),
            downloaded => downloaded?,
        };

        let Some(modified) = modified else {
            let path = &single.target;
            tracing::warn!(
                container_id,
                path,
                "file has changed since the exit, journal not saved"
            );
            return Ok(true);
        };

        let file = single.file.clone();
        let saved = on_disk(move || {
            archive.rewind()?;
            file.save_from_archive(ending, archive, modified)
        });
        saved.await.map_err(|error| single.unsaved(&error))
    }

    async fn upload(
        &self,
        container_id: &str,
        folder: String,
        archive: File,
    ) -> Result<(), EngineError> {
        let options = UploadToContainerOptions { path: folder, ..Default::default() };
        let upload = |docker: Docker| async move {
            let body = body_stream(read_archive(archive));
            docker.upload_to_container(container_id, Some(options), body).await
        };

        self.node.engine.call(COPY_TIMEOUT, upload).await
    }

    /// Returns the files whose journals would be lost with the container.
    async fn single_files(&self) -> Result<Vec<SingleFile>, ExecutorError> {
        let mut files = Vec::new();

        // A run is no service of its project, but works on the same files.
        let is_run_of_project =
            self.task.container().is_some_and(ContainerSpec::is_labelled_as_compose);
        let has_project_files = self.is_of_project() || is_run_of_project;
        let Some(spec) = self.task.spec.as_ref().filter(|_| has_project_files) else {
            return Ok(files);
        };

        for mount in spec.container().into_iter().flat_map(|container| &container.mounts) {
            let (folder, _name) = mount.target.rsplit_once('/').unwrap_or_default();
            let has_mounted_folder = spec.mount_around(folder).is_some();
            if mount.readonly || has_mounted_folder || mount.is_named_like_configuration() {
                continue;
            }

            if let Some(file) = self.journaled_file(mount).await? {
                files.push(SingleFile { file, target: mount.target.clone() });
            }
        }
        Ok(files)
    }

    /// Returns the source of a mount if it is a single file that this daemon can reach.
    async fn journaled_file(&self, mount: &Mount) -> Result<Option<JournaledFile>, ExecutorError> {
        if mount.project_part() == Some(FILE_NAME) {
            let volume = ReachableVolume::find(&self.node, &mount.source).await?;
            return Ok(volume.map(|volume| JournaledFile::in_folder(&volume.data_path())));
        }

        let is_local = matches!(self.node.config.engine, EngineAddress::Unix(_));
        if !is_local || mount.r#type() != Type::Bind || is_system_path(&mount.source) {
            return Ok(None);
        }

        let source = mount.source.clone();
        let store = self.node.journal_store();
        let found = spawn_blocking(move || JournaledFile::on_node(Path::new(&source), &store));
        Ok(found.await.unwrap_or_default())
    }
}

async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// Writes an archive from the engine to a file, and returns that file.
async fn write_archive(
    parts: impl Stream<Item = Result<Bytes, bollard::errors::Error>>,
    mut file: File,
) -> Result<fs::File, bollard::errors::Error> {
    let mut parts = parts.boxed_local();
    let mut bytes = 0;

    while let Some(part) = parts.try_next().await? {
        bytes += part.len();
        if bytes > JOURNAL_BYTES_MAX {
            let limit = JOURNAL_BYTES_MAX >> 30;
            return Err(io::Error::other(format!("a journal has at most {limit} GiB")).into());
        }
        file.write_all(&part).await?;
    }

    file.flush().await?;
    Ok(file.into_std().await)
}

/// Returns the parts of an archive. After an error they end early, so that the engine refuses the archive.
fn read_archive(file: File) -> impl Stream<Item = Bytes> {
    stream::unfold(file, |mut file| async move {
        let mut part = BytesMut::with_capacity(PART_BYTES);
        let bytes = file.read_buf(&mut part).await.ok()?;

        (bytes > 0).then(|| (part.freeze(), file))
    })
}
