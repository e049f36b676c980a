//! Which stopping task still writes to the data that a new task takes over on this node (DATA-6).
//!
//! The scheduler waits for the predecessors that it knows. The node also knows those that managers have
//! deleted or given up, for example while it was cut off.

use std::collections::BTreeSet;

use protocol::{
    id::TaskId,
    wire::TaskState,
    writers::{Writer, WrittenData},
};

use super::TaskTable;
use crate::agent::Assignment;

impl Assignment {
    fn written_data(&self) -> BTreeSet<WrittenData> {
        let writer = Writer::of_assignment(&self.task);
        writer.map(|writer| writer.data(self.task.slot)).unwrap_or_default()
    }

    /// Whether the task was told to stop, or is no longer assigned to this node.
    pub(super) fn should_stop(&self) -> bool {
        !self.is_assigned || self.task.desired_state() >= TaskState::Shutdown
    }
}

impl TaskTable {
    /// Returns the data that a task must not write to beside a predecessor.
    pub(in crate::agent) fn exclusive_data(&self, id: &TaskId) -> BTreeSet<WrittenData> {
        let Some(assignment) = self.assignment(id) else { return BTreeSet::new() };

        // A node does not know the default of the cluster. A needless wait is the smaller harm.
        let is_required_by_default = true;
        let is_exclusive = Writer::of_assignment(&assignment.task)
            .is_some_and(|writer| writer.is_exclusive(is_required_by_default));
        if is_exclusive && !injected_bug!(StartsBesideEarlierWriter) {
            assignment.written_data()
        } else {
            BTreeSet::new()
        }
    }

    /// Returns a task that must end before the task `id` writes to `data`. Only stopping tasks are
    /// awaited. They wait for no other task, so waits cannot form a cycle.
    pub(in crate::agent) fn earlier_writer(
        &self,
        id: &TaskId,
        data: &WrittenData,
    ) -> Option<&Assignment> {
        let is_other_writer = |other: &&Assignment| {
            other.task.id != id.as_str() && data.overlaps_any(&other.written_data())
        };
        // A service that goes on writing with another task shares the data on purpose.
        let has_continuing_service = |stopping: &Assignment| {
            self.unfinished()
                .filter(|other| other.task.service_id == stopping.task.service_id)
                .any(|other| !other.should_stop() && is_other_writer(&other))
        };

        self.stopping_tasks()
            .filter(|other| other.status.state() >= TaskState::Starting)
            .filter(is_other_writer)
            .find(|other| !has_continuing_service(other))
    }
}
