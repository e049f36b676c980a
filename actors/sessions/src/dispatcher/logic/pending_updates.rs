//! Reports of nodes that are not written yet, and the rules for writing them. Which reports are accepted is
//! in `docs/internals/design/dispatcher.md`.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter, mem,
    sync::Arc,
    time::Duration,
};

use actors_placement::singleton::is_singleton;
use actors_state::{
    reconciler::TransactionCapacity,
    store::{CHANGES_PER_TRANSACTION, Error, Transaction, View},
};
use prost::Message;
use prost_types::Timestamp;
use protocol::{
    id::{NodeId, TaskId},
    objects::{Node, SharedNodeId, Task, TaskState, TaskStatus, unix_nanos},
    swarm::NodeReason,
    wire::{self, node_status::State},
};

/// The number of pending updates that are written at once, without the batching delay.
pub(crate) const UPDATES_MAX: usize = 10_000;
/// How long each update of a write delays the next write, and the longest delay.
const BATCHING_DELAY_PER_UPDATE: Duration = Duration::from_millis(2);
pub(crate) const BATCHING_DELAY_MAX: Duration = Duration::from_millis(100);

/// The status message of a task whose node was removed.
const REMOVED: &str = "Task belonged to a node that has been deleted";

/// A change of the status and the description of a node.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct NodeUpdate {
    pub(crate) state: State,
    pub(crate) reason: NodeReason,
    /// The address from which the node calls; `None` keeps the stored one.
    pub(crate) addr: Option<String>,
    /// `None` keeps the stored description.
    pub(crate) description: Option<Arc<wire::NodeDescription>>,
}

/// The leader that writes a status, and the time.
#[derive(Clone, Debug)]
pub(crate) struct AppliedBy {
    pub(crate) by: SharedNodeId,
    pub(crate) at: Timestamp,
}

/// The latest update of every task and node that is not written yet.
#[derive(Debug, Default)]
pub(crate) struct PendingUpdates {
    tasks: BTreeMap<TaskId, TaskStatus>,
    nodes: BTreeMap<NodeId, NodeUpdate>,
    /// Lost and removed nodes whose tasks become ORPHANED.
    orphans: BTreeSet<NodeId>,
}

/// The updates for one transaction. It may have room for only some of them.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum UpdateBatch {
    /// Statuses of tasks.
    Tasks(Vec<(TaskId, TaskStatus)>),
    /// Changes of nodes.
    Nodes(Vec<(NodeId, NodeUpdate)>),
    /// Tasks of a node that is lost or removed.
    Orphans(NodeId),
}

impl UpdateBatch {
    /// Whether registrations may wait for the commit.
    pub(crate) fn has_waiters(&self) -> bool {
        matches!(self, Self::Nodes(_))
    }

    /// Returns the ID of the first task or node.
    pub(crate) fn first(&self) -> Option<&str> {
        match self {
            Self::Tasks(tasks) => tasks.first().map(|(id, _)| id.as_str()),
            Self::Nodes(nodes) => nodes.first().map(|(id, _)| id.as_str()),
            Self::Orphans(node) => Some(node.as_str()),
        }
    }

    /// Drops the update that made the transaction too large, and returns the rest. Only the first update of
    /// a transaction may exceed its capacity.
    pub(crate) fn without_first(self) -> Option<Self> {
        let left = match self {
            Self::Tasks(tasks) => Self::Tasks(tasks.into_iter().skip(1).collect()),
            Self::Nodes(nodes) => Self::Nodes(nodes.into_iter().skip(1).collect()),
            Self::Orphans(_) => return None,
        };
        left.unless_empty()
    }

    fn unless_empty(self) -> Option<Self> {
        let is_empty = match &self {
            Self::Tasks(tasks) => tasks.is_empty(),
            Self::Nodes(nodes) => nodes.is_empty(),
            Self::Orphans(_) => false,
        };
        (!is_empty).then_some(self)
    }
}

impl PendingUpdates {
    /// Adds the status of a task. It replaces a pending one unless its state is lower: a delayed repetition
    /// must not revert a status that was already acknowledged.
    pub(crate) fn add_task_status(&mut self, task: TaskId, status: TaskStatus) {
        let waiting = self.tasks.entry(task).or_insert_with(|| status.clone());
        if status.state >= waiting.state {
            *waiting = status;
        }
    }

    /// Adds a change of a node. It replaces a pending one, but keeps that one's address and description if it
    /// has none.
    pub(crate) fn add_node_update(&mut self, node: NodeId, mut change: NodeUpdate) {
        if let Some(earlier) = self.nodes.remove(&node) {
            change.addr = change.addr.or(earlier.addr);
            change.description = change.description.or(earlier.description);
        }
        self.nodes.insert(node, change);
    }

    /// Adds a lost or removed node, whose tasks become ORPHANED.
    pub(crate) fn add_orphaned_node(&mut self, node: NodeId) {
        self.orphans.insert(node);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tasks.is_empty() && self.nodes.is_empty() && self.orphans.is_empty()
    }

    /// Whether enough updates are pending to write them without delay.
    pub(crate) fn is_full(&self) -> bool {
        self.tasks.len() + self.nodes.len() >= UPDATES_MAX
    }

    /// The time from the write of these updates to the next write. Above 500 updates a second, batches grow
    /// until they have the longest delay; below, they shrink to single updates.
    pub(crate) fn batching_delay(&self) -> Duration {
        let updates = self.tasks.len() + self.nodes.len() + self.orphans.len();
        (BATCHING_DELAY_PER_UPDATE * updates.try_into().unwrap_or(u32::MAX)).min(BATCHING_DELAY_MAX)
    }

    /// Takes all updates, in one batch per transaction. Nodes come first, since their agents wait for the
    /// commit.
    pub(crate) fn take(&mut self) -> Vec<UpdateBatch> {
        let Self { tasks, nodes, orphans } = mem::take(self);
        let mut parts = Vec::new();
        parts.extend(chunks(nodes).map(UpdateBatch::Nodes));
        parts.extend(chunks(tasks).map(UpdateBatch::Tasks));
        parts.extend(orphans.into_iter().map(UpdateBatch::Orphans));
        parts
    }

    /// Adds a batch again that was not written. Updates that were added meanwhile are newer and take
    /// precedence.
    pub(crate) fn restore(&mut self, part: UpdateBatch) {
        match part {
            UpdateBatch::Tasks(tasks) => {
                for (id, earlier) in tasks {
                    let newer = self.tasks.insert(id.clone(), earlier);
                    if let Some(newer) = newer {
                        self.add_task_status(id, newer);
                    }
                }
            }
            UpdateBatch::Nodes(nodes) => {
                for (id, earlier) in nodes {
                    let newer = self.nodes.remove(&id);
                    self.nodes.insert(id.clone(), earlier);
                    if let Some(newer) = newer {
                        self.add_node_update(id, newer);
                    }
                }
            }
            UpdateBatch::Orphans(node) => self.add_orphaned_node(node),
        }
    }
}

fn chunks<K: Ord, V>(map: BTreeMap<K, V>) -> impl Iterator<Item = Vec<(K, V)>> {
    let mut rest = map.into_iter();
    iter::from_fn(move || {
        let chunk: Vec<_> = rest.by_ref().take(CHANGES_PER_TRANSACTION).collect();
        (!chunk.is_empty()).then_some(chunk)
    })
}

/// Writes one batch. Returns the updates for which the transaction had no room.
pub(crate) fn write(
    tx: &mut Transaction,
    part: UpdateBatch,
    stamp: &AppliedBy,
) -> Result<Option<UpdateBatch>, Error> {
    let mut capacity = TransactionCapacity::new();
    match part {
        UpdateBatch::Tasks(tasks) => {
            let mut left = Vec::new();
            for (id, status) in tasks {
                let changed = tx.task(&id).and_then(|task| with_status(task, &status, stamp));
                let Some(task) = changed else { continue };
                // Small tasks that follow large ones may still fit.
                if capacity.reserve([&task]) {
                    tx.update(task)?;
                } else {
                    left.push((id, status));
                }
            }
            Ok((!left.is_empty()).then_some(UpdateBatch::Tasks(left)))
        }
        UpdateBatch::Nodes(nodes) => {
            let mut nodes = nodes.into_iter();
            for (id, change) in nodes.by_ref() {
                let changed = tx.node(&id).and_then(|node| with_change(node, &change));
                let Some(node) = changed else { continue };
                if !capacity.reserve_bytes(wire::Node::from(&node).encoded_len()) {
                    let left = iter::once((id, change)).chain(nodes).collect();
                    return Ok(Some(UpdateBatch::Nodes(left)));
                }
                tx.update(node)?;
            }
            Ok(None)
        }
        UpdateBatch::Orphans(node) => write_orphans(tx, node, stamp, &mut capacity),
    }
}

/// Marks the tasks of a node that is down or removed as orphaned, which ends them without a report of the
/// node. If the transaction has no room for all of them, returns the batch that continues in the next
/// transaction.
fn write_orphans(
    tx: &mut Transaction,
    node: NodeId,
    stamp: &AppliedBy,
    capacity: &mut TransactionCapacity,
) -> Result<Option<UpdateBatch>, Error> {
    let is_removed = match tx.node(&node).map(|node| node.status.state()) {
        None => true,
        Some(State::Down) => false,
        // The node has returned, so its tasks are not lost.
        Some(State::Unknown | State::Ready | State::Disconnected) => return Ok(None),
    };

    let lost = tx.tasks_on_node(&node).filter(|task| is_lost(task, is_removed));
    // A singleton may still run on a node that is only down, so it must not be replaced (DATA-3).
    let lost = lost.filter(|task| is_removed || !is_singleton(tx, task));

    let mut written = Vec::new();
    let mut is_whole = true;
    for task in lost.map(|task| orphaned_task(task, is_removed, stamp)) {
        is_whole = capacity.reserve([&task]);
        if !is_whole {
            break;
        }
        written.push(task);
    }

    written.into_iter().try_for_each(|task| tx.update(task))?;
    Ok((!is_whole).then_some(UpdateBatch::Orphans(node)))
}

/// Returns the task with a status that its node has reported. `None` if the status is unchanged or its state
/// is lower: the observed state never decreases.
fn with_status(task: &Task, status: &TaskStatus, stamp: &AppliedBy) -> Option<Task> {
    let lower = status.state < task.status.state && !injected_bug!(StatusFalls);
    // Only the stored status contains who wrote it and when, so these fields are not compared.
    let status = TaskStatus {
        applied_by: task.status.applied_by.clone(),
        applied_at: task.status.applied_at,
        ..status.clone()
    };
    if lower || status == task.status {
        return None;
    }
    let status = TaskStatus { applied_by: stamp.by.clone(), applied_at: Some(stamp.at), ..status };
    let running_since = match task.running_since {
        0 if status.state == TaskState::RUNNING => unix_nanos(&stamp.at),
        since => since,
    };
    Some(Task { status, running_since, ..task.clone() })
}

fn with_change(node: &Node, change: &NodeUpdate) -> Option<Node> {
    let addr = change.addr.as_ref().unwrap_or(&node.status.addr).clone();
    let mut status = wire::NodeStatus { state: change.state.into(), addr, ..Default::default() };
    status.set_reason(change.reason);

    let description = change.description.as_ref().or(node.description.as_ref()).cloned();
    if status == node.status && description == node.description {
        return None;
    }
    Some(Node { status, description, ..node.clone() })
}

/// Whether a task is lost with its node. A task that is not ASSIGNED yet is lost only if the node was
/// removed: a node that is DOWN may return.
fn is_lost(task: &Task, is_removed: bool) -> bool {
    let state = task.status.state;
    state < TaskState::COMPLETE && (is_removed || state >= TaskState::ASSIGNED)
}

fn orphaned_task(task: &Task, is_removed: bool, stamp: &AppliedBy) -> Task {
    let mut status = TaskStatus {
        state: TaskState::ORPHANED,
        timestamp: Some(stamp.at),
        applied_by: stamp.by.clone(),
        applied_at: Some(stamp.at),
        ..task.status.clone()
    };
    if is_removed {
        status.message = REMOVED.into();
    }
    Task { status, ..task.clone() }
}

/// Returns the removed nodes that still have unfinished tasks.
pub(crate) fn removed_nodes(view: &View) -> BTreeSet<NodeId> {
    let removed = view.nodes_with_tasks().filter(|node| view.node(node).is_none());
    removed
        .filter(|node| view.tasks_on_node(node).any(|task| is_lost(task, true)))
        .cloned()
        .collect()
}
