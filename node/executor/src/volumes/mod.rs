//! The volumes of this node: those of the cluster, and the local ones of both executors.

mod archive;
mod carrier;
mod contents;
mod delivery;
mod end_mark;
mod foreign;
mod identity;
pub mod mirror;
mod paused_copy;
mod project_data;
mod project_paths;
mod receive;
mod sent_image;
mod snapshot;
mod staging;
mod transfer;
mod unchanged;
mod usage;

pub(crate) use usage::measure_all;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    rc::Rc,
    sync::Arc,
};

use actors_agent::agent::traits::{NodeStorage, StorageError, StorageFuture, TransferOutput};
use actors_runtime::{csi::PluginError, supervision::Tree};
use futures_util::future::LocalBoxFuture;
use node_os::background::supervise;
use node_restic::Programs;
use protocol::{
    local_volume::{DOCKER, PROCESS, is_name},
    swarm::{
        ArchivePart, CompareFolderRequest, CopyReport, FolderComparison, ListLocalVolumesRequest,
        LocalVolume, MarkCopyRequest, NodeObjects, RemoveLocalVolumeRequest, VolumeTransfer,
    },
    wire::VolumeAssignment,
};
use tokio::sync::{Semaphore, mpsc};

use self::{delivery::SnapshotRestores, mirror::MirrorStore, usage::VolumeMeter};
use super::{
    ClusterVolumes, ExecutorKind, ProcessExecutor,
    docker::{DockerExecutor, EngineVolumes},
    process::ProcessVolumes,
};

/// The executor in a request that names none.
const ANY_EXECUTOR: &str = "";

/// The adapter for the agent's `NodeStorage`. Clones share it.
#[derive(Clone)]
pub struct NodeVolumes {
    pub(super) cluster: Rc<ClusterVolumes>,
    processes: ProcessVolumes,
    meter: VolumeMeter,
    /// `None` on a node that runs no containers.
    containers: Option<EngineVolumes>,
    /// One permit: the node receives one volume at a time.
    receiving: Arc<Semaphore>,
    /// One permit: the node pauses containers for one backup at a time.
    pausing: Arc<Semaphore>,
    mirrors: MirrorStore,
    /// `None` on a node that handles no snapshots.
    restic: Option<Programs>,
    snapshot_restores: SnapshotRestores,
}

impl NodeVolumes {
    /// Combines the cluster volumes with the local ones of the executors. Backups keep their mirrors in `mirror_folder`.
    pub fn new(
        kind: ExecutorKind,
        cluster: ClusterVolumes,
        processes: &ProcessExecutor,
        containers: &DockerExecutor,
        mirror_folder: PathBuf,
    ) -> Self {
        let containers = (kind != ExecutorKind::Process).then(|| containers.volumes(kind));
        Self::of_executors(cluster, processes.volumes(), containers, mirror_folder)
    }

    fn of_executors(
        cluster: ClusterVolumes,
        processes: ProcessVolumes,
        containers: Option<EngineVolumes>,
        mirror_folder: PathBuf,
    ) -> Self {
        Self {
            cluster: Rc::new(cluster),
            processes,
            meter: VolumeMeter::new(),
            containers,
            receiving: Arc::new(Semaphore::new(1)),
            pausing: Arc::new(Semaphore::new(1)),
            mirrors: MirrorStore::new(mirror_folder),
            restic: None,
            snapshot_restores: SnapshotRestores::default(),
        }
    }

    /// Lets the node store and restore snapshots.
    #[must_use]
    pub fn with_restic(self, programs: Programs) -> Self {
        Self { restic: Some(programs), ..self }
    }

    fn restic(&self) -> Result<&Programs, StorageError> {
        self.restic.as_ref().ok_or_else(|| StorageError("it handles no snapshots".to_owned()))
    }

    /// Starts a child of `tree` that deletes the mirrors which are idle, or whose disk needs the space.
    pub fn supervise(&self, tree: &Tree) {
        let mirrors = self.mirrors.clone();
        supervise(tree, "mirror-sweeper", move || mirrors.clone().keep_sweeping());
    }

    /// Returns the volumes of the engine, or fails on a node that runs no containers.
    fn engine(&self) -> Result<&EngineVolumes, StorageError> {
        self.containers.as_ref().ok_or_else(|| StorageError(format!("it has no executor {DOCKER}")))
    }

    async fn add_data_paths(&self, volumes: &mut [LocalVolume]) {
        let Some(containers) = &self.containers else { return };

        for volume in volumes.iter_mut().filter(|volume| volume.executor == DOCKER) {
            volume.data_paths = containers.data_paths(volume).await;
        }
    }

    /// Lists the volumes of one executor, or of both for [`ANY_EXECUTOR`]. Volumes that no task has
    /// created are listed only if they are in `names`. If an executor fails, its error is returned
    /// beside the volumes of the other.
    async fn list(
        &self,
        executor: &str,
        names: &BTreeSet<&str>,
    ) -> (Vec<LocalVolume>, Result<(), StorageError>) {
        let mut lists = Vec::new();
        if executor != DOCKER {
            lists.push((PROCESS, self.processes.list()));
        }
        if let Some(containers) = &self.containers
            && executor != PROCESS
        {
            lists.push((DOCKER, containers.list(names).await));
        }

        let mut volumes = Vec::new();
        let mut result = Ok(());
        for (executor, list) in lists {
            let named = |volume| LocalVolume { executor: executor.to_owned(), ..volume };
            match list {
                Ok(list) => volumes.extend(list.into_iter().map(named)),
                Err(error) => result = result.and(Err(error)),
            }
        }
        (volumes, result)
    }

    /// Lists the volumes that tasks have created and those in `names`, and fails if any executor that is asked
    /// fails. The caller can therefore conclude that a volume in `names` which is not listed does not exist.
    async fn list_completely(
        &self,
        executor: &str,
        names: &BTreeSet<&str>,
    ) -> Result<Vec<LocalVolume>, StorageError> {
        let (volumes, result) = self.list(executor, names).await;
        result?;
        Ok(volumes)
    }

    /// Deletes a local volume, if the request names exactly one and nothing uses it.
    async fn remove(&self, request: RemoveLocalVolumeRequest) -> Result<(), StorageError> {
        let RemoveLocalVolumeRequest { name, executor, node_id, is_adopted } = request;
        if ![ANY_EXECUTOR, PROCESS, DOCKER].contains(&&*executor) {
            let text = format!("unknown executor {executor}: must be {PROCESS} or {DOCKER}");
            return Err(StorageError(text));
        }

        // A volume that no task has created may be removed only if tasks have used it, which the leader says with
        // `is_adopted`.
        let adopted = if is_adopted { BTreeSet::from([name.as_str()]) } else { BTreeSet::new() };
        let mut volumes = self.list_completely(&executor, &adopted).await?;
        volumes.retain(|volume| volume.name == name);

        let removed = match (&volumes[..], &self.containers) {
            ([], _) => Err(StorageError(format!("volume {name} not found"))),
            ([volume], _) if !volume.task_ids.is_empty() => {
                Err(StorageError::in_use(&name, &volume.task_ids))
            }
            ([volume], _) if !volume.containers.is_empty() => Err(StorageError(format!(
                "volume {name} is in use by container {}: remove it first, or its service if it \
                 belongs to an ended task",
                volume.containers[0]
            ))),
            ([volume], Some(containers)) if volume.executor == DOCKER => {
                containers.remove(name.clone()).await
            }
            ([_], _) => self.processes.remove(&name).await,
            _ => Err(StorageError(format!(
                "processes and containers each have a volume {name}: select one with --executor"
            ))),
        };
        removed.inspect(|()| {
            identity::forget(&volumes[0]);
            self.mirrors.forget(&volumes[0]);
            let executor = &volumes[0].executor;
            tracing::info!(node_id, volume = name, executor, "local volume deleted");
        })
    }
}

impl NodeStorage for NodeVolumes {
    fn recorded(&self) -> Result<Vec<VolumeAssignment>, StorageError> {
        self.cluster.recorded()
    }

    fn publish(
        &self,
        volume: VolumeAssignment,
        secrets: BTreeMap<String, String>,
    ) -> StorageFuture<(), PluginError> {
        let cluster = self.cluster.clone();
        Box::pin(async move { cluster.publish(volume, secrets).await })
    }

    fn unpublish(&self, volume: VolumeAssignment) -> StorageFuture<(), PluginError> {
        let cluster = self.cluster.clone();
        Box::pin(async move { cluster.unpublish(volume).await })
    }

    fn path(&self, volume: &VolumeAssignment) -> String {
        self.cluster.folder_of(&volume.id).unwrap_or_default().display().to_string()
    }

    /// Measures, sends or receives a local volume for the leader. The future gets a clone, because it must not
    /// borrow `self`.
    fn transfer(
        &self,
        request: VolumeTransfer,
        parts: mpsc::Receiver<ArchivePart>,
        output: TransferOutput,
    ) -> StorageFuture<()> {
        let volumes = self.clone();
        Box::pin(async move { volumes.run_transfer(request, parts, output).await })
    }

    /// Lists the volumes that tasks have created and the volumes in `request.names`, or with `only_names`
    /// just the named volumes. The error of one executor is returned beside the volumes of the other.
    fn list_local(
        &self,
        request: ListLocalVolumesRequest,
    ) -> LocalBoxFuture<'static, (Vec<LocalVolume>, Result<(), StorageError>)> {
        let volumes = self.clone();
        Box::pin(async move {
            if !request.used_places_of.is_empty() {
                return match Box::pin(volumes.list_project_data(&request.used_places_of)).await {
                    Ok(found) => (found, Ok(())),
                    Err(error) => (Vec::new(), Err(error)),
                };
            }
            if !request.project_paths.is_empty() {
                let listed = if request.only_folder_states {
                    volumes.list_folder_states(request.project_paths).await
                } else {
                    volumes.list_paths(request.project_paths).await
                };
                return match listed {
                    Ok(found) => (found, Ok(())),
                    Err(error) => (Vec::new(), Err(error)),
                };
            }

            let names = request.names.iter().map(String::as_str).collect();
            let (mut found, result) = volumes.list(ANY_EXECUTOR, &names).await;
            if request.only_names {
                found.retain(|volume| names.contains(&*volume.name));
            }
            if request.with_usage {
                volumes.meter.add_usage(&mut found).await;
            }
            if request.with_data_paths {
                volumes.add_data_paths(&mut found).await;
            }
            let identified = identity::add_identities(&mut found).await;
            (found, result.and(identified))
        })
    }

    fn report_copy(&self, volume: String, executor: String) -> StorageFuture<CopyReport> {
        let volumes = self.clone();
        Box::pin(async move { volumes.report(&volume, &executor).await })
    }

    fn mark_copy(&self, request: MarkCopyRequest) -> StorageFuture<()> {
        let volumes = self.clone();
        Box::pin(async move {
            match &request.accepted_path {
                Some(path) => {
                    let containers = volumes.engine()?;
                    containers.reinstate_originals_around(path).await?;
                    containers.accept_folder(path).await
                }
                None => volumes.mark(request).await,
            }
        })
    }

    fn compare_folder(
        &self,
        request: CompareFolderRequest,
        listing: mpsc::Receiver<ArchivePart>,
    ) -> StorageFuture<FolderComparison> {
        let containers = self.containers.clone().filter(|_| is_name(&request.volume));
        Box::pin(async move {
            let missing =
                || StorageError(format!("it has no volume {} of containers", request.volume));
            containers.ok_or_else(missing)?.compare_folder(request, listing).await
        })
    }

    fn find_in_engine(&self, wanted: NodeObjects) -> StorageFuture<NodeObjects> {
        let volumes = self.clone();
        Box::pin(async move {
            let Some(containers) = &volumes.containers else { return Ok(NodeObjects::default()) };

            let volume_paths =
                volumes.find_files(wanted.volume_paths.keys().cloned().collect()).await;
            Ok(NodeObjects { volume_paths, ..containers.find_objects(wanted).await? })
        })
    }

    fn remove_local(&self, request: RemoveLocalVolumeRequest) -> StorageFuture<()> {
        let volumes = self.clone();
        Box::pin(async move { volumes.remove(request).await })
    }
}
