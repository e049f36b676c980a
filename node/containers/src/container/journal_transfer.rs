//! Copies the journals of singly mounted files out of a container whose task has ended, and into the next container.

use std::{
    fs,
    io::{self, Seek},
    path::Path,
    time::Duration,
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
    wire::{Mount, mount::Type},
};
use tokio::{
    fs::File,
    io::{AsyncReadExt, AsyncWriteExt},
    task::spawn_blocking,
};

use super::TaskContainer;
use crate::{
    engine::{EngineAddress, EngineError},
    mounts::journals::{JOURNAL_ENDINGS, JournaledFile},
    sent_folder::parts::ReachableVolume,
};

/// The size of the largest journal that is saved.
const JOURNAL_BYTES_MAX: usize = 4 << 30;

/// How long the copy of one journal may take.
const COPY_TIMEOUT: Duration = Duration::from_secs(600);

/// How much of an archive is sent to the engine at once.
const PART_BYTES: usize = 64 << 10;

/// A writable file that the container mounts without its folder.
struct SingleFile {
    file: JournaledFile,
    /// The path in the container.
    target: String,
}

impl TaskContainer {
    /// Records that the container is about to run, so that its journals are saved at the end of its task. They are
    /// saved only once, because a later container may have newer ones.
    pub(super) async fn expect_journals(&self) -> Result<(), ExecutorError> {
        if self.single_files().await?.is_empty() {
            return Ok(());
        }

        let mark = self.node.records.journals_mark_path(&self.creator());
        fs::write(&mark, "").map_err(|error| {
            ExecutorError::Temporary(format!("cannot write {}: {error}", mark.display()))
        })
    }

    /// Whether the container has run on a singly mounted file, and its journals have not been saved since.
    pub(super) fn may_have_journals(&self) -> bool {
        self.node.records.journals_mark_path(&self.creator()).exists() && !self.has_successor()
    }

    /// Saves the journals if the task has ended. It waits for an engine that is down, because no successor may start
    /// without the journals.
    pub(crate) async fn save_journals(&self) {
        while self.runs.has_task_ended() && self.may_have_journals() {
            match Box::pin(self.download_journals()).await {
                Err(ExecutorError::Temporary(_)) if !self.node.is_engine_answering().await => {
                    self.node.await_engine().await;
                    continue;
                }
                Err(error) => tracing::error!(task_id = self.task.id, %error, "journals not saved"),
                Ok(()) => {}
            }

            fs::remove_file(self.node.records.journals_mark_path(&self.creator())).ok();
            return;
        }
    }

    /// Gives a new container the saved journals of its files.
    pub(super) async fn deliver_journals(&self, container_id: &str) -> Result<(), ExecutorError> {
        for SingleFile { file, target } in self.single_files().await? {
            let Some((folder, name)) = target.rsplit_once('/') else { continue };
            let Some(saved) = file.saved_journals().pop() else { continue };
            let failed = |error: &dyn std::fmt::Display| {
                ExecutorError::Failed(format!(
                    "cannot copy the journal of {target} into the container: {error}; to start \
                     without its changes, delete {}",
                    saved.display()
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

    /// Deletes the saved journals, because the running container has them now. A second container must not get them too.
    pub(super) async fn forget_saved_journals(&self) {
        for SingleFile { file, target } in self.single_files().await.unwrap_or_default() {
            if let Err(error) = file.forget_journals() {
                tracing::warn!(task_id = self.task.id, target, %error, "saved journal not deleted");
            }
        }
    }

    async fn download_journals(&self) -> Result<(), ExecutorError> {
        let Some(container) = self.look().await? else { return Ok(()) };
        let Some(finished) = container.finished.filter(|_| container.has_ended_before) else {
            return Ok(());
        };

        let id = &container.status.container_id;
        let _placeholders = self.provide_placeholders(id).await?;

        for SingleFile { file, target } in self.single_files().await? {
            // An operator may have restored the file since `docker stop`. The journal would damage it.
            if file.has_changed_since(finished.into()).map_err(|error| unsaved(&target, &error))? {
                continue;
            }

            for ending in JOURNAL_ENDINGS {
                self.download_journal(id, &file, &target, ending).await?;
            }
        }
        Ok(())
    }

    /// Saves one journal of the file at `target`, if the container has it.
    async fn download_journal(
        &self,
        container_id: &str,
        file: &JournaledFile,
        target: &str,
        ending: &'static str,
    ) -> Result<(), ExecutorError> {
        let path = format!("{target}{ending}");
        let scratch = file.scratch_file().map_err(|error| unsaved(target, &error))?;

        let download = |docker: Docker| async move {
            let options = DownloadFromContainerOptions { path };
            let parts = docker.download_from_container(container_id, Some(options));
            write_archive(parts, scratch.into()).await
        };
        let archive = match self.node.engine.call(COPY_TIMEOUT, download).await {
            Err(error) if error.is_not_found() => return Ok(()),
            downloaded => downloaded?,
        };

        let file = file.clone();
        let saved = on_disk(move || {
            let mut archive = archive;
            archive.rewind()?;
            file.save_from_archive(ending, archive)
        });
        saved.await.map_err(|error| unsaved(target, &error))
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
        let Some(spec) = self.task.spec.as_ref().filter(|_| self.is_of_project()) else {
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

fn unsaved(target: &str, error: &io::Error) -> ExecutorError {
    ExecutorError::Failed(format!("cannot save the journal of {target}: {error}"))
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
