//! Rejects the tasks of a volume whose availability is DRAIN, and those that wait for a removed one.

use std::{collections::BTreeSet, sync::Arc};

use actors_state::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::VolumeId,
    objects::{Task, TaskState, TaskStatus},
    wire::{VolumeSpec, volume_spec::VolumeAvailability},
};

use super::users;

/// Returns the tasks that must leave a volume. The volume has a status for the node of each task.
/// For a removed one, this looks at all tasks.
pub(in crate::volumes) fn drained_tasks(view: &View, id: &VolumeId) -> Vec<Arc<Task>> {
    let Some(volume) = view.volume(id) else {
        let has_it = |task: &&Arc<Task>| task.volumes.iter().any(|one| one.id == id.as_str());
        return waiting_tasks(view).filter(has_it).cloned().collect();
    };
    if volume.body.spec.as_ref().map(VolumeSpec::availability) != Some(VolumeAvailability::Drain) {
        return Vec::new();
    }
    let statuses = volume.body.publish_status.iter();
    let tasks = statuses.flat_map(|status| users(view, volume, &status.node_id));
    tasks.filter(|task| task.desired_state <= TaskState::COMPLETE).cloned().collect()
}

/// Returns the removed volumes that tasks wait for.
pub(in crate::volumes) fn missing_volumes(view: &View) -> BTreeSet<VolumeId> {
    let attachments = waiting_tasks(view).flat_map(|task| task.volumes.iter());
    let ids = attachments.map(|attachment| VolumeId::from(attachment.id.as_str()));
    ids.filter(|id| view.volume(id).is_none()).collect()
}

/// The tasks that should start and have not.
fn waiting_tasks(view: &View) -> impl Iterator<Item = &Arc<Task>> {
    view.tasks().filter(|task| {
        task.status.state < TaskState::RUNNING && task.desired_state <= TaskState::COMPLETE
    })
}

/// Rejects the tasks that must leave a volume. Returns false if the transaction is full.
pub(in crate::volumes) fn reject(
    tx: &mut Transaction,
    id: &VolumeId,
    now: Timestamp,
    capacity: &mut TransactionCapacity,
) -> Result<bool, Error> {
    let reason = match tx.volume(id) {
        Some(_) => "attached to volume which is being drained",
        None => "attached to volume which was removed",
    };
    for task in drained_tasks(tx, id) {
        let status = TaskStatus {
            state: TaskState::REJECTED,
            message: "task rejected by volume enforcer".into(),
            err: reason.into(),
            applied_at: Some(now),
            ..task.status.clone()
        };
        let task = Task { status, ..Task::clone(&task) };
        if !capacity.reserve([&task]) {
            return Ok(false);
        }
        tx.update(task)?;
    }
    Ok(true)
}
