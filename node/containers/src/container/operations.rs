//! What a client can do with a container without a program in it: signal it, list its processes, and copy its files.

use std::{future::pending, time::Duration};

use actors_agent::agent::traits::{ExecStreams, ExecutorError};
use bollard::{
    Docker, body_stream,
    query_parameters::{
        ContainerArchiveInfoOptions, DownloadFromContainerOptions, KillContainerOptions,
        UploadToContainerOptions,
    },
};
use bytes::Bytes;
use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, LocalBoxStream},
};
use prost::Message;
use protocol::{
    exec::DATA_BYTES_MAX,
    swarm::{ContainerPath, ExecOutput, exec_output::Output, exec_start::Operation},
};
use tokio::sync::mpsc;

use super::TaskContainer;
use crate::{CALL_TIMEOUT, engine::answers};

/// How long a copy may take. The engine can neither show nor stop the container meanwhile.
const COPY_TIMEOUT: Duration = Duration::from_secs(3600);

/// The bit of a folder in the modes of Go.
const FOLDER_MODE: u32 = 1 << 31;

/// Who owns the files that are copied into a container.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FileOwner {
    OfArchive,
    /// The user of the container, as with `docker cp --archive`.
    User,
}

impl TaskContainer {
    /// Runs an operation until it ends, or its client is gone.
    pub(super) async fn operate(
        &self,
        operation: Operation,
        owner: FileOwner,
        streams: ExecStreams,
    ) -> Result<(), ExecutorError> {
        let ExecStreams { stdin, mut controls, output } = streams;

        let work = async {
            match operation {
                Operation::Signal(signal) => self.send_signal(signal).await,
                Operation::StopManner(manner) => {
                    self.shutdown.request_manner(manner);
                    Ok(())
                }
                Operation::ExaminePath(path) => {
                    send(&output, self.examine_path(path).await?.encode_to_vec().into()).await;
                    Ok(())
                }
                Operation::ListProcesses(_) => {
                    send(&output, self.list_processes().await?.into()).await;
                    Ok(())
                }
                Operation::ReadPath(path) => self.read_path(path, &output).await,
                Operation::WritePath(path) => self.write_path(path, owner, stdin).await,
            }
        };
        let departure = async { while controls.recv().await.is_some() {} };

        tokio::select! {
            biased;
            outcome = Box::pin(work) => outcome,
            () = departure => Err(ExecutorError::Failed("the client is gone".to_owned())),
        }
    }

    async fn container_id(&self) -> Result<String, ExecutorError> {
        let container = self.look().await?.ok_or_else(ExecutorError::not_running)?;
        Ok(container.status.container_id)
    }

    pub(super) async fn send_signal(&self, signal: String) -> Result<(), ExecutorError> {
        let id = &self.container_id().await?;

        let options = Some(KillContainerOptions { signal });
        let kill = |docker: Docker| async move { docker.kill_container(id, options).await };
        Ok(self.node.engine.call(CALL_TIMEOUT, kill).await?)
    }

    async fn list_processes(&self) -> Result<String, ExecutorError> {
        let target = format!("/containers/{}/top", self.container_id().await?);
        let table = crate::read(&self.node.engine, |docker| answers::get(docker, &target)).await?;

        let rows = [&table["Titles"]].into_iter().chain(answers::items(&table["Processes"]));
        Ok(rows.map(|row| Vec::from_iter(answers::texts(row)).join("\t") + "\n").collect())
    }

    async fn examine_path(&self, path: String) -> Result<ContainerPath, ExecutorError> {
        let id = &self.container_id().await?;
        let _placeholders = self.provide_placeholders(id).await?;

        let options = Some(ContainerArchiveInfoOptions { path });
        let examine =
            |docker: Docker| async move { docker.get_container_archive_info(id, options).await };
        match self.node.engine.call(CALL_TIMEOUT, examine).await {
            Ok(found) => Ok(ContainerPath {
                exists: true,
                is_folder: found.file_mode & FOLDER_MODE != 0,
                link_target: Some(found.link_target).filter(|target| !target.is_empty()),
            }),
            Err(error) if error.is_not_found() => Ok(ContainerPath::default()),
            Err(error) => Err(error.into()),
        }
    }

    async fn read_path(
        &self,
        path: String,
        output: &mpsc::Sender<ExecOutput>,
    ) -> Result<(), ExecutorError> {
        let id = &self.container_id().await?;
        let _placeholders = self.provide_placeholders(id).await?;

        let read = |docker: Docker| async move {
            let mut parts = docker
                .download_from_container(id, Some(DownloadFromContainerOptions { path }))
                .boxed();
            while let Some(part) = parts.try_next().await? {
                send(output, part).await;
            }
            Ok(())
        };
        Ok(self.node.engine.call(COPY_TIMEOUT, read).await?)
    }

    async fn write_path(
        &self,
        path: String,
        owner: FileOwner,
        mut archive: LocalBoxStream<'static, Bytes>,
    ) -> Result<(), ExecutorError> {
        let id = &self.container_id().await?;
        let _placeholders = self.provide_placeholders(id).await?;

        // The body of a request must be able to change threads, which the input cannot.
        let (sender, mut parts) = mpsc::channel(1);
        let body = body_stream(stream::poll_fn(move |context| parts.poll_recv(context)));
        let forward = async move {
            while let Some(part) = archive.next().await {
                sender.send(part).await.ok();
            }
            drop(sender);
            pending().await
        };

        let options = UploadToContainerOptions {
            path,
            no_overwrite_dir_non_dir: Some("true".to_owned()),
            copy_uidgid: (owner == FileOwner::User).then(|| "true".to_owned()),
        };
        let write = |docker: Docker| async move {
            docker.upload_to_container(id, Some(options), body).await
        };
        tokio::select! {
            biased;
            written = self.node.engine.call(COPY_TIMEOUT, write) => Ok(written?),
            never = forward => never,
        }
    }
}

/// If the client is gone, `operate` notices that.
async fn send(output: &mpsc::Sender<ExecOutput>, data: Bytes) {
    for part in data.chunks(DATA_BYTES_MAX) {
        output.send(Output::Stdout(data.slice_ref(part)).into()).await.ok();
    }
}
