//! The pending tasks, in one queue for each equivalence class.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use actors_state::{
    reconciler::{encoded_bytes, weight},
    store::View,
};
use protocol::{
    id::{NodeId, TaskId},
    objects::{Task, TaskState},
    reason::Sentence,
};

use super::{
    bound_queue::{BoundQueue, is_placed_alone},
    candidates::Candidates,
    equivalence_class::{EquivalenceClass, EquivalenceClasses},
    filter::Filter,
    node_set::NodeSet,
    reason::Reason,
};

/// The maximum number of evaluated nodes in all queues together, at about 200 bytes each. Beyond
/// it, all queues evaluate their nodes again.
const KNOWN_MAX: usize = 500_000;

/// Whether a task waits for a node.
pub(crate) fn is_pending(task: &Task) -> bool {
    task.node_id.is_empty()
        && task.status.state == TaskState::PENDING
        && task.desired_state <= TaskState::COMPLETE
}

/// Whether a preassigned task waits for the confirmation that it can run on its node.
pub(crate) fn needs_confirmation(task: &Task) -> bool {
    !task.node_id.is_empty()
        && task.status.state == TaskState::PENDING
        && task.desired_state <= TaskState::COMPLETE
}

/// A pending task and its version. An assignment reads nothing else of the task.
#[derive(Clone, Debug)]
pub(crate) struct WaitingTask {
    pub(crate) task: Arc<Task>,
    pub(crate) version: u64,
}

impl WaitingTask {
    pub(crate) fn of(task: &Arc<Task>) -> Self {
        Self { task: task.clone(), version: task.meta.version }
    }
}

/// The pending tasks of one class.
#[derive(Debug, Default)]
pub(crate) struct ClassQueue {
    /// Tasks that show no reason or an outdated one.
    unexplained: BTreeMap<TaskId, WaitingTask>,
    explained: BTreeMap<TaskId, WaitingTask>,
    /// The current reason, which the tasks in `explained` show.
    reason: Reason,
    pub(crate) candidates: Candidates,
    /// Whether the tasks fit no node, and their service is gone or has a newer spec. They are
    /// scheduled again if a rollback makes them up to date.
    pub(crate) is_superseded: bool,
    /// The number of tasks of usual size that one of these tasks counts as.
    pub(crate) weight: usize,
    /// The magnitude in the entry of this queue in `SchedulingQueue::due`, if it has one.
    due: Option<u32>,
}

/// The order in which queues are evaluated: services before tasks without a service, then queues
/// that are fast to write before slow ones. A small service therefore never waits for one with many
/// or large tasks.
type Turn = (bool, u32, Arc<EquivalenceClass>);

/// All pending tasks, and which of them have to be evaluated.
#[derive(Debug, Default)]
pub(crate) struct SchedulingQueue {
    /// The tasks that are placed one by one, and not with their class.
    pub(super) bound: BoundQueue,
    classes: EquivalenceClasses,
    queues: BTreeMap<Arc<EquivalenceClass>, ClassQueue>,
    /// The number of evaluated nodes in all queues.
    known: usize,
    due: BTreeSet<Turn>,
    /// The preassigned tasks and the substitutes, by node.
    preassigned: BTreeMap<NodeId, BTreeMap<TaskId, Preassigned>>,
    /// The tasks that wait in the queue of their class, and also for the room of the task that they
    /// replace. Contains the node of that task.
    substitutes: BTreeMap<TaskId, NodeId>,
    /// The nodes whose preassigned tasks have to be evaluated, each with the last evaluated task.
    due_nodes: BTreeMap<NodeId, Option<TaskId>>,
}

/// A preassigned task that waits for its confirmation.
#[derive(Debug)]
struct Preassigned {
    task: Arc<Task>,
    /// The last reason that was decided for the task, which may not be committed yet.
    explained: Option<Sentence>,
}

impl ClassQueue {
    /// Removes the next task: the one with the lowest ID, whether it shows a reason or not.
    pub(crate) fn pop(&mut self) -> Option<(TaskId, WaitingTask)> {
        let unexplained = self.unexplained.first_key_value();
        let explained = self.explained.first_key_value();
        let is_explained = match (unexplained, explained) {
            (Some((unexplained, _)), Some((explained, _))) => explained < unexplained,
            (None, Some(_)) => true,
            (Some(_) | None, None) => false,
        };
        let line = if is_explained { &mut self.explained } else { &mut self.unexplained };
        line.pop_first()
    }

    /// Returns the task that [`Self::pop`] removes next.
    pub(crate) fn peek(&self) -> Option<&Task> {
        let firsts = [self.unexplained.first_key_value(), self.explained.first_key_value()];
        let (_, waiting) = firsts.into_iter().flatten().min_by_key(|(id, _)| *id)?;
        Some(&*waiting.task)
    }

    /// Any task of the queue; all have the same requirements.
    pub(crate) fn task(&self) -> Option<&Task> {
        let waiting = self.unexplained.values().chain(self.explained.values()).next();
        waiting.map(|waiting| &*waiting.task)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unexplained.is_empty() && self.explained.is_empty()
    }

    /// Sets the reason. If it is a new one, all tasks have to show it.
    pub(super) fn explain(&mut self, reason: Reason) {
        if !self.reason.is_same(&reason) {
            self.unexplained.append(&mut self.explained);
        }
        self.reason = reason;
    }

    /// Moves the next task to those that show the reason. Returns it with the reason, unless it
    /// already shows it.
    pub(crate) fn next_unexplained(&mut self) -> Option<(Arc<Task>, Sentence)> {
        let (id, waiting) = self.unexplained.pop_first()?;
        let task = waiting.task.clone();
        self.explained.insert(id, waiting);
        let is_known = self.reason.is_known_from(&task.status.err);
        (!is_known).then(|| (task, self.reason.text.clone()))
    }

    pub(crate) fn is_explained(&self) -> bool {
        self.unexplained.is_empty()
    }

    fn insert(&mut self, task: &Arc<Task>) {
        if self.is_empty() {
            self.weight = weight(encoded_bytes(task));
        }
        let is_explained = self.reason.is_known_from(&task.status.err);
        let line = if is_explained { &mut self.explained } else { &mut self.unexplained };
        line.insert(task.id.clone(), WaitingTask::of(task));
    }

    fn remove(&mut self, id: &TaskId) {
        if self.unexplained.remove(id).is_none() {
            self.explained.remove(id);
        }
    }

    /// Schedules the queue for evaluation, in the order that its current size gives it.
    fn set_due(&mut self, kind: &Arc<EquivalenceClass>, due: &mut BTreeSet<Turn>) {
        let tasks = self.unexplained.len() + self.explained.len();
        let magnitude = (tasks * self.weight).checked_ilog2().unwrap_or_default();
        if self.due == Some(magnitude) {
            return;
        }
        if let Some(before) = self.due.replace(magnitude) {
            due.remove(&(kind.is_alone, before, kind.clone()));
        }
        due.insert((kind.is_alone, magnitude, kind.clone()));
    }
}

impl SchedulingQueue {
    /// The class of a task.
    pub(crate) fn kind(&mut self, task: &Task) -> Arc<EquivalenceClass> {
        self.classes.of(task)
    }

    /// Adds a task if it is pending.
    pub(crate) fn insert(&mut self, view: &View, task: &Arc<Task>) {
        if is_pending(task) && is_placed_alone(view, task) {
            self.bound.insert(task);
        } else if is_pending(task) {
            let kind = self.classes.of(task);
            let line = match self.queues.get_mut(&kind) {
                Some(line) => line,
                None => self.queues.entry(kind.clone()).or_default(),
            };
            line.insert(task);
            line.set_due(&kind, &mut self.due);
        } else if needs_confirmation(task) {
            self.insert_on(&task.node_id, task);
        }
    }

    /// Lets a task in the queue of its class also wait for the room of its predecessor.
    pub(crate) fn insert_substitute(&mut self, task: &Arc<Task>, node: &NodeId) {
        self.substitutes.insert(task.id.clone(), node.clone());
        self.insert_on(node, task);
    }

    /// Ends that wait, if the task has one.
    pub(crate) fn remove_substitute(&mut self, id: &TaskId) {
        if let Some(node) = self.substitutes.remove(id) {
            self.remove_on(&node, id);
        }
    }

    fn insert_on(&mut self, node: &NodeId, task: &Arc<Task>) {
        let of_node = self.preassigned.entry(node.clone()).or_default();
        of_node.insert(task.id.clone(), Preassigned { task: task.clone(), explained: None });
        self.due_nodes.insert(node.clone(), None);
    }

    fn remove_on(&mut self, node: &NodeId, id: &TaskId) {
        let Some(of_node) = self.preassigned.get_mut(node) else { return };
        of_node.remove(id);
        if of_node.is_empty() {
            self.preassigned.remove(node);
        }
    }

    /// Removes a task.
    pub(crate) fn remove(&mut self, task: &Task) {
        if is_pending(task) {
            self.remove_substitute(&task.id);
            self.bound.remove(task);
            let kind = self.classes.of(task);
            if let Some(line) = self.queues.get_mut(&kind) {
                line.remove(&task.id);
                if line.due.is_some() {
                    line.set_due(&kind, &mut self.due);
                }
            }
        } else if needs_confirmation(task) {
            self.remove_on(&task.node_id, &task.id);
        }
    }

    /// Whether any task waits.
    pub(crate) fn has_tasks(&self) -> bool {
        !self.preassigned.is_empty() || !self.bound.is_empty() || self.has_waiting_class()
    }

    /// Schedules the tasks for evaluation that a node may run because it has released resources.
    /// Returns how many classes were checked.
    pub(crate) fn due_on(&mut self, places: &NodeSet, node: &NodeId) -> usize {
        self.bound.all_due();
        if self.preassigned.contains_key(node) {
            self.due_nodes.insert(node.clone(), None);
        }
        let Some(index) = places.index_of(node) else { return 0 };
        let Some(place) = places.at(index) else { return 0 };
        let mut checked = 0;
        for (kind, line) in self.queues.iter_mut().filter(|(_, line)| !line.is_empty()) {
            checked += 1;
            if line.candidates.is_affected(kind, place, index) {
                line.set_due(kind, &mut self.due);
            }
        }
        checked
    }

    /// Schedules all tasks for evaluation, because a node or a volume has changed.
    pub(crate) fn all_due(&mut self) {
        self.bound.all_due();
        let waiting = self.queues.iter_mut().filter(|(_, line)| !line.is_empty());
        waiting.for_each(|(kind, line)| line.set_due(kind, &mut self.due));
        self.due_nodes = self.preassigned.keys().map(|node| (node.clone(), None)).collect();
    }

    /// Schedules the classes for evaluation whose reason can change when a node fills up: the node then fails the filter
    /// of resources before it reaches a later one.
    pub(crate) fn due_for_less_room(&mut self) {
        let waiting = self.queues.iter_mut().filter(|(_, line)| !line.is_empty());
        for (kind, line) in waiting.filter(|(kind, _)| kind.requirements.reserves()) {
            if line.candidates.failed().iter().any(|(filter, _)| *filter > Filter::Resources) {
                line.set_due(kind, &mut self.due);
            }
        }
    }

    /// Whether any task waits in the queue of its class.
    pub(crate) fn has_waiting_class(&self) -> bool {
        self.queues.values().any(|line| !line.is_empty())
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.due.is_empty() && self.due_nodes.is_empty() && self.bound.is_idle()
    }

    /// The next node with preassigned tasks to evaluate, and up to `count` of these tasks. If it
    /// has more, the node stays in the queue.
    pub(crate) fn next_node(&mut self, count: usize) -> Option<(NodeId, Vec<Arc<Task>>)> {
        let (node, after) = self.due_nodes.pop_first()?;
        let behind = after.map_or(Bound::Unbounded, Bound::Excluded);
        let all = self.preassigned.get(&node).into_iter();
        let mut rest = all.flat_map(|tasks| tasks.range((behind.clone(), Bound::Unbounded)));
        let tasks: Vec<_> = rest.by_ref().take(count).map(|(_, one)| one.task.clone()).collect();
        if rest.next().is_some() {
            let last = tasks.last().map(|task| task.id.clone());
            self.due_nodes.insert(node.clone(), last);
        }
        Some((node, tasks))
    }

    /// Records why a preassigned task is pending. Returns the reason, unless it is the last one
    /// that was decided for this task.
    pub(crate) fn tell_preassigned(&mut self, task: &Task, reason: Sentence) -> Option<Sentence> {
        let waiting = self.preassigned.get_mut(&task.node_id)?.get_mut(&task.id)?;
        if *waiting.explained.as_ref().unwrap_or(&task.status.err) == reason {
            return None;
        }
        Some(waiting.explained.insert(reason).clone())
    }

    /// Removes the next queue to evaluate. [`Self::put_back`] adds it again.
    pub(crate) fn next_class(&mut self) -> Option<(Arc<EquivalenceClass>, ClassQueue)> {
        let (.., kind) = self.due.pop_first()?;
        let line = ClassQueue { due: None, ..self.take(&kind) };
        Some((kind, line))
    }

    /// Takes out the queue of a class, or an empty one, so that the caller can change it together with the
    /// rest of the scheduler's state. Its evaluated nodes do not count in `known` until [`Self::put_back`]
    /// adds it again.
    pub(crate) fn take(&mut self, kind: &Arc<EquivalenceClass>) -> ClassQueue {
        let line = self.queues.remove(kind).unwrap_or_default();
        self.known -= line.candidates.len();
        line
    }

    /// Adds a queue again. `is_due` schedules it for another evaluation.
    pub(crate) fn put_back(
        &mut self,
        kind: Arc<EquivalenceClass>,
        mut line: ClassQueue,
        is_due: bool,
    ) {
        if self.known + line.candidates.len() > KNOWN_MAX {
            self.queues.retain(|_, line| !line.is_empty());
            self.queues.values_mut().for_each(|line| line.candidates = Candidates::default());
            self.known = 0;
        }
        if is_due {
            line.set_due(&kind, &mut self.due);
        } else if line.is_empty() && line.candidates.len() == 0 {
            // The queue has neither tasks nor evaluated nodes.
            return;
        }
        self.known += line.candidates.len();
        self.queues.insert(kind, line);
    }
}
