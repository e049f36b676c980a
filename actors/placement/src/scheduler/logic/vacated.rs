//! Keeps the room of an ended task with local volumes for its successor, which needs the same node.
//!
//! *Room* is what the task had reserved on its node, such as memory and host ports. Each pass of the
//! scheduler counts it as used only while it places the tasks without local volumes.

use actors_state::store::{Changes, View};
use protocol::objects::{Task, TaskState};

use super::{
    node_set::{TaskUsage, counts, is_active},
    state::SchedulerState,
};
use crate::bindings::VolumeUser;

impl SchedulerState {
    /// Starts to keep the room of tasks with local volumes that have just ended, and frees the room
    /// of ended tasks that no longer expect a successor. Jobs keep no room, because they are meant
    /// to end.
    pub(super) fn follow_vacated(&mut self, changes: &Changes) {
        for change in changes.tasks.values() {
            let (Some(before), Some(after)) = (&change.before, &change.after) else { continue };
            let has_just_ended = after.status.state > TaskState::RUNNING && counts(before);
            let is_job = before.job_iteration.is_some();
            if has_just_ended && !is_job && VolumeUser::of(&self.view, before).is_some() {
                self.vacated.push(before.clone());
            }
        }

        let released = self.vacated.extract_if(.., |ended| !expects_successor(&self.view, ended));
        self.freed.extend(released.map(|ended| ended.node_id.clone()));
    }

    /// Counts the kept room as used, so that tasks without local volumes do not get it.
    pub(super) fn reserve_vacated(&mut self) {
        for ended in &self.vacated {
            self.nodes.add(&ended.node_id, &TaskUsage::of(ended));
        }
    }

    /// Counts the kept room as free again once the tasks without local volumes are placed, so that the successors
    /// can take it in a later pass.
    pub(super) fn release_vacated(&mut self) {
        for ended in &self.vacated {
            self.nodes.remove_share(&ended.node_id, &TaskUsage::of(ended));
        }
    }
}

/// Whether the successor of an ended task has yet to reach the scheduler. A successor that is
/// pending needs no kept room, because it is placed before the tasks without local volumes.
fn expects_successor(view: &View, ended: &Task) -> bool {
    let mut wanted =
        view.tasks_in_slot(&ended.service_id, ended.slot).filter(|task| is_active(task));
    wanted.any(|task| {
        // The ended task is still meant to run, so the orchestrator has not replaced it yet.
        let awaits_orchestrator = task.id == ended.id;
        // A successor whose allocation has failed may wait for long, so no room is kept for it.
        let awaits_allocator = task.status.state == TaskState::NEW && task.status.err.is_empty();
        awaits_orchestrator || awaits_allocator
    })
}
