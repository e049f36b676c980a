//! The nodes that can run a task, in the order in which they get one: by the values of the spread
//! labels, then by the ranking of nodes with equal values.
//!
//! Each task goes to the value with the fewest tasks of the service, then with the fewest tasks in
//! total, and there to the best node. This distributes tasks evenly. A value is skipped if none of
//! its nodes can run another task, so the distribution ends.

use std::collections::{BTreeMap, BTreeSet};

use super::node_set::NodeIndex;
use actors_runtime::environment::stable_hash;

/// The rank of a node; the lowest is the best. The numbers of tasks are those that the strategy
/// compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    pub(crate) is_last_resort: bool,
    pub(crate) failures: usize,
    pub(crate) of_service: u64,
    pub(crate) active: u64,
    pub(crate) draw: Draw,
    pub(crate) index: NodeIndex,
}

/// The pseudo-random number that orders equal nodes. It depends only on IDs, so that the same store
/// gives the same placement. It differs for each service: a common order would send all services to
/// the same node of an idle cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Draw(u64);

impl Draw {
    /// The number of a service, node or label value.
    pub(crate) fn of(id: &str) -> Self {
        Self(stable_hash(id))
    }

    /// The number that a service uses for a node or label value.
    pub(crate) fn between(service: Self, other: Self) -> Self {
        // The finalizer of SplitMix64: every bit of both numbers changes the order.
        let mixed = service.0 ^ other.0.rotate_left(32);
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        Self(mixed ^ (mixed >> 31))
    }
}

/// The value of a spread label.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Value {
    draw: Draw,
    text: String,
}

impl Value {
    pub(crate) fn new(service: Draw, text: &str) -> Self {
        Self { draw: Draw::between(service, Draw::of(text)), text: text.to_owned() }
    }
}

/// The values of a node, one for each spread label.
pub(crate) type Path = Box<[Value]>;

/// The active tasks on the nodes of a branch. The branch with the lower counts gets the next task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TaskCounts {
    pub(crate) of_service: u64,
    pub(crate) all: u64,
}

impl TaskCounts {
    fn replace(&mut self, before: Self, after: Self) {
        self.of_service = self.of_service - before.of_service + after.of_service;
        self.all = self.all - before.all + after.all;
    }
}

/// A vertex of the tree: all nodes with the same values of all labels down to this level.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Spread {
    /// The tasks on all nodes below this vertex, full ones included.
    tasks: TaskCounts,
    /// At a leaf: the nodes that can run another task.
    nodes: BTreeSet<Rank>,
    below: BTreeMap<Value, Spread>,
    /// The values with a node that can run another task, those with fewer tasks first.
    open: BTreeSet<(TaskCounts, Value)>,
}

impl Spread {
    /// Adds a node that can run another task.
    pub(crate) fn insert(&mut self, path: &[Value], rank: Rank) {
        self.at(path, &mut |leaf| {
            leaf.nodes.insert(rank);
        });
    }

    /// Removes a node that was added with this rank.
    pub(crate) fn remove(&mut self, path: &[Value], rank: &Rank) {
        self.at(path, &mut |leaf| {
            leaf.nodes.remove(rank);
        });
    }

    /// Updates the number of tasks on a node.
    pub(crate) fn count(&mut self, path: &[Value], before: TaskCounts, after: TaskCounts) {
        if before != after {
            self.at(path, &mut |vertex| vertex.tasks.replace(before, after));
        }
    }

    /// Changes the leaf of a path. A change of `tasks` also applies to every vertex above it.
    fn at(&mut self, path: &[Value], change: &mut impl FnMut(&mut Self)) {
        let Some((value, rest)) = path.split_first() else { return change(self) };
        if !self.below.contains_key(value) {
            self.below.insert(value.clone(), Self::default());
        }
        let below = self.below.get_mut(value).expect("it was put there");
        let (tasks, was_open) = (below.tasks, below.is_open());
        below.at(rest, change);
        let (now, is_open) = (below.tasks, below.is_open());
        if was_open && (!is_open || tasks != now) {
            self.open.remove(&(tasks, value.clone()));
        }
        if is_open && (!was_open || tasks != now) {
            self.open.insert((now, value.clone()));
        }
        if !is_open && now == TaskCounts::default() {
            self.below.remove(value);
        }
        self.tasks.replace(tasks, now);
    }

    fn is_open(&self) -> bool {
        !self.nodes.is_empty() || !self.open.is_empty()
    }

    /// The number of nodes that can run another task.
    pub(crate) fn len(&self) -> usize {
        self.nodes.len() + self.below.values().map(Self::len).sum::<usize>()
    }

    /// Whether another node, or another value at any level, has at least two tasks of the service
    /// less than a node with these values, and can run another task. `of_service` is the number on
    /// the node.
    pub(crate) fn is_overfull(&self, path: &[Value], of_service: u64) -> bool {
        let Some((value, rest)) = path.split_first() else {
            return self.nodes.first().is_some_and(|best| best.of_service + 2 <= of_service);
        };
        let Some(below) = self.below.get(value) else { return false };
        let best = self.open.first().map(|(tasks, _)| tasks.of_service);
        best.is_some_and(|best| best + 2 <= below.tasks.of_service)
            || below.is_overfull(rest, of_service)
    }

    /// The result for the first node, in order, that `accept` accepts.
    pub(crate) fn find<T>(&self, accept: &mut impl FnMut(&Rank) -> Option<T>) -> Option<T> {
        let node = self.nodes.iter().find_map(&mut *accept);
        node.or_else(|| self.open.iter().find_map(|(_, value)| self.below[value].find(accept)))
    }
}
