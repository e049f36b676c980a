//! Decisions about tasks, and the transactions that write them.

use std::sync::Arc;

use actors_state::store::{Error, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::{NodeId, VolumeId},
    objects::{List, Task, TaskState, Volume},
    reason::{Sentence, StatusReason},
    wire::{GenericResource, VolumeAttachment, VolumePublishStatus, volume_publish_status::State},
};

use super::{
    bound_queue::{is_always_placed_alone, is_placed_alone},
    filter::is_ready,
    volumes::is_active,
};
use crate::{
    bindings::{self, BindingChange, claim},
    singleton,
};

const ASSIGNED: &str = "scheduler assigned task to node";
const CONFIRMED: &str = "scheduler confirmed task can run on preassigned node";

/// A decision about one version of a task.
#[derive(Clone, Debug, PartialEq)]
pub struct SchedulingDecision {
    /// The task. The decision is valid only for this version of it.
    pub task: Arc<Task>,
    /// The outcome.
    pub outcome: SchedulingOutcome,
}

/// The outcome of a decision.
#[derive(Clone, Debug, PartialEq)]
pub enum SchedulingOutcome {
    /// The task is assigned to a node.
    Assigned {
        /// The node. A preassigned task keeps its own.
        node: NodeId,
        /// The generic resources that are assigned to the task.
        generic: List<GenericResource>,
        /// The volumes for its mounts.
        volumes: List<VolumeAttachment>,
    },
    /// No node can run the task, which stays pending.
    Pending {
        /// The reason that the task shows.
        reason: Sentence,
    },
    /// The task never had a node and is no longer needed.
    Shutdown,
}

/// A volume that is published on nodes where no task uses it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnusedVolume {
    /// The volume.
    pub volume: VolumeId,
    /// The nodes where no task uses it.
    pub nodes: Vec<NodeId>,
}

/// The texts of statuses. The tasks of one transaction share them.
struct StatusTexts {
    assigned: Sentence,
    confirmed: Sentence,
    no_error: Sentence,
}

impl SchedulingDecision {
    /// The updated task; `now` is the time of the decision.
    fn updated(&self, texts: &StatusTexts, now: Timestamp) -> Arc<Task> {
        let mut updated = self.task.clone();
        let task = Arc::make_mut(&mut updated);
        task.status.timestamp = Some(now);
        let mut error = &texts.no_error;
        match &self.outcome {
            SchedulingOutcome::Assigned { node, generic, volumes } => {
                let message =
                    if task.node_id.is_empty() { &texts.assigned } else { &texts.confirmed };
                task.status.message = message.clone();
                task.status.state = TaskState::ASSIGNED;
                task.node_id = node.clone();
                task.assigned_generic_resources = generic.clone();
                task.volumes = volumes.clone();
            }
            SchedulingOutcome::Pending { reason } => error = reason,
            SchedulingOutcome::Shutdown => task.status.state = TaskState::SHUTDOWN,
        }
        if task.status.err != *error {
            task.status.err = error.clone();
        }
        updated
    }

    /// The updated task of this decision alone.
    pub fn result(&self, now: Timestamp) -> Task {
        Arc::unwrap_or_clone(results(std::slice::from_ref(self), now).remove(0))
    }
}

/// Builds the updated tasks. This runs on the thread of the scheduler, not on that of the store.
pub(crate) fn results(decisions: &[SchedulingDecision], now: Timestamp) -> Vec<Arc<Task>> {
    let texts =
        StatusTexts { assigned: ASSIGNED.into(), confirmed: CONFIRMED.into(), no_error: "".into() };
    decisions.iter().map(|decision| decision.updated(&texts, now)).collect()
}

/// Writes the results of all decisions that are still valid. Returns the positions of the others.
/// `basis` is the view on which the decisions were made.
pub(crate) fn write(
    tx: &mut Transaction,
    basis: &View,
    decisions: &[SchedulingDecision],
    results: Vec<Arc<Task>>,
) -> Result<Vec<usize>, Error> {
    let mut failed = Vec::new();
    for (position, (decision, mut result)) in decisions.iter().zip(results).enumerate() {
        if !is_still_valid(tx, &decision.outcome) {
            failed.push(position);
            continue;
        }

        // A singleton or a task with local volumes is checked again, and its bindings are written
        // in the same transaction as its assignment.
        let mut new_bindings = Vec::new();
        if result.status.state == TaskState::ASSIGNED && is_placed_alone(tx, &result) {
            // The volumes of its slot may have become known while the task waited in the queue of its class.
            let misses_data = !is_always_placed_alone(&result)
                && !claim(tx, &decision.task).admits(&result.node_id);
            if misses_data || !is_bound_placement_current(tx, basis, &decision.task) {
                failed.push(position);
                continue;
            }
            new_bindings = bindings::changes(tx, &result);
            if let Some(message) = describe_data_left(tx, &new_bindings) {
                Arc::make_mut(&mut result).status.message = message;
            }
        }

        match tx.update(result) {
            Ok(()) => {}
            // The task was removed or has changed.
            Err(Error::NotExist | Error::OutOfSequence) => {
                failed.push(position);
                continue;
            }
            Err(error) => return Err(error),
        }

        for binding in &new_bindings {
            binding.write(tx)?;
        }
        if let SchedulingOutcome::Assigned { node, volumes, .. } = &decision.outcome {
            for VolumeAttachment { id, .. } in &**volumes {
                publish(tx, &id.as_str().into(), node)?;
            }
        }
    }
    Ok(failed)
}

/// Whether a placement that was decided on the view `basis` still holds: the task's volumes ask for
/// the same nodes, and a singleton has no other task to wait for. Without this check, two tasks
/// that share a new volume could get different nodes.
fn is_bound_placement_current(current: &View, basis: &View, task: &Task) -> bool {
    claim(current, task) == claim(basis, task) && singleton::awaited(current, task).is_none()
}

/// Returns the status message for a task whose new bindings leave data on another node.
fn describe_data_left(view: &View, changes: &[BindingChange]) -> Option<Sentence> {
    changes.iter().find_map(|change| {
        let node = view.node_name(change.left.as_ref()?);
        Some(Sentence::new(StatusReason::DataLeft, format!("volume {} on {node}", change.volume)))
    })
}

/// Whether the node is still ready and all volumes are still active.
fn is_still_valid(view: &View, outcome: &SchedulingOutcome) -> bool {
    match outcome {
        SchedulingOutcome::Assigned { node, volumes, .. } => {
            let is_usable = |id: &str| view.volume(&id.into()).is_some_and(|one| is_active(one));
            view.node(node).is_some_and(|node| is_ready(node))
                && volumes.iter().all(|one| is_usable(&one.id))
        }
        SchedulingOutcome::Pending { .. } | SchedulingOutcome::Shutdown => true,
    }
}

/// Requests the publication of a volume on a node, unless the volume has a status for this node.
fn publish(tx: &mut Transaction, id: &VolumeId, node: &NodeId) -> Result<(), Error> {
    let Some(volume) = tx.volume(id) else { return Err(Error::NotExist) };
    if volume.body.publish_status.iter().any(|entry| entry.node_id == node.as_str()) {
        return Ok(());
    }
    let mut body = (*volume.body).clone();
    let entry = VolumePublishStatus {
        node_id: node.into(),
        state: State::PendingPublish.into(),
        ..Default::default()
    };
    body.publish_status.push(entry);
    let volume = Volume { body: Arc::new(body), ..(**volume).clone() };
    tx.update(volume)
}

/// Requests to unpublish volumes from nodes where no task uses them.
pub(crate) fn unpublish(tx: &mut Transaction, unused: &[UnusedVolume]) -> Result<(), Error> {
    for UnusedVolume { volume, nodes } in unused {
        let Some(volume) = tx.volume(volume) else { continue };
        let mut body = (*volume.body).clone();
        for entry in &mut body.publish_status {
            let is_unused = nodes.iter().any(|node| node.as_str() == entry.node_id);
            if is_unused && entry.state() == State::Published {
                entry.set_state(State::PendingNodeUnpublish);
            }
        }
        if body != *volume.body {
            let volume = Volume { body: Arc::new(body), ..(**volume).clone() };
            tx.update(volume)?;
        }
    }
    Ok(())
}
