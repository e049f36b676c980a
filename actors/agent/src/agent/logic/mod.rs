//! The task table: the tasks of this node, their unsaved changes, and the commands that follow a
//! database write.

mod dependencies;
mod slots;
mod writers;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use prost_types::Timestamp;
use protocol::{
    id::TaskId,
    reason::{Sentence, StatusReason},
    wire::{
        self, TaskState, assignment::Item, assignment_change::AssignmentAction,
        assignments_message::Type,
    },
};

use self::slots::StoppingTask;
use super::{
    Assignment,
    traits::{DatabaseChange, StoredTask},
};

/// A command for the agent's actors.
#[derive(Clone, Debug, PartialEq)]
#[expect(clippy::large_enum_variant, reason = "most commands are reports")]
pub(super) enum Command {
    /// Starts the task's actor.
    Start(TaskId),
    /// Tells the task's actor to fetch its assignment again.
    Touch(TaskId),
    /// Sends the status to a manager.
    Report(TaskId, wire::TaskStatus),
}

/// One write to the database, and the commands that wait for it.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DatabaseBatch {
    /// The changes, which are written atomically.
    pub(super) changes: Vec<DatabaseChange>,
    /// The commands that follow the write.
    pub(super) then: Vec<Command>,
}

/// Whether a task has an actor.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum RunnerState {
    /// The actor starts as soon as the task is in the database.
    Awaited,
    Started,
    /// The actor failed too often. After a delay, another one stops what may still run.
    Lost,
}

#[derive(Debug)]
struct TaskRecord {
    assignment: Assignment,
    presence: RunnerState,
    task_unsaved: bool,
    wanted_unsaved: bool,
    status_unsaved: bool,
    /// The status comes from the task's actor and must be reported to a manager.
    observed: bool,
}

impl Assignment {
    /// Whether the task's actor may start a process.
    fn can_start(&self) -> bool {
        self.is_assigned
            && self.task.desired_state() < TaskState::Shutdown
            && self.status.state() < TaskState::Running
    }
}

/// The tasks of this node.
///
/// Nothing starts before it is in the database, and nothing changes or is reported before the write
/// has succeeded or failed (AGENT-1, AGENT-2). Inputs therefore only mark what is unsaved, and
/// `next_batch` collects it. A change of one task reads no other, because a job leaves thousands of
/// completed ones.
#[derive(Debug, Default)]
pub(super) struct TaskTable {
    tasks: BTreeMap<TaskId, TaskRecord>,
    /// The tasks with unsaved changes.
    unsaved: BTreeSet<TaskId>,
    /// The tasks that have not ended.
    unfinished: BTreeSet<TaskId>,
    /// The tasks that should stop and have not ended.
    stopping: BTreeSet<StoppingTask>,
    /// Removed tasks that are still in the database.
    departed: BTreeSet<TaskId>,
    /// The tasks, also removed ones, whose changes a failed write has left out.
    unwritten: BTreeSet<TaskId>,
    /// Whether a write is in progress.
    saving: bool,
    /// The tasks whose status is part of the current write.
    saving_status: BTreeSet<TaskId>,
}

impl TaskTable {
    /// Restores the tasks that a previous daemon has stored, and returns the commands that start
    /// them.
    ///
    /// Unassigned tasks start as well, because only a controller can remove the processes that they
    /// may have left.
    pub(super) fn restore(stored: Vec<StoredTask>) -> (Self, Vec<Command>) {
        let mut table = Self::default();
        let mut commands = Vec::new();
        for StoredTask { id, task, status, assigned } in stored {
            let Some(task) = task else {
                table.departed.insert(id);
                continue;
            };
            // Earlier versions store the bookkeeping as well.
            let task = Arc::new(without_bookkeeping(Arc::unwrap_or_clone(task)));
            let status = status.unwrap_or_default();
            commands.push(Command::Start(id.clone()));
            let held = TaskRecord {
                assignment: Assignment { task, status, is_assigned: assigned },
                presence: RunnerState::Started,
                task_unsaved: false,
                wanted_unsaved: false,
                status_unsaved: false,
                observed: false,
            };
            table.insert(id, held);
        }
        (table, commands)
    }

    /// Adds a task to the table and its indexes.
    fn insert(&mut self, id: TaskId, held: TaskRecord) {
        if held.assignment.status.state() <= TaskState::Running {
            self.unfinished.insert(id.clone());
        }
        self.tasks.insert(id.clone(), held);
        self.update_stopping(&id);
    }

    /// The assignments of the tasks that have not ended.
    pub(super) fn unfinished(&self) -> impl Iterator<Item = &Assignment> {
        self.unfinished.iter().filter_map(|id| self.assignment(id))
    }

    /// The assignment of one task.
    pub(super) fn assignment(&self, id: &TaskId) -> Option<&Assignment> {
        self.tasks.get(id).map(|held| &held.assignment)
    }

    /// Whether the table is empty and no task has to be deleted from the database.
    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty() && self.departed.is_empty()
    }

    /// All tasks in the table, including those that are being removed.
    pub(super) fn task_ids(&self) -> BTreeSet<TaskId> {
        self.tasks.keys().cloned().collect()
    }

    /// Applies an assignment message. A complete one unassigns all tasks that it does not contain.
    pub(super) fn apply(&mut self, message: wire::AssignmentsMessage) {
        let complete = message.r#type() == Type::Complete;
        let mut listed = BTreeSet::new();
        for change in message.changes {
            let action = change.action();
            // `Payloads` holds the secrets and configs, and `AssignedVolumes` the volumes.
            let Some(Item::Task(task)) = change.assignment.and_then(|assignment| assignment.item)
            else {
                continue;
            };
            let id = TaskId::from(task.id.as_str());
            match action {
                AssignmentAction::Update => {
                    self.update(id.clone(), task);
                    listed.insert(id);
                }
                AssignmentAction::Remove => self.unassign(&id),
            }
        }
        if complete {
            let missing = self.tasks.keys().filter(|id| !listed.contains(*id));
            for id in missing.cloned().collect::<Vec<_>>() {
                self.unassign(&id);
            }
        }
    }

    /// Records a task that a manager has sent. A version with a lower desired state is ignored, so that a
    /// task that was told to stop never runs again. The manager's status counts only for a new task, because
    /// afterwards this node observes the status itself.
    fn update(&mut self, id: TaskId, mut task: wire::Task) {
        let status = task.status.take().unwrap_or_default();
        let task = without_bookkeeping(task);
        match self.tasks.get_mut(&id) {
            Some(held) => {
                let known = &*held.assignment.task;
                let lowered = task.desired_state < known.desired_state;
                // An unassigned task cannot be assigned again, because its controller is removing
                // it.
                if held.assignment.is_assigned && !lowered && task != *known {
                    held.assignment.task = Arc::new(task);
                    held.task_unsaved = true;
                    self.update_stopping(&id);
                    self.unsaved.insert(id);
                }
            }
            None => {
                let held = TaskRecord {
                    assignment: Assignment { task: Arc::new(task), status, is_assigned: true },
                    presence: RunnerState::Awaited,
                    task_unsaved: true,
                    wanted_unsaved: true,
                    status_unsaved: true,
                    observed: false,
                };
                self.unsaved.insert(id.clone());
                self.insert(id, held);
            }
        }
    }

    /// Marks a task for removal from this node. The task's actor does the removal, so a task whose
    /// actor has failed gets a new actor.
    fn unassign(&mut self, id: &TaskId) {
        let Some(held) = self.tasks.get_mut(id).filter(|held| held.assignment.is_assigned) else {
            return;
        };
        held.assignment.is_assigned = false;
        held.wanted_unsaved = true;
        self.unsaved.insert(id.clone());
        if held.presence == RunnerState::Lost {
            held.presence = RunnerState::Awaited;
        }
        self.update_stopping(id);
    }

    /// Records a status that the task's actor has observed.
    pub(super) fn record_status(&mut self, id: &TaskId, status: wire::TaskStatus) {
        let Some(held) = self.tasks.get_mut(id) else { return };
        if status.state < held.assignment.status.state || status == held.assignment.status {
            return;
        }
        if status.state() > TaskState::Running {
            self.unfinished.remove(id);
        }
        held.assignment.status = status;
        held.status_unsaved = true;
        held.observed = true;
        self.unsaved.insert(id.clone());
        self.update_stopping(id);
    }

    /// Handles the failure of a task's supervision tree (AGENT-7). Another actor then stops or
    /// removes what may still run. If the task was assigned and had not ended, it fails, and that
    /// actor starts at once. Otherwise the actor failed while ending the task: the function returns
    /// true, and `restart_runner` follows after a delay.
    pub(super) fn runner_failed(&mut self, id: &TaskId, reason: &str, now: Timestamp) -> bool {
        let Some(held) = self.tasks.get_mut(id) else { return false };
        let mut status = held.assignment.status.clone();
        let ends = held.assignment.is_assigned && status.state() <= TaskState::Running;
        held.presence = if ends { RunnerState::Awaited } else { RunnerState::Lost };
        if ends {
            status.set_state(TaskState::Failed);
            status.set_error(format!("the task's actor failed too often: {reason}"));
            status.timestamp = Some(now);
            self.record_status(id, status);
        }
        !ends
    }

    /// Marks the actor of a task as restarted. Returns false if the task already has one or is
    /// unknown.
    pub(super) fn restart_runner(&mut self, id: &TaskId) -> bool {
        let lost = self.tasks.get_mut(id).filter(|held| held.presence == RunnerState::Lost);
        lost.map(|held| held.presence = RunnerState::Started).is_some()
    }

    /// Removes a task whose removal from this node has finished.
    pub(super) fn remove(&mut self, id: &TaskId) {
        // `update_stopping` needs the task's record, so it runs before the record is removed.
        self.unfinished.remove(id);
        self.update_stopping(id);

        if self.tasks.remove(id).is_some() {
            self.unsaved.remove(id);
            self.departed.insert(id.clone());
        }
    }

    /// Returns the stored statuses of all assigned tasks, for a manager that has just registered
    /// this node.
    ///
    /// A task is unassigned because the managers have no such task for this node, so none of them
    /// needs its status. A status that they refuse would end every session until the task is
    /// removed.
    pub(super) fn stored_statuses(&self) -> Vec<(TaskId, wire::TaskStatus)> {
        self.tasks
            .iter()
            .filter(|(_, held)| held.assignment.is_assigned)
            // Unsaved statuses are reported once they are saved.
            .filter(|(id, held)| !held.status_unsaved && !self.saving_status.contains(*id))
            .map(|(id, held)| (id.clone(), held.assignment.status.clone()))
            .collect()
    }

    /// Returns all unsaved changes. `None` if there are none, or while the previous batch is being
    /// written.
    pub(super) fn next_batch(&mut self) -> Option<DatabaseBatch> {
        if self.saving {
            return None;
        }
        let mut batch = DatabaseBatch { changes: Vec::new(), then: Vec::new() };
        // A removed task may have been assigned again, so the removals come first.
        let departed = std::mem::take(&mut self.departed);
        batch.changes.extend(departed.into_iter().map(DatabaseChange::Remove));
        for id in std::mem::take(&mut self.unsaved) {
            let held = self.tasks.get_mut(&id).expect("a removed task is not unsaved");
            if held.status_unsaved {
                self.saving_status.insert(id.clone());
            }
            batch.save(&id, held);
        }
        self.saving = !batch.changes.is_empty();
        self.saving.then_some(batch)
    }

    /// Records that the batch has been written.
    pub(super) fn batch_written(&mut self) {
        self.saving = false;
        self.saving_status.clear();
    }

    /// Records that a batch was not written, and returns the commands that run nevertheless: all but
    /// those that may start a process. `retry_batch` has the rest.
    pub(super) fn batch_failed(&mut self, mut batch: DatabaseBatch) -> Vec<Command> {
        self.batch_written();
        self.unwritten.extend(batch.changes.iter().map(DatabaseChange::task_id));
        batch.then.retain(|command| {
            let Command::Start(id) = command else { return true };
            let waiting = self.tasks.get_mut(id).filter(|held| held.assignment.can_start());
            waiting.map(|held| held.presence = RunnerState::Awaited).is_none()
        });
        batch.then
    }

    /// Returns the current records of all tasks that failed writes have left out, which may be none.
    /// No write may be in progress.
    pub(super) fn retry_batch(&mut self) -> DatabaseBatch {
        let mut batch = DatabaseBatch { changes: Vec::new(), then: Vec::new() };
        for id in std::mem::take(&mut self.unwritten) {
            let Some(held) = self.tasks.get_mut(&id) else {
                batch.changes.push(DatabaseChange::Remove(id));
                continue;
            };
            let Assignment { task, status, is_assigned } = held.assignment.clone();
            batch.changes.extend([
                DatabaseChange::PutTask(task),
                DatabaseChange::PutAssigned(id.clone(), is_assigned),
                DatabaseChange::PutStatus(id.clone(), status),
            ]);
            if held.presence == RunnerState::Awaited {
                held.presence = RunnerState::Started;
                batch.then.push(Command::Start(id));
            }
        }
        self.saving = true;
        batch
    }

    /// Rejects the tasks that are to start and have no process, because the disk cannot be written.
    /// Returns them: their actors must be dropped, and the next batch starts others that clean up.
    pub(super) fn reject_unstarted(&mut self, error: &str, now: Timestamp) -> Vec<TaskId> {
        let is_unstarted =
            |one: &&Assignment| one.can_start() && one.status.state() < TaskState::Starting;
        let unstarted = self.unfinished().filter(is_unstarted);
        let ids = Vec::from_iter(unstarted.map(|one| TaskId::from(one.task.id.as_str())));
        for id in &ids {
            let Some(held) = self.tasks.get_mut(id) else { continue };
            held.presence = RunnerState::Awaited;
            let mut status = wire::TaskStatus {
                state: TaskState::Rejected.into(),
                timestamp: Some(now),
                ..wire::TaskStatus::default()
            };
            status.set_message(Sentence::of(StatusReason::DiskFailed));
            status.set_error(error);
            self.record_status(id, status);
        }
        ids
    }
}

impl DatabaseChange {
    /// The task that changes.
    pub fn task_id(&self) -> TaskId {
        match self {
            Self::PutTask(task) => task.id.as_str().into(),
            Self::PutStatus(id, _) | Self::PutAssigned(id, _) | Self::Remove(id) => id.clone(),
        }
    }
}

impl DatabaseBatch {
    fn save(&mut self, id: &TaskId, held: &mut TaskRecord) {
        let Assignment { task, status, is_assigned: wanted } = &held.assignment;
        if held.task_unsaved {
            self.changes.push(DatabaseChange::PutTask(task.clone()));
        }
        if held.wanted_unsaved {
            self.changes.push(DatabaseChange::PutAssigned(id.clone(), *wanted));
        }
        if held.status_unsaved {
            self.changes.push(DatabaseChange::PutStatus(id.clone(), status.clone()));
        }
        match held.presence {
            RunnerState::Awaited => {
                held.presence = RunnerState::Started;
                self.then.push(Command::Start(id.clone()));
            }
            RunnerState::Started if held.task_unsaved || held.wanted_unsaved => {
                self.then.push(Command::Touch(id.clone()));
            }
            RunnerState::Started | RunnerState::Lost => {}
        }
        if held.status_unsaved && held.observed {
            self.then.push(Command::Report(id.clone(), status.clone()));
        }
        held.task_unsaved = false;
        held.wanted_unsaved = false;
        held.status_unsaved = false;
    }
}

/// Removes the bookkeeping of the managers, which changes constantly and has no effect on the node.
fn without_bookkeeping(task: wire::Task) -> wire::Task {
    wire::Task {
        meta: None,
        deleted_attempts: BTreeMap::new(),
        running_since: None,
        update_iteration: 0,
        first_attempt: false,
        created_index: 0,
        must_move: false,
        ..task
    }
}
