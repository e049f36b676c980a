//! Tests of the table of this node's cluster volumes, and of their end on a removed node.

use std::{
    cell::Cell,
    collections::BTreeMap,
    future::{pending, ready},
};

use protocol::{
    swarm::{self, LocalVolume, RemoveLocalVolumeRequest},
    wire::{
        TaskState, VolumeAssignment, assignment::Item, assignment_change::AssignmentAction,
        assignments_message::Type,
    },
};
use tokio::sync::mpsc;

use super::{
    traits::{StorageError, StorageFuture, TransferOutput},
    *,
};
use crate::agent::Assignment;

fn volume(id: &str) -> VolumeAssignment {
    VolumeAssignment { id: id.into(), ..Default::default() }
}

/// Applies a message such as `+a -b`.
fn apply(table: &mut VolumeTable, kind: Type, changes: &str) {
    let change = |word: &str| {
        let action =
            if word.starts_with('+') { AssignmentAction::Update } else { AssignmentAction::Remove };
        let assignment = Some(wire::Assignment { item: Some(Item::Volume(volume(&word[1..]))) });
        wire::AssignmentChange { assignment, action: action.into() }
    };
    let changes = changes.split_whitespace().map(change).collect();
    table.apply(&wire::AssignmentsMessage { r#type: kind.into(), changes, ..Default::default() });
}

fn steps(table: &VolumeTable) -> String {
    let word =
        |step: &VolumeStep| format!("{}{}", if step.is_wanted { '+' } else { '-' }, step.volume.id);
    table.steps().map(word).collect::<Vec<_>>().join(" ")
}

fn first_step(table: &VolumeTable) -> VolumeStep {
    table.steps().next().expect("a step").clone()
}

fn attachment() -> wire::VolumeAttachment {
    wire::VolumeAttachment { id: "a".into(), source: "data".into(), target: "/t".into() }
}

#[test]
fn volumes_of_an_earlier_daemon_stay_until_a_manager_has_listed_all() {
    let mut table = VolumeTable::default();
    table.restore(vec![volume("a"), volume("b")]);
    assert_eq!(steps(&table), "");
    apply(&mut table, Type::Complete, "+a -c");
    assert_eq!(steps(&table), "+a -b -c");
    for step in table.steps().cloned().collect::<Vec<_>>() {
        table.finish(&step, Ok(()));
    }
    // The next session.
    table.restore(vec![volume("a")]);
    apply(&mut table, Type::Complete, "+a");
    assert_eq!(steps(&table), "");
    apply(&mut table, Type::Complete, "");
    assert_eq!(steps(&table), "-a");
}

#[test]
fn task_waits_with_a_reason_unless_its_volume_is_published() {
    let mut table = VolumeTable::default();
    let awaited = |table: &VolumeTable| table.awaited(&[attachment()]).unwrap_or_default();
    assert!(awaited(&table).starts_with("waiting for volume data: the leader has not published"));
    apply(&mut table, Type::Complete, "+a");
    assert_eq!(awaited(&table), "waiting for volume data: its CSI plugin is publishing it");
    let step = first_step(&table);
    table.finish(&step, Err(PluginError::Temporary("no plugin".into())));
    assert_eq!(awaited(&table), "waiting for volume data: no plugin");
    table.finish(&step, Ok(()));
    assert_eq!(awaited(&table), "");
    apply(&mut table, Type::Incremental, "-a");
    assert_ne!(awaited(&table), "");
}

#[test]
fn refused_step_is_shown_and_not_repeated_until_the_volume_is_assigned_again() {
    let mut table = VolumeTable::default();
    apply(&mut table, Type::Complete, "+a");
    table.finish(&first_step(&table), Err(PluginError::Refused("never".into())));
    // The next session.
    apply(&mut table, Type::Complete, "+a");
    assert_eq!(steps(&table), "");
    let reason = table.awaited(&[attachment()]).expect("it is not published");
    assert!(reason.starts_with("waiting for volume data: never; not retried"), "{reason}");
    for change in ["-a", "+a"] {
        apply(&mut table, Type::Incremental, change);
        assert_eq!(steps(&table), change);
    }
}

#[test]
fn result_of_a_replaced_step_is_ignored() {
    for (first, second) in [("+a", "-a"), ("-a", "+a"), ("-a", "-a")] {
        let mut table = VolumeTable::default();
        apply(&mut table, Type::Complete, first);
        let step = first_step(&table);
        apply(&mut table, Type::Incremental, second);
        table.finish(&step, Ok(()));
        assert_eq!(steps(&table), second);
    }
}

#[test]
fn only_tasks_that_may_have_a_process_keep_a_volume() {
    for (state, volume, expected) in [
        (TaskState::Preparing, "a", false),
        (TaskState::Starting, "a", true),
        (TaskState::Running, "a", true),
        (TaskState::Running, "b", false),
        (TaskState::Shutdown, "a", false),
    ] {
        let task = Arc::new(wire::Task { volumes: vec![attachment()], ..Default::default() });
        let status = wire::TaskStatus { state: state.into(), ..Default::default() };
        let assignment = Assignment { task, status, is_assigned: false };
        assert_eq!(logic::is_user(&assignment, volume), expected, "{state:?}");
    }
}

/// Volumes whose plugins behave as their IDs say.
#[derive(Default)]
struct UnreliableStorage {
    has_failed: Cell<bool>,
    has_refused: Cell<bool>,
}

impl NodeStorage for UnreliableStorage {
    fn report_copy(&self, _: String, _: String) -> StorageFuture<swarm::CopyReport> {
        unreachable!("a removed node starts no tasks")
    }

    fn mark_copy(&self, _: swarm::MarkCopyRequest) -> StorageFuture<()> {
        unreachable!("a removed node marks no local volumes")
    }

    fn recorded(&self) -> Result<Vec<VolumeAssignment>, StorageError> {
        Ok(["hangs", "fails", "fails-once", "refuses", "works"].map(volume).into())
    }

    fn publish(
        &self,
        _: VolumeAssignment,
        _: BTreeMap<String, String>,
    ) -> StorageFuture<(), PluginError> {
        unreachable!("a removed node publishes nothing")
    }

    fn unpublish(&self, volume: VolumeAssignment) -> StorageFuture<(), PluginError> {
        let fails = match &*volume.id {
            "hangs" => return Box::pin(pending()),
            "refuses" => {
                assert!(!self.has_refused.replace(true), "a refused call is not repeated");
                return Box::pin(ready(Err(PluginError::Refused("never".into()))));
            }
            "fails-once" => !self.has_failed.replace(true),
            id => id == "fails",
        };
        Box::pin(ready(if fails { Err(PluginError::Temporary("busy".into())) } else { Ok(()) }))
    }

    fn path(&self, volume: &VolumeAssignment) -> String {
        format!("/csi/{}", volume.id)
    }

    /// Fails the test if called: the cleanup of a removed node must touch only cluster volumes.
    fn transfer(
        &self,
        _: swarm::VolumeTransfer,
        _: mpsc::Receiver<swarm::ArchivePart>,
        _: TransferOutput,
    ) -> StorageFuture<()> {
        unreachable!("a removed node transfers no local volumes")
    }

    fn list_local(
        &self,
        _: swarm::ListLocalVolumesRequest,
    ) -> LocalBoxFuture<'static, (Vec<LocalVolume>, Result<(), StorageError>)> {
        unreachable!("a removed node keeps its local volumes")
    }

    fn remove_local(&self, _: RemoveLocalVolumeRequest) -> StorageFuture<()> {
        unreachable!("a removed node keeps its local volumes")
    }
}

#[tokio::test(start_paused = true)]
async fn removed_node_gives_up_on_volumes_that_it_cannot_unpublish() {
    let remaining = unpublish_all(Some(Rc::new(UnreliableStorage::default()))).await;
    assert_eq!(remaining, ["/csi/hangs", "/csi/fails", "/csi/refuses"]);
}
