//! Counts the objects in the store.
//!
//! Tasks are counted one by one. The count therefore runs on a thread for blocking work, for one request at a time, and
//! only after a change. It neither asks nor delays an actor.

use std::{collections::BTreeMap, sync::Arc};

use actors_manager::monitor::logic::summary::summarize;
use actors_state::store::{Store, View};
use arc_swap::ArcSwapOption;
use node_os::blocking::spawn_blocking;
use protocol::{
    objects::{Kind, Task, TaskState},
    swarm::ClusterSummary,
    wire::node_status::State,
};
use tokio::sync::Semaphore;

/// The numbers of objects in one view.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ObjectCounts {
    /// The index of the view.
    pub index: u64,
    /// Objects, by kind.
    pub objects: BTreeMap<Kind, u64>,
    /// Tasks, by observed state. Lost tasks count as orphaned.
    pub tasks: BTreeMap<TaskState, u64>,
    /// Nodes, by the state that the dispatcher last stored.
    pub nodes: BTreeMap<State, u64>,
    /// The counts of each service, node and network.
    pub summary: ClusterSummary,
}

impl ObjectCounts {
    /// Counts the objects in a view.
    pub fn of(view: &View) -> Self {
        let mut counts = Self { index: view.index(), summary: summarize(view), ..Self::default() };
        for kind in Kind::ALL {
            counts.objects.insert(kind, view.count(kind) as u64);
        }
        for task in view.tasks() {
            *counts.tasks.entry(counted_state(view, task)).or_default() += 1;
        }
        for node in view.nodes() {
            *counts.nodes.entry(node.status.state()).or_default() += 1;
        }
        counts
    }
}

/// Returns the last reported state of a task, unless the task has not ended and its node is down.
fn counted_state(view: &View, task: &Task) -> TaskState {
    let state = task.status.state;
    let is_lost = (TaskState::ASSIGNED..=TaskState::RUNNING).contains(&state)
        && view.node(&task.node_id).is_some_and(|node| node.status.state() == State::Down);
    if is_lost { TaskState::ORPHANED } else { state }
}

/// Counts objects for all requests, and keeps the last result.
#[derive(Clone)]
pub(crate) struct Counter {
    turn: Arc<Semaphore>,
    last: Arc<ArcSwapOption<ObjectCounts>>,
}

impl Default for Counter {
    fn default() -> Self {
        Self { turn: Arc::new(Semaphore::new(1)), last: Arc::default() }
    }
}

impl Counter {
    /// Counts the committed objects. Returns `None` if the process is about to exit.
    pub(crate) async fn count(&self, store: &Store) -> Option<Arc<ObjectCounts>> {
        let turn = self.turn.clone().acquire_owned().await.expect("the semaphore is never closed");
        let view = store.view();
        let last = self.last.load_full().filter(|last| last.index == view.index());
        if last.is_some() {
            return last;
        }
        let last = self.last.clone();
        let counted = spawn_blocking(move || {
            let counts = Arc::new(ObjectCounts::of(&view));
            last.store(Some(counts.clone()));
            // Held until here, so that a cancelled request cannot let the next one count at the same time.
            drop(turn);
            counts
        });
        counted.await.ok()
    }
}

#[cfg(test)]
mod tests {
    use actors_state::store::Transaction;
    use protocol::{objects::Node, wire};

    use super::*;

    #[test]
    fn running_task_of_a_down_node_counts_as_orphaned() {
        let mut node = Node::from(wire::Node { id: "n".into(), ..Default::default() });
        node.status.set_state(State::Down);
        let mut task = Task { id: "t".into(), node_id: "n".into(), ..Default::default() };
        task.status.state = TaskState::RUNNING;

        let mut tx = Transaction::begin(&View::default());
        tx.create(node).unwrap();
        tx.create(task).unwrap();

        assert_eq!(ObjectCounts::of(&tx).tasks, [(TaskState::ORPHANED, 1)].into());
    }
}
