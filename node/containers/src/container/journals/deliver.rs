//! Copies the saved journals of singly mounted files into a container that is about to start.

use actors_agent::agent::traits::ExecutorError;
use bollard::{Docker, body_stream, query_parameters::UploadToContainerOptions};
use futures_util::StreamExt;
use tokio::{io::duplex, task::spawn_blocking};
use tokio_util::io::{ReaderStream, SyncIoBridge};

use super::{record::JournalRecord, single_files::SingleFile};
use crate::{
    container::TaskContainer,
    engine::EngineError,
    mounts::journal_download::{COPY_TIMEOUT, PIPE_BYTES, empty_journals},
};

impl TaskContainer {
    /// Gives a new container the saved journals of its files.
    pub(in crate::container) async fn deliver_journals(
        &self,
        container_id: &str,
    ) -> Result<(), ExecutorError> {
        let singles = self.single_files().await?;
        for single in &singles {
            self.deliver_journals_of(container_id, single).await?;
        }

        for in_folder in self.files_in_folders(&singles).await {
            if in_folder.file.has_newer_journal_beside() {
                self.project_folders.add_remark(format!(
                    "{} has a newer journal beside it, so the saved one is kept in {}",
                    in_folder.target,
                    in_folder.file.journal_folder().path().display()
                ));
                continue;
            }

            // The journals now outlast the container, and a repetition must not overwrite what it adds to them.
            self.deliver_journals_of(container_id, &in_folder).await?;
            in_folder.forget_journals();
        }
        Ok(())
    }

    /// Replaces the journals in a container that has run before, if their file has changed since, or if another container has
    /// left newer ones.
    pub(in crate::container) async fn renew_journals(
        &self,
        container_id: &str,
    ) -> Result<(), ExecutorError> {
        let creator = self.creator();
        let Some(own_save) = self.journal_record_time(&creator) else { return Ok(()) };
        let Some(JournalRecord::Saved(mut times)) = self.journal_record(&creator) else {
            return Ok(());
        };

        let mut files = self.single_files().await?;
        files.retain(|single| {
            single.has_changed_since(&times) || single.file.has_journal_saved_after(own_save)
        });
        if files.is_empty() {
            return Ok(());
        }

        for single in &files {
            let has_own_journal = times.remove(&single.target).is_some();
            if has_own_journal {
                empty_journals(&self.node.engine, container_id, &single.target).await.map_err(
                    |error| {
                        ExecutorError::Temporary(format!(
                            "cannot empty the outdated journal of {}: {error}",
                            single.target
                        ))
                    },
                )?;
            }
            self.deliver_journals_of(container_id, single).await?;
        }
        self.store_journal_record(&JournalRecord::Saved(times))
    }

    async fn deliver_journals_of(
        &self,
        container_id: &str,
        single: &SingleFile,
    ) -> Result<(), ExecutorError> {
        self.report_outdated_journals(single);

        if single.file.saved_journals().is_empty() {
            return Ok(());
        }
        self.upload_journals(container_id, single).await
    }

    /// Deletes the saved journals, because the container runs with them. A second container must not get them too.
    pub(in crate::container) async fn forget_delivered_journals(&self) {
        let files = self.single_files().await.unwrap_or_default();
        files.iter().for_each(SingleFile::forget_journals);
    }

    /// Says in the status of the task where the journals are that would damage the present file.
    fn report_outdated_journals(&self, single: &SingleFile) {
        let target = &single.target;

        match single.file.set_aside_outdated_journals() {
            Ok(Some(folder)) => self.project_folders.add_remark(format!(
                "{target} has changed, so it starts without its journal, which is kept in {}",
                folder.display()
            )),
            Ok(None) => {}
            Err(error) => tracing::warn!(path = target, %error, "outdated journal not set aside"),
        }
    }

    async fn upload_journals(
        &self,
        container_id: &str,
        single: &SingleFile,
    ) -> Result<(), ExecutorError> {
        let Some((folder, name)) = single.target.rsplit_once('/') else { return Ok(()) };
        let (reader, writer) = duplex(PIPE_BYTES);

        let file = single.file.clone();
        let name = name.to_owned();
        let packing = spawn_blocking(move || file.pack_journals(&name, SyncIoBridge::new(writer)));

        let options = UploadToContainerOptions { path: format!("{folder}/"), ..Default::default() };
        let upload = |docker: Docker| async move {
            let parts = ReaderStream::new(reader).filter_map(async |part| part.ok());
            docker.upload_to_container(container_id, Some(options), body_stream(parts)).await
        };
        match self.node.engine.call(COPY_TIMEOUT, upload).await {
            Err(error @ EngineError::Refused { .. }) => return Err(undelivered(single, &error)),
            uploaded => uploaded?,
        }

        let packed = packing.await.unwrap_or_else(|panic| Err(panic.into()));
        packed.map_err(|error| undelivered(single, &error))
    }
}

fn undelivered(single: &SingleFile, error: &dyn std::fmt::Display) -> ExecutorError {
    let journals = single.file.saved_journals();
    let paths = Vec::from_iter(journals.iter().map(|path| path.to_string_lossy()));

    ExecutorError::Failed(format!(
        "cannot copy the journal of {} into the container: {error}; to start without its changes, \
         delete {}",
        single.target,
        paths.join(" and ")
    ))
}
