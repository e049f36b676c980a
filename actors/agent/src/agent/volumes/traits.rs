//! The trait for the volumes of this node: its CSI plugins, and its local volumes.

use std::collections::BTreeMap;

use actors_runtime::csi::PluginError;
use futures_util::future::LocalBoxFuture;
use protocol::{
    swarm::{
        ArchivePart, CompareFolderRequest, CopyReport, ExecOutput, FolderComparison,
        FolderOriginal, ListLocalVolumesRequest, LocalVolume, MarkCopyRequest, NodeObjects,
        PauseReport, RemoveLocalVolumeRequest, SnapshotReport, VolumeTransfer, exec_output::Output,
    },
    wire::VolumeAssignment,
};
use tokio::sync::mpsc;

/// The result of an operation on volumes.
pub type StorageFuture<T, E = StorageError> = LocalBoxFuture<'static, Result<T, E>>;

/// The volumes of this node. Used only on the agent's thread.
pub trait NodeStorage: 'static {
    /// Returns the cluster volumes that this daemon or an earlier one has begun to publish, and has
    /// not unpublished.
    fn recorded(&self) -> Result<Vec<VolumeAssignment>, StorageError>;

    /// Records a cluster volume, then has its plugin stage and publish it. Can be repeated.
    fn publish(
        &self,
        volume: VolumeAssignment,
        secrets: BTreeMap<String, String>,
    ) -> StorageFuture<(), PluginError>;

    /// Has the plugin unpublish and unstage a recorded volume, then deletes the record. Deletes no
    /// data, and can be repeated.
    fn unpublish(&self, volume: VolumeAssignment) -> StorageFuture<(), PluginError>;

    /// Returns the directory below which a cluster volume is mounted, for the operator.
    fn path(&self, volume: &VolumeAssignment) -> String;

    /// Returns the local volumes, and why some may be missing.
    fn list_local(
        &self,
        request: ListLocalVolumesRequest,
    ) -> LocalBoxFuture<'static, (Vec<LocalVolume>, Result<(), StorageError>)>;

    /// Says whether an executor has a local volume, and with which identity.
    fn report_copy(&self, volume: String, executor: String) -> StorageFuture<CopyReport>;

    /// Durably gives a local volume an identity, unless it has a later one. The identity ends with the content.
    fn mark_copy(&self, request: MarkCopyRequest) -> StorageFuture<()>;

    /// Compares a volume with the folder that `swarmctl up` has sent into it. By default, the node cannot tell.
    fn compare_folder(
        &self,
        _: CompareFolderRequest,
        _listing: mpsc::Receiver<ArchivePart>,
    ) -> StorageFuture<FolderComparison> {
        Box::pin(async { Ok(FolderComparison::default()) })
    }

    /// Returns those of some images, networks and containers that the engine has. By default, the node has no engine.
    fn find_in_engine(&self, _: NodeObjects) -> StorageFuture<NodeObjects> {
        Box::pin(async { Ok(NodeObjects::default()) })
    }

    /// Deletes a local volume with its data, unless a task uses it.
    fn remove_local(&self, request: RemoveLocalVolumeRequest) -> StorageFuture<()>;

    /// Measures, sends or receives a local volume. An incomplete archive leaves the volume as it
    /// was.
    fn transfer(
        &self,
        request: VolumeTransfer,
        parts: mpsc::Receiver<ArchivePart>,
        output: TransferOutput,
    ) -> StorageFuture<()>;
}

/// One message of a node's answer to a [`VolumeTransfer`].
pub enum TransferResponse {
    /// The size of a volume, or the free space for it.
    ByteCount(u64),
    /// The next part of the archive of a volume.
    Archive(ArchivePart),
    /// The new volume that has taken the earlier content of a received volume.
    SetAside(Box<LocalVolume>),
    /// Whether volumes were copied in a pause of their writers.
    Pause(PauseReport),
    /// What has become of the original of a moved folder.
    Original(Box<FolderOriginal>),
    /// restic has stored a snapshot, or has restored all files of one.
    Snapshot(SnapshotReport),
}

/// Carries the answer to a [`VolumeTransfer`] to the leader, and hides its encoding from the storage.
pub struct TransferOutput(mpsc::Sender<ExecOutput>);

impl TransferOutput {
    /// Answers in the exec session that has brought the request.
    pub fn new(session: mpsc::Sender<ExecOutput>) -> Self {
        Self(session)
    }

    /// Sends a response at the leader's pace. Fails if the leader has ended the call.
    pub async fn send(&self, response: TransferResponse) -> Result<(), StorageError> {
        let output = match response {
            TransferResponse::ByteCount(bytes) => Output::ByteCount(bytes),
            TransferResponse::Archive(part) => Output::Archive(part),
            TransferResponse::SetAside(volume) => Output::Volume(*volume),
            TransferResponse::Pause(report) => Output::Pause(report),
            TransferResponse::Original(original) => Output::Original(original),
            TransferResponse::Snapshot(report) => Output::Snapshot(report),
        };

        let sent = self.0.send(output.into()).await;
        sent.map_err(|_| StorageError("the leader has ended the call".to_owned()))
    }
}

/// Why an operation on volumes failed, for the operator.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct StorageError(pub String);

impl StorageError {
    /// The refusal to remove a local volume that tasks use.
    pub fn in_use(volume: &str, task_ids: &[String]) -> Self {
        let first = task_ids.first().map_or("", String::as_str);
        Self(format!(
            "volume {volume} is in use by task {first}: remove or update its service first"
        ))
    }
}
