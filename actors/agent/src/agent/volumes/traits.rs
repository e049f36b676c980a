//! The trait for the volumes of this node: its CSI plugins, and its local volumes.

use std::collections::BTreeMap;

use actors_runtime::csi::PluginError;
use futures_util::future::LocalBoxFuture;
use protocol::{
    swarm::{
        ArchivePart, ExecOutput, ListLocalVolumesRequest, LocalVolume, RemoveLocalVolumeRequest,
        VolumeTransfer,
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

    /// Deletes a local volume with its data, unless a task uses it.
    fn remove_local(&self, request: RemoveLocalVolumeRequest) -> StorageFuture<()>;

    /// Measures, sends or receives a local volume. An incomplete archive leaves the volume as it
    /// was.
    fn transfer(
        &self,
        request: VolumeTransfer,
        parts: mpsc::Receiver<ArchivePart>,
        output: mpsc::Sender<ExecOutput>,
    ) -> StorageFuture<()>;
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
