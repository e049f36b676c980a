//! Loads a whole store, a few objects at a time: first the nodes, then the tasks that count on
//! them. Changes that arrive meanwhile are applied to the part that is already loaded. The rest is
//! loaded as it is then.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    id::{NodeId, TaskId},
    objects::Task,
};

use super::{
    node_set::{NodeSet, TaskUsage, counts},
    queue::SchedulingQueue,
    state::SchedulerState,
    volumes::Volumes,
};

/// How many tasks are read at once. They fit into the cache of a processor.
const TASKS_TOGETHER: usize = 64;

/// How much of the store is loaded.
#[derive(Debug, Default)]
pub(super) enum LoadProgress {
    /// The nodes up to this one, and no task. In-flight assignments do not count yet.
    Nodes(Option<NodeId>),
    /// All nodes, the in-flight assignments, and the tasks up to this one.
    Tasks(Option<TaskId>),
    /// Everything.
    #[default]
    Done,
}

impl LoadProgress {
    /// Whether a node with this ID is already loaded, if it exists.
    pub(super) fn has_node(&self, id: &NodeId) -> bool {
        match self {
            Self::Nodes(last) => last.as_ref().is_some_and(|last| id <= last),
            Self::Tasks(_) | Self::Done => true,
        }
    }

    /// Whether a task with this ID is already loaded, if it exists.
    pub(super) fn has_task(&self, id: &TaskId) -> bool {
        match self {
            Self::Nodes(_) => false,
            Self::Tasks(last) => last.as_ref().is_some_and(|last| id <= last),
            Self::Done => true,
        }
    }

    /// Whether in-flight assignments count on their nodes.
    pub(super) fn counts_in_flight(&self) -> bool {
        match self {
            Self::Nodes(_) => false,
            Self::Tasks(_) | Self::Done => true,
        }
    }
}

impl SchedulerState {
    /// Starts to load a view. In-flight assignments are kept if their task has not changed.
    /// [`SchedulerState::decide`] loads the view before it makes any decision.
    pub fn resync(&mut self, view: View) {
        self.nodes = NodeSet::default();
        self.volumes = Volumes::default();
        view.volumes().for_each(|volume| self.volumes.put(volume.clone()));
        self.queue = SchedulingQueue::default();
        self.unwanted.clear();
        self.vacated.clear();
        self.abandoned = Default::default();
        self.predecessors = Default::default();
        self.released = self.volumes.all().map(|volume| volume.id.clone()).collect();
        self.in_flight.retain(|id, assignment| {
            view.task(id).is_some_and(|task| task.meta.version == assignment.version)
        });
        self.load = LoadProgress::Nodes(None);
        self.engine_waits.forget_ended(&view);
        self.view = view;
    }

    /// Whether the whole store is loaded.
    pub(super) fn is_loaded(&self) -> bool {
        match self.load {
            LoadProgress::Nodes(_) | LoadProgress::Tasks(_) => false,
            LoadProgress::Done => true,
        }
    }

    /// Continues to load the store, one step per object. Returns whether everything is loaded.
    pub fn load_next(&mut self, steps: &mut usize) -> bool {
        let view = self.view.clone();
        if let LoadProgress::Nodes(last) = &self.load {
            let last = last.clone();
            let nodes: Vec<_> = view.nodes_after(last.as_ref()).take(*steps).collect();
            for node in &nodes {
                self.nodes.put((*node).clone());
            }
            *steps -= nodes.len();
            if *steps == 0 {
                self.load = LoadProgress::Nodes(nodes.last().map(|node| node.id.clone()).or(last));
                return false;
            }
            for (id, assignment) in &self.in_flight {
                self.nodes.add(&assignment.node, &assignment.usage());
                self.volumes.reserve(id, &assignment.node, &assignment.kind, &assignment.volumes);
            }
            self.load = LoadProgress::Tasks(None);
        }
        if let LoadProgress::Tasks(last) = &self.load {
            let last = last.clone();
            let tasks: Vec<_> = view.tasks_after(last.as_ref()).take(*steps).collect();
            tasks.chunks(TASKS_TOGETHER).for_each(|tasks| self.take_in_tasks(&view, tasks));
            *steps -= tasks.len();
            if *steps == 0 {
                self.load = LoadProgress::Tasks(tasks.last().map(|task| task.id.clone()).or(last));
                return false;
            }
            self.load = LoadProgress::Done;
            self.join_predecessors();
        }
        true
    }

    fn take_in_tasks(&mut self, view: &View, tasks: &[&Arc<Task>]) {
        // Tasks are scattered in memory. This short loop lets the processor fetch many at once.
        let counted: Vec<_> = tasks.iter().map(|task| counts(task)).collect();
        for (task, is_counted) in tasks.iter().zip(counted) {
            self.predecessors.note(task);
            self.abandoned.follow(None, Some(Arc::as_ref(task)));
            if is_counted {
                self.nodes.add(&task.node_id, &TaskUsage::of(task));
                self.volumes.reserve_for(task);
            } else if !self.in_flight.contains_key(&task.id) {
                Self::enqueue(&mut self.queue, &mut self.unwanted, view, task);
            }
        }
    }
}
