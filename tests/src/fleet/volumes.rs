//! The cluster volumes of a simplified agent.

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    id::TaskId,
    wire::{
        self, assignment::Item, assignment_change::AssignmentAction, assignments_message::Type,
    },
};

/// The volumes that an agent has, and those that its tasks need.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeVolumes {
    /// The volume of each task that has one.
    pub(crate) of_task: BTreeMap<TaskId, String>,
    /// The volumes with which tasks may start.
    published: BTreeSet<String>,
    /// The volumes that the agent has yet to report as unpublished.
    pub(super) leaving: BTreeSet<String>,
}

impl NodeVolumes {
    /// Applies an assignment message.
    pub(super) fn follow(&mut self, message: &wire::AssignmentsMessage) {
        if message.r#type() == Type::Complete {
            self.leaving.append(&mut self.published);
        }
        for change in &message.changes {
            match change.assignment.as_ref().and_then(|assignment| assignment.item.as_ref()) {
                Some(Item::Task(task)) => {
                    let volume = task.volumes.first().map(|volume| volume.id.clone());
                    self.of_task.extend(volume.map(|volume| (task.id.as_str().into(), volume)));
                }
                Some(Item::Volume(volume)) if change.action() == AssignmentAction::Update => {
                    self.leaving.remove(&volume.id);
                    self.published.insert(volume.id.clone());
                }
                Some(Item::Volume(volume)) => {
                    self.published.remove(&volume.id);
                    self.leaving.insert(volume.id.clone());
                }
                Some(Item::Secret(_) | Item::Config(_)) | None => {}
            }
        }
    }

    /// Whether a task has its volume, or needs none.
    pub(super) fn can_start(&self, task: &TaskId) -> bool {
        self.of_task.get(task).is_none_or(|volume| self.published.contains(volume))
    }
}
