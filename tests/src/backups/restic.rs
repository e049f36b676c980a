//! The part of a simulated node in snapshots and restores. Its traffic passes through the real relay of the leader. A real
//! node refuses a volume that is in use. This one does not, so that a mistake of the leader shows in the data.

use std::{
    cell::{RefCell, RefMut},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use actors::agent::traits::{StorageError, StorageFuture, TransferOutput, TransferResponse};
use prost::Message;
use protocol::swarm::{
    ArchivePart, LocalVolume, PauseReport, SnapshotOrder, SnapshotReport, SnapshotSource,
    VolumeTransfer, snapshot_order::Writers,
};
use tokio::{sync::mpsc, time::sleep};

use super::{
    application::UNMIRRORED_VOLUME,
    destination::{ResticRequest, Snapshot},
};
use crate::data::{SnapshotProgram, VolumeDisk};

/// How long a step on the disk takes: long enough for tasks to write, and for faults to happen meanwhile.
const DISK_TIME: Duration = Duration::from_millis(400);

/// What goes wrong whenever a node is told to save a volume.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CaptureFault {
    /// The disk hangs, also for restores.
    Hangs,
    /// A container starts during each pause.
    PauseIsDisturbed,
    /// restic stores a snapshot, and then exits with 3.
    LacksFiles,
    /// The node also stores a snapshot that the leader has not ordered.
    AddsSnapshot,
    /// The node stores nothing, and reports an ID that it has made up.
    InventsId,
    /// The node stores nothing, and reports the last snapshot as a new one.
    RepeatsId,
    /// The node reports the last snapshot as a defective one, to have the leader delete it.
    CondemnsSnapshot,
    /// The same, with the ID in capital letters.
    CondemnsInCapitals,
}

/// What the leader has had a node do.
#[derive(Debug)]
pub(super) struct NodeEvent {
    pub(super) node: &'static str,
    pub(super) kind: NodeEventKind,
}

#[derive(Debug)]
pub(super) enum NodeEventKind {
    Ordered(SnapshotOrder),
    /// The node is told where to find the content of a volume.
    Sourced {
        volume: String,
        source: SnapshotSource,
    },
    /// The node has put that content in the place of the volume.
    Replaced {
        volume: String,
        snapshot_id: String,
    },
}

/// What the nodes of one cluster share with the simulation.
#[derive(Debug, Default)]
pub(super) struct NodeJournal {
    pub(super) events: Vec<NodeEvent>,
    /// By the names of volumes.
    pub(super) faults: BTreeMap<&'static str, CaptureFault>,
}

/// restic on one node. Each running transfer has a clone of the journal, so the references to that count the transfers.
#[derive(Debug)]
pub(super) struct NodeRestic {
    pub(super) node: &'static str,
    pub(super) journal: Rc<RefCell<NodeJournal>>,
}

impl SnapshotProgram for NodeRestic {
    fn transfer(
        &self,
        disk: VolumeDisk,
        request: VolumeTransfer,
        parts: mpsc::Receiver<ArchivePart>,
        output: TransferOutput,
    ) -> StorageFuture<()> {
        let journal = self.journal.clone();
        let transfer = Transfer { node: self.node, journal, disk, parts, output };
        let volume = request.volume.unwrap_or_default().name;

        match (request.snapshot, request.source) {
            (Some(order), _) => Box::pin(transfer.save(*order)),
            (None, source) => {
                Box::pin(transfer.restore(volume, *source.unwrap_or_default(), request.aside_name))
            }
        }
    }
}

struct Transfer {
    node: &'static str,
    journal: Rc<RefCell<NodeJournal>>,
    disk: VolumeDisk,
    parts: mpsc::Receiver<ArchivePart>,
    output: TransferOutput,
}

impl Transfer {
    fn journal(&self) -> RefMut<'_, NodeJournal> {
        self.journal.borrow_mut()
    }

    fn note(&self, kind: NodeEventKind) {
        self.journal().events.push(NodeEvent { node: self.node, kind });
    }

    fn fault_of(&self, volume: &str) -> Option<CaptureFault> {
        self.journal().faults.get(volume).copied()
    }

    async fn access(&self, volume: &str) {
        sleep(DISK_TIME).await;
        while self.fault_of(volume) == Some(CaptureFault::Hangs) {
            sleep(DISK_TIME).await;
        }
    }

    async fn next_part(&mut self) -> Result<ArchivePart, StorageError> {
        self.parts.recv().await.ok_or_else(|| StorageError("the relay has ended".to_owned()))
    }

    /// Sends a request to the repository, and returns the response.
    async fn ask(&mut self, request: ResticRequest) -> Result<Snapshot, StorageError> {
        let part = ArchivePart { data: request.encode_to_vec().into(), ..Default::default() };
        self.output.send(TransferResponse::Archive(part)).await?;

        Ok(Snapshot::decode(self.next_part().await?.data).expect("a response fits into one part"))
    }

    /// Adds a snapshot to the repository, and returns its ID.
    async fn upload(&mut self, password: &str, snapshot: Snapshot) -> Result<String, StorageError> {
        let password = password.to_owned();
        let request = ResticRequest { password, added: Some(snapshot), ..Default::default() };

        Ok(self.ask(request).await?.id)
    }

    async fn download(&mut self, password: &str, id: &str) -> Result<Snapshot, StorageError> {
        let password = password.to_owned();

        self.ask(ResticRequest { password, added: None, read_id: id.to_owned() }).await
    }

    async fn save(mut self, order: SnapshotOrder) -> Result<(), StorageError> {
        self.note(NodeEventKind::Ordered(order.clone()));
        let fault = order.volumes.iter().find_map(|volume| self.fault_of(&volume.name));

        if let Some(prevented) = obstacle_to_pause(&order, fault) {
            return self.output.send(TransferResponse::Pause(prevented)).await;
        }
        let volumes = self.capture(&order).await?;
        self.output.send(TransferResponse::Pause(PauseReport::default())).await?;

        // restic fails if it cannot read the parent.
        if !order.parent_id.is_empty() {
            self.download(&order.password, &order.parent_id).await?;
        }

        let snapshot = Snapshot { node: self.node.to_owned(), volumes, ..Default::default() };
        let report = SnapshotReport {
            paths: order.volumes.iter().map(|volume| volume.name.clone()).collect(),
            bytes: vec![1; order.volumes.len()],
            ..self.store(&order, snapshot, fault).await?
        };
        self.output.send(TransferResponse::Snapshot(report)).await
    }

    /// Reads paused volumes at one instant, and others one after the other.
    async fn capture(
        &self,
        order: &SnapshotOrder,
    ) -> Result<BTreeMap<String, Vec<u8>>, StorageError> {
        let is_paused = order.writers() == Writers::Paused;
        for volume in order.volumes.iter().filter(|_| is_paused) {
            self.access(&volume.name).await;
        }

        let mut captured = BTreeMap::new();
        for LocalVolume { name, identity, .. } in &order.volumes {
            if !is_paused {
                self.access(name).await;
            }

            let present_id = self.disk.identities.borrow().get(name).map(|found| found.id.clone());
            if identity.as_ref().is_some_and(|ordered| Some(&ordered.id) != present_id.as_ref()) {
                return Err(StorageError(format!("volume {name} was just replaced")));
            }
            let rows = self.disk.volumes.borrow().get(name).cloned().unwrap_or_default();
            captured.insert(name.clone(), rows);
        }
        Ok(captured)
    }

    /// Stores a snapshot as far as a fault allows. Returns the ID and the defect that the node reports.
    async fn store(
        &mut self,
        order: &SnapshotOrder,
        snapshot: Snapshot,
        fault: Option<CaptureFault>,
    ) -> Result<SnapshotReport, StorageError> {
        let SnapshotOrder { password, parent_id, .. } = order;
        let complete = |id| SnapshotReport { id, ..Default::default() };
        let defective =
            |id| SnapshotReport { id, defect: "a file is unreadable".into(), ..Default::default() };

        Ok(match fault {
            Some(CaptureFault::LacksFiles) => {
                defective(self.upload(password, Snapshot { lacks_files: true, ..snapshot }).await?)
            }
            Some(CaptureFault::AddsSnapshot) => {
                let id = self.upload(password, snapshot).await?;
                self.upload(password, Snapshot { lacks_files: true, ..Default::default() }).await?;
                complete(id)
            }
            Some(CaptureFault::InventsId) => complete("f".repeat(64)),
            Some(CaptureFault::RepeatsId) => complete(parent_id.clone()),
            Some(CaptureFault::CondemnsSnapshot) => defective(parent_id.clone()),
            Some(CaptureFault::CondemnsInCapitals) => defective(parent_id.to_uppercase()),
            Some(CaptureFault::Hangs | CaptureFault::PauseIsDisturbed) | None => {
                complete(self.upload(password, snapshot).await?)
            }
        })
    }

    async fn restore(
        mut self,
        volume: String,
        source: SnapshotSource,
        aside_name: String,
    ) -> Result<(), StorageError> {
        self.note(NodeEventKind::Sourced { volume: volume.clone(), source: source.clone() });
        let SnapshotSource { password, snapshot_id, path } = source;

        let rows = self.download(&password, &snapshot_id).await?.volumes.remove(&path);
        let rows = rows.ok_or_else(|| StorageError(format!("the snapshot lacks {path}")))?;
        self.access(&volume).await;
        self.output.send(TransferResponse::Snapshot(SnapshotReport::default())).await?;

        while self.next_part().await?.checksum.is_none() {}
        self.access(&volume).await;
        let earlier = self.disk.volumes.borrow().get(&volume).cloned();
        self.disk.replace(&volume, rows);
        let has_set_aside = earlier.is_some() && !aside_name.is_empty();
        if has_set_aside {
            self.disk.replace(&aside_name, earlier.unwrap_or_default());
        }
        self.note(NodeEventKind::Replaced { volume: volume.clone(), snapshot_id });

        // This leaves time for a fault before the leader knows of the replacement.
        self.access(&volume).await;
        if has_set_aside {
            let aside = LocalVolume { name: aside_name, ..Default::default() };
            self.output.send(TransferResponse::SetAside(aside.into())).await?;
        }
        Ok(())
    }
}

fn obstacle_to_pause(order: &SnapshotOrder, fault: Option<CaptureFault>) -> Option<PauseReport> {
    let prevented = |obstacle: &str, is_passing| {
        Some(PauseReport { obstacle: obstacle.to_owned(), is_passing, ..Default::default() })
    };

    if order.writers() != Writers::Paused {
        None
    } else if order.volumes.iter().any(|volume| volume.name == UNMIRRORED_VOLUME) {
        prevented("the disk has no room for a mirror", false)
    } else if fault == Some(CaptureFault::PauseIsDisturbed) {
        prevented("a container has started during the pause", true)
    } else {
        None
    }
}
