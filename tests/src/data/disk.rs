//! The local volumes of a simulated node, with their content. Transfers between nodes are slow on purpose, so that
//! faults can interrupt them.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    fmt::Debug,
    future::ready,
    rc::Rc,
    time::Duration,
};

use actors::{
    agent::traits::{NodeStorage, StorageError, StorageFuture, TransferOutput, TransferResponse},
    csi::PluginError,
};
use futures_util::future::LocalBoxFuture;
use protocol::{
    local_volume::ArchiveChecksum,
    swarm::{
        ArchivePart, CopyIdentity, CopyReport, ListLocalVolumesRequest, LocalVolume,
        MarkCopyRequest, PauseReport, RemoveLocalVolumeRequest, VolumeTransfer,
        volume_transfer::Action,
    },
    wire::VolumeAssignment,
};
use tokio::{sync::mpsc, time::sleep};

/// How long a sync or the read of one part of an archive takes: long enough for faults to happen
/// meanwhile.
const DISK_TIME: Duration = Duration::from_millis(400);

/// Into how many parts the content of a volume is split.
const PARTS_MAX: usize = 3;

/// The sizes that the disk reports. Every volume seems to fit, so a full disk shows only during the
/// copy.
const VOLUME_BYTES: u64 = 1;
const FREE_BYTES: u64 = u64::MAX;

/// Answers the requests for which a real node runs restic.
pub trait SnapshotProgram: Debug {
    fn transfer(
        &self,
        disk: VolumeDisk,
        request: VolumeTransfer,
        parts: mpsc::Receiver<ArchivePart>,
        output: TransferOutput,
    ) -> StorageFuture<()>;
}

/// The local volumes of one node. Clones share the volumes. A real node refuses to hand over a
/// volume that is in use. This disk does not, so that a mistake of the leader shows as lost data.
#[derive(Clone, Debug, Default)]
pub struct VolumeDisk {
    /// The content of each volume.
    pub volumes: Rc<RefCell<BTreeMap<String, Vec<u8>>>>,
    /// The identity of each volume that is marked.
    pub identities: Rc<RefCell<BTreeMap<String, CopyIdentity>>>,
    /// Whether the disk fills up while it receives a volume.
    pub is_full: Rc<Cell<bool>>,
    /// Whether transfers make no progress, while the node stays connected.
    pub is_hung: Rc<Cell<bool>>,
    /// Whether a container outside the cluster uses the volumes.
    pub has_outside_user: Rc<Cell<bool>>,
    /// Only the nodes of simulations about backups have one.
    pub snapshot_program: Rc<OnceCell<Box<dyn SnapshotProgram>>>,
    /// The IDs of the tasks whose processes have each volume open.
    pub(super) users: Rc<RefCell<BTreeMap<String, Vec<String>>>>,
}

impl VolumeDisk {
    /// Waits for one read or sync, and for as long as the disk hangs.
    async fn access(&self) {
        sleep(DISK_TIME).await;
        while self.is_hung.get() {
            sleep(DISK_TIME).await;
        }
    }

    /// Whether a process had a volume open when the processes last wrote.
    pub fn is_open(&self, name: &str) -> bool {
        self.users.borrow().contains_key(name)
    }

    /// Deletes a volume, and with it its identity.
    pub fn delete(&self, name: &str) {
        self.volumes.borrow_mut().remove(name);
        self.identities.borrow_mut().remove(name);
    }

    /// Creates a volume without an identity, in place of any that has the name.
    pub fn replace(&self, name: &str, content: Vec<u8>) {
        self.delete(name);
        self.volumes.borrow_mut().insert(name.to_owned(), content);
    }

    /// Sends a volume slowly and in several parts, so that faults can interrupt the transfer.
    async fn send(self, name: String, output: TransferOutput) -> Result<(), StorageError> {
        let content = self.volumes.borrow()[&name].clone();
        let chunks = content.chunks(content.len() / PARTS_MAX + 1);
        let end_of_archive: &[u8] = &[];

        let mut checksum = ArchiveChecksum::default();
        for data in chunks.chain([end_of_archive]) {
            self.access().await;
            let part = checksum.part(data.to_vec().into());
            output.send(TransferResponse::Archive(part)).await?;
        }
        Ok(())
    }

    /// Stores a volume once its whole archive has arrived. Fails if the disk is full or the archive
    /// breaks off.
    async fn receive(
        self,
        name: String,
        mut parts: mpsc::Receiver<ArchivePart>,
    ) -> Result<(), StorageError> {
        let mut content = Vec::new();
        let mut checksum = ArchiveChecksum::default();

        while let Some(part) = parts.recv().await {
            if self.is_full.get() {
                break;
            }
            content.extend_from_slice(&part.data);

            let is_complete = checksum.verify(&part).expect("the leader passes on all parts");
            if is_complete {
                // The two pauses leave time for a fault before the copy is stored, and for a fault
                // between the storing and the answer to the leader.
                self.access().await;
                self.replace(&name, content);
                self.access().await;
                return Ok(());
            }
        }

        // For simplicity, an archive that breaks off gets the same error as a full disk.
        Err(StorageError("no space left on device".to_owned()))
    }
}

impl NodeStorage for VolumeDisk {
    /// Returns no published cluster volumes, because this disk has only local volumes.
    fn recorded(&self) -> Result<Vec<VolumeAssignment>, StorageError> {
        Ok(Vec::new())
    }

    /// Never called: only cluster (CSI) volumes are published, and these simulations have none.
    fn publish(
        &self,
        _: VolumeAssignment,
        _: BTreeMap<String, String>,
    ) -> StorageFuture<(), PluginError> {
        unreachable!("it has no cluster volumes")
    }

    /// Never called: only cluster (CSI) volumes are unpublished, and these simulations have none.
    fn unpublish(&self, _: VolumeAssignment) -> StorageFuture<(), PluginError> {
        unreachable!("it has no cluster volumes")
    }

    /// Never called: the agent asks only for the paths of cluster (CSI) volumes, and these simulations have none.
    fn path(&self, _: &VolumeAssignment) -> String {
        unreachable!("it has no cluster volumes")
    }

    /// Lists all volumes, whatever the request asks for. While `has_outside_user` is set, each is
    /// reported as used by `outsider`, a container that the cluster does not manage. No volume names an executor,
    /// because processes and containers share this disk.
    fn list_local(
        &self,
        _: ListLocalVolumesRequest,
    ) -> LocalBoxFuture<'static, (Vec<LocalVolume>, Result<(), StorageError>)> {
        let outside_containers =
            if self.has_outside_user.get() { vec!["outsider".to_owned()] } else { Vec::new() };
        let users = self.users.borrow();
        let describe = |name: &String| LocalVolume {
            is_open: users.contains_key(name),
            task_ids: users.get(name).cloned().unwrap_or_default(),
            name: name.clone(),
            identity: self.identities.borrow().get(name).cloned(),
            can_be_marked: true,
            driver: "local".into(),
            outside_containers: outside_containers.clone(),
            ..Default::default()
        };

        let listed = self.volumes.borrow().keys().map(describe).collect();
        Box::pin(ready((listed, Ok(()))))
    }

    fn report_copy(&self, volume: String, _: String) -> StorageFuture<CopyReport> {
        let exists = self.volumes.borrow().contains_key(&volume);
        let identity = self.identities.borrow().get(&volume).cloned();
        Box::pin(ready(Ok(CopyReport { exists, can_be_marked: exists, identity })))
    }

    fn mark_copy(&self, request: MarkCopyRequest) -> StorageFuture<()> {
        let mark = request.identity.unwrap_or_default();
        let exists = self.volumes.borrow().contains_key(&request.volume);

        let mut identities = self.identities.borrow_mut();
        if exists && mark.can_replace(identities.get(&request.volume)) {
            identities.insert(request.volume, mark);
        }
        Box::pin(ready(Ok(())))
    }

    /// Deletes a volume even if it is in use, so that a wrong request from the leader shows as lost data.
    fn remove_local(&self, request: RemoveLocalVolumeRequest) -> StorageFuture<()> {
        self.delete(&request.name);
        Box::pin(ready(Ok(())))
    }

    /// Does this node's part in the move of a volume: sends it, receives it, or reports a size. The
    /// sizes are constants with which every volume seems to fit, so that a full disk fails in the
    /// middle of a copy.
    fn transfer(
        &self,
        request: VolumeTransfer,
        parts: mpsc::Receiver<ArchivePart>,
        output: TransferOutput,
    ) -> StorageFuture<()> {
        if request.snapshot.is_some() || request.source.is_some() {
            let program = self.snapshot_program.get().expect("the cluster makes no backups");
            return program.transfer(self.clone(), request, parts, output);
        }

        let action = request.action();
        let name = request.volume.unwrap_or_default().name;

        match action {
            Action::Send | Action::SendLive => Box::pin(self.clone().send(name, output)),
            Action::Receive => Box::pin(self.clone().receive(name, parts)),
            Action::Measure => Box::pin(report_size(VOLUME_BYTES, output)),
            Action::MeasureSpace => Box::pin(report_size(FREE_BYTES, output)),
            Action::SendPaused => Box::pin(refuse_pause(output)),
        }
    }
}

/// Answers the leader's question about the size of a volume or about the free space.
async fn report_size(bytes: u64, output: TransferOutput) -> Result<(), StorageError> {
    output.send(TransferResponse::ByteCount(bytes)).await
}

/// Simulated tasks cannot be paused, so the leader stops them.
async fn refuse_pause(output: TransferOutput) -> Result<(), StorageError> {
    let report = PauseReport { obstacle: "the node is simulated".to_owned(), ..Default::default() };
    output.send(TransferResponse::Pause(report)).await
}
