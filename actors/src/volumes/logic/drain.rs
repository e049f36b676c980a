//! Rejects the tasks of a volume whose availability is DRAIN.

use std::sync::Arc;

use prost_types::Timestamp;
use protocol::{
    objects::{Task, TaskState, TaskStatus, Volume},
    wire::{VolumeSpec, volume_spec::VolumeAvailability},
};

use super::users;
use crate::{
    reconciler::TransactionCapacity,
    store::{Error, Transaction, View},
};

/// Returns the tasks that must leave a volume. The volume has a status for the node of each task.
pub(in crate::volumes) fn drained_tasks(view: &View, volume: &Volume) -> Vec<Arc<Task>> {
    if volume.body.spec.as_ref().map(VolumeSpec::availability) != Some(VolumeAvailability::Drain) {
        return Vec::new();
    }
    let statuses = volume.body.publish_status.iter();
    let tasks = statuses.flat_map(|status| users(view, volume, &status.node_id));
    tasks.filter(|task| task.desired_state <= TaskState::COMPLETE).cloned().collect()
}

/// Rejects these tasks. Returns false if the transaction is full.
pub(in crate::volumes) fn reject(
    head: &mut Transaction,
    volume: &Volume,
    now: Timestamp,
    room: &mut TransactionCapacity,
) -> Result<bool, Error> {
    for task in drained_tasks(head, volume) {
        let status = TaskStatus {
            state: TaskState::REJECTED,
            message: "task rejected by volume enforcer".into(),
            err: "attached to volume which is being drained".into(),
            applied_at: Some(now),
            ..task.status.clone()
        };
        let task = Task { status, ..Task::clone(&task) };
        if !room.reserve([&task]) {
            return Ok(false);
        }
        head.update(task)?;
    }
    Ok(true)
}
