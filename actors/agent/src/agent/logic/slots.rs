//! Which slots still have a task that is stopping on this node (DATA-4).

use protocol::{id::TaskId, wire::TaskState};

use super::TaskTable;
use crate::agent::Assignment;

/// A task that should stop and has not ended. The order of the fields sorts the tasks of a slot
/// next to each other.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StoppingTask {
    service_name: String,
    slot: u64,
    id: TaskId,
}

impl TaskTable {
    /// Adds a task to `stopping` once it should stop, and removes it once it has ended. With that index,
    /// `is_slot_taken` need not read all tasks of the node.
    pub(super) fn update_stopping(&mut self, id: &TaskId) {
        let Some(assignment) = self.assignment(id) else { return };
        let task = &assignment.task;
        // Slots are identified by the name of the service, so a task without that name is in no
        // slot.
        let Some(service) = &task.service_annotations else { return };
        if !assignment.should_stop() || service.name.is_empty() {
            return;
        }

        let entry =
            StoppingTask { service_name: service.name.clone(), slot: task.slot, id: id.clone() };
        if self.unfinished.contains(id) {
            self.stopping.insert(entry);
        } else {
            self.stopping.remove(&entry);
        }
    }

    /// Whether another task in the same slot as the task `id` has started and has yet to stop. The
    /// agent checks this itself, because managers do not wait for a task on a node that was down.
    pub(in crate::agent) fn is_slot_taken(&self, id: &TaskId) -> bool {
        let Some(Assignment { task, .. }) = self.assignment(id) else { return false };
        let Some(service) = &task.service_annotations else { return false };

        let is_taken = self
            .stopping_in_slot(&service.name, task.slot)
            .filter(|other| other.id != *id)
            .filter_map(|other| self.assignment(&other.id))
            .any(|other| other.status.state() >= TaskState::Starting);
        is_taken && !injected_bug!(StartsBesideStopping)
    }

    /// Returns the tasks that should stop and have not ended.
    pub(super) fn stopping_tasks(&self) -> impl Iterator<Item = &Assignment> {
        self.stopping.iter().filter_map(|task| self.assignment(&task.id))
    }

    /// Returns the stopping tasks of one slot, without reading those of other slots.
    fn stopping_in_slot(
        &self,
        service_name: &str,
        slot: u64,
    ) -> impl Iterator<Item = &StoppingTask> {
        // The empty ID sorts before all tasks of the slot.
        let start =
            StoppingTask { service_name: service_name.to_owned(), slot, id: TaskId::default() };
        self.stopping
            .range(start..)
            .take_while(move |task| task.service_name == service_name && task.slot == slot)
    }
}
