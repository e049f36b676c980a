//! The pending tasks with local volumes, and the singletons. They do not wait in the queue of their
//! class, because the nodes that can run them differ from slot to slot.
//!
//! A *round* evaluates each queued task once, and a task is *due* until the round has reached it. A round
//! always finishes before the next begins, so that frequent changes cannot starve the last tasks.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use actors_state::store::View;
use protocol::{id::TaskId, objects::Task, reason::Sentence};

use crate::{
    bindings::{image_volumes, lost_switches},
    group,
    kept_container::with_waiting_container,
};

/// Whether a pending task belongs in the [`BoundQueue`], because its slot decides where or when it can run. A
/// singleton waits for the slot's previous task, and a member of a group avoids the other members.
/// The others return to the slot's data, which is in local volumes, in volumes that the image declares, or in a
/// stopped container.
pub(super) fn is_placed_alone(view: &View, task: &Task) -> bool {
    is_always_placed_alone(task)
        || image_volumes::may_inherit(view, task)
        || with_waiting_container(view, task).is_some()
        || awaits_newer_data(view, task)
}

/// Whether restored managers hold a task, whatever it mounts. The queue of a class would not ask for that.
fn awaits_newer_data(view: &View, task: &Task) -> bool {
    view.is_after_restore() && lost_switches::describe_wait(view, task).is_some()
}

/// Whether the task itself shows that it belongs in the [`BoundQueue`], whatever other tasks report later.
pub(super) fn is_always_placed_alone(task: &Task) -> bool {
    task.spec.is_singleton()
        || group::is_member(task)
        || task.spec.may_have_local_volumes()
        || task.spec.may_mount_project_paths()
        || task.hook_owner().is_some()
}

/// The position of a task in the queue. Slot 1 comes first: it needs the node with the existing
/// data of a volume, and other replicas must not fill that node before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SlotTurn {
    slot: u64,
    task_id: TaskId,
}

impl SlotTurn {
    fn of(task: &Task) -> Self {
        Self { slot: task.slot, task_id: task.id.clone() }
    }
}

/// A task in the queue.
#[derive(Debug)]
struct BoundTask {
    task: Arc<Task>,
    /// The last reason that was decided for its wait, which may not be committed yet.
    reason: Sentence,
}

/// The tasks that are placed one by one. They are evaluated in rounds, so that frequent changes
/// cannot starve the last ones.
#[derive(Debug, Default)]
pub(crate) struct BoundQueue {
    tasks: BTreeMap<SlotTurn, BoundTask>,
    /// The tasks that the current round has yet to evaluate.
    due: BTreeSet<SlotTurn>,
    /// Whether all tasks are due again after the current round.
    needs_another_round: bool,
}

impl BoundQueue {
    /// Adds a task to the queue and to the current round. The reason for waiting that its status already
    /// gives is remembered, so that it is not written again.
    pub(super) fn insert(&mut self, task: &Arc<Task>) {
        let waiting = BoundTask { task: task.clone(), reason: task.status.err.clone() };
        self.tasks.insert(SlotTurn::of(task), waiting);
        self.due.insert(SlotTurn::of(task));
    }

    /// Removes a task from the queue and from the current round.
    pub(super) fn remove(&mut self, task: &Task) {
        let turn = SlotTurn::of(task);
        self.tasks.remove(&turn);
        self.due.remove(&turn);
    }

    /// Requests another round, after a change that may let waiting tasks run. An empty queue needs none.
    pub(super) fn all_due(&mut self) {
        self.needs_another_round = !self.is_empty();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Whether no task has to be evaluated.
    pub(super) fn is_idle(&self) -> bool {
        self.due.is_empty() && !self.needs_another_round
    }

    /// Returns the next task to evaluate, which stays in the queue. Begins a new round if
    /// necessary.
    pub(super) fn next(&mut self) -> Option<Arc<Task>> {
        if self.due.is_empty() && self.needs_another_round {
            self.needs_another_round = false;
            self.due.extend(self.tasks.keys().cloned());
        }

        let turn = self.due.pop_first()?;
        Some(self.tasks.get(&turn)?.task.clone())
    }

    /// Records why a task waits. Returns whether the reason is new, and so has to be written.
    pub(super) fn record_reason(&mut self, task: &Task, reason: &Sentence) -> bool {
        let Some(waiting) = self.tasks.get_mut(&SlotTurn::of(task)) else { return false };
        let previous = mem::replace(&mut waiting.reason, reason.clone());
        previous != *reason
    }
}
