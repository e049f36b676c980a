//! Counts a task that only pulls its image and its predecessor as one, because they never run at the
//! same time. On one node they use the larger of their reservations. Otherwise the node of the
//! predecessor is ranked as if that had stopped.
//!
//! The same ranking applies until the replacement of a start-first update runs. Otherwise the old task would
//! count against its node, and the update could gather the replicas on the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use actors_state::store::View;
use protocol::{
    id::{NodeId, TaskId},
    objects::{Task, TaskState},
    workload::TaskRole,
};

use super::node_set::{NodeSet, TaskUsage, counts, is_active};
use crate::pull::{only_pulls, predecessor};

/// The replacements that do not run yet, with their running predecessors. A pair is
/// split before the usage of either task changes, and joined when the nodes have the usage of both.
#[derive(Default)]
pub(super) struct Predecessors {
    /// By the ID of the new task.
    pairs: BTreeMap<TaskId, ReplacementPair>,
    /// The new task of each predecessor.
    successors: BTreeMap<TaskId, TaskId>,
    /// The new tasks for the next [`Self::join`].
    due: BTreeSet<TaskId>,
}

struct ReplacementPair {
    old: Arc<Task>,
    new: Arc<Task>,
}

impl ReplacementPair {
    /// What both tasks count on their node although only one needs it.
    fn overlap(&self) -> Option<TaskUsage<'_>> {
        let Self { old, new } = self;
        let take_turns = only_pulls(new) && counts(new) && old.node_id == new.node_id;
        take_turns.then(|| TaskUsage::overlap(old, new))
    }
}

impl Predecessors {
    /// Notes a task for the next [`Self::join`] if its predecessor may still run.
    pub(super) fn note(&mut self, task: &Task) {
        if only_pulls(task) || is_coming_replacement(task) {
            self.due.insert(task.id.clone());
        }
    }

    /// Counts the tasks of the pair to which this one belongs separately again.
    pub(super) fn split(&mut self, nodes: &mut NodeSet, id: &TaskId) {
        let Some(pair) = self.pairs.remove(self.successors.get(id).unwrap_or(id)) else { return };
        let ReplacementPair { old, new } = &pair;
        self.successors.remove(&old.id);
        self.due.insert(new.id.clone());
        match pair.overlap() {
            Some(overlap) => nodes.add(&old.node_id, &overlap),
            None => nodes.count_outgoing(&old.node_id, &old.service_id, -1),
        }
    }

    /// Splits the pairs of a node that is added or removed.
    pub(super) fn split_on(&mut self, nodes: &mut NodeSet, node: &NodeId) {
        let here = self.pairs.values().filter(|pair| pair.old.node_id == *node);
        for id in Vec::from_iter(here.map(|pair| pair.new.id.clone())) {
            self.split(nodes, &id);
        }
    }

    /// Joins the pairs that are due, and adds the nodes that gain room to `freed`.
    pub(super) fn join(&mut self, view: &View, nodes: &mut NodeSet, freed: &mut BTreeSet<NodeId>) {
        for new in mem::take(&mut self.due).iter().filter_map(|id| view.task(id)) {
            let is_free = |old: &&Arc<Task>| counts(old) && !self.successors.contains_key(&old.id);
            let Some(old) = replaced_task(view, new).filter(is_free) else { continue };
            let pair = ReplacementPair { old: old.clone(), new: new.clone() };
            match pair.overlap() {
                Some(overlap) => {
                    nodes.remove_share(&old.node_id, &overlap);
                    freed.insert(old.node_id.clone());
                }
                None => nodes.count_outgoing(&old.node_id, &old.service_id, 1),
            }
            self.successors.insert(old.id.clone(), new.id.clone());
            self.pairs.insert(new.id.clone(), pair);
        }
    }

    /// Subtracts what the pairs share from nodes that count each task.
    pub(super) fn subtract_overlaps(&self, nodes: &mut NodeSet) {
        for pair in self.pairs.values() {
            if let Some(overlap) = pair.overlap() {
                nodes.remove_share(&pair.old.node_id, &overlap);
            }
        }
    }
}

/// Whether the updater has created a task for an update or a move, and the task waits for a node or is starting.
fn is_coming_replacement(task: &Task) -> bool {
    let is_unplaced = task.node_id.is_empty() && is_active(task);
    let is_starting = task.slot != 0
        && task.desired_state == TaskState::RUNNING
        && task.status.state < TaskState::RUNNING;

    task.update_iteration != 0 && (is_unplaced || is_starting)
}

/// Returns the running task that will stop in favour of a task that does not run yet.
fn replaced_task<'v>(view: &'v View, new: &Task) -> Option<&'v Arc<Task>> {
    if !is_coming_replacement(new) {
        return predecessor(view, new);
    }

    // The old task runs beside a canary for the whole trial, and may outlast it.
    let service = view.service(&new.service_id)?;
    if service.role_of(new) == TaskRole::Canary {
        return None;
    }

    view.tasks_in_slot(&new.service_id, new.slot).find(|old| {
        old.created_index < new.created_index && old.desired_state == TaskState::RUNNING
    })
}
