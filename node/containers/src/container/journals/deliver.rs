//! Copies the saved journals of singly mounted files into a new container.

use actors_agent::agent::traits::ExecutorError;
use bollard::{Docker, body_stream, query_parameters::UploadToContainerOptions};
use futures_util::StreamExt;
use tokio::{io::duplex, task::spawn_blocking};
use tokio_util::io::{ReaderStream, SyncIoBridge};

use super::single_files::SingleFile;
use crate::{
    container::TaskContainer,
    engine::EngineError,
    mounts::journal_download::{COPY_TIMEOUT, PIPE_BYTES},
};

impl TaskContainer {
    /// Gives a new container the saved journals of its files.
    pub(in crate::container) async fn deliver_journals(
        &self,
        container_id: &str,
    ) -> Result<(), ExecutorError> {
        for single in self.single_files().await? {
            self.report_outdated_journals(&single);

            if !single.file.saved_journals().is_empty() {
                self.upload_journals(container_id, &single).await?;
            }
        }
        Ok(())
    }

    /// Deletes the saved journals, because the new container runs with them. A second container must not get them too.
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
