//! The nodes that can run the tasks of one equivalence class, in order. A node is evaluated again
//! only after it has changed, not when another one has.

use std::time::Instant;

use super::{
    equivalence_class::EquivalenceClass,
    failures::{Failures, NodeFailures},
    filter::{Filter, FilterCounts, first_failure, first_static_failure, is_last_resort},
    node_set::{NodeIndex, NodeInfo, NodeSet},
    side::NetworkSide,
    spread::{Draw, Path, Rank, Spread, TaskCounts, Value},
};

/// Every node with its rank or the filter that it fails.
#[derive(Debug, Default)]
pub(crate) struct Candidates {
    /// One entry for each evaluated index of the node set.
    entries: Vec<CandidateEntry>,
    spread: Spread,
    failed: FilterCounts,
    /// The first change of the node set that is not applied yet.
    seen: u64,
    /// Whether the nodes are ranked for tasks that fill one node after the other.
    is_packed: bool,
    /// The nodes that may run the tasks.
    side: NetworkSide,
}

/// The last evaluation of one index of the node set.
#[derive(Debug, Default)]
struct CandidateEntry {
    /// The version of the node that the next three fields belong to; 0 without a node.
    generation: u64,
    static_failure: Option<Filter>,
    is_last_resort: bool,
    path: Path,
    /// The tasks that are counted in the spread tree.
    counted: TaskCounts,
    result: FilterResult,
}

#[derive(Debug, Default)]
enum FilterResult {
    #[default]
    Empty,
    Failed(Filter),
    Passed(Rank),
}

/// The class and the failures for which nodes are evaluated.
pub(crate) struct EvaluationContext<'a> {
    kind: &'a EquivalenceClass,
    failures: Option<&'a NodeFailures>,
    is_packed: bool,
    now: Instant,
}

impl<'a> EvaluationContext<'a> {
    pub(crate) fn new(
        kind: &'a EquivalenceClass,
        failures: &'a Failures,
        is_packed: bool,
        now: Instant,
    ) -> Self {
        Self { kind, failures: failures.of(&kind.service, kind.version), is_packed, now }
    }

    fn rank(&self, place: &NodeInfo, index: NodeIndex, is_last_resort: bool) -> Rank {
        let (node, tasks) = (&place.node.id, place.staying(&self.kind.service));
        // The lowest rank is the best. A packed task goes to the node with the most tasks.
        let (of_service, active) = match self.is_packed {
            true => (0, u64::MAX - tasks.all),
            false => (tasks.of_service, tasks.all),
        };
        Rank {
            is_last_resort,
            failures: self.failures.map_or(0, |failures| failures.recent_count(node, self.now)),
            of_service,
            active,
            draw: Draw::between(self.kind.draw, place.draw),
            index,
        }
    }
}

impl Candidates {
    /// Evaluates new and changed nodes, one step each. Returns whether the steps were enough.
    pub(crate) fn evaluate_changed(
        &mut self,
        against: &EvaluationContext<'_>,
        places: &NodeSet,
        side: NetworkSide,
        steps: &mut usize,
    ) -> bool {
        let is_packed = against.is_packed;
        let is_same = self.is_packed == is_packed && self.side == side;
        if !is_same || !places.remembers(self.seen) {
            *self = Self { is_packed, side, ..Self::default() };
        }
        if self.entries.is_empty() {
            self.seen = places.change_count();
        }
        while self.seen < places.change_count() {
            if *steps == 0 {
                return false;
            }
            *steps -= 1;
            let index = places.changed_at(self.seen);
            self.seen += 1;
            if let Some(index) = index.filter(|index| *index < self.entries.len()) {
                self.evaluate(against, places, index);
            }
        }
        while self.entries.len() < places.len() {
            if *steps == 0 {
                return false;
            }
            *steps -= 1;
            self.entries.push(CandidateEntry::default());
            self.evaluate(against, places, self.entries.len() - 1);
        }
        true
    }

    /// Evaluates nodes again whose failures may have expired, one step each.
    pub(crate) fn reevaluate_failures(
        &mut self,
        against: &EvaluationContext<'_>,
        places: &NodeSet,
        steps: &mut usize,
    ) {
        let nodes = against.failures.into_iter().flat_map(NodeFailures::nodes);
        for index in nodes.filter_map(|node| places.index_of(node)) {
            *steps = steps.saturating_sub(1);
            self.evaluate(against, places, index);
        }
    }

    /// Evaluates the node to which a task of this class was just assigned. No other node has
    /// changed.
    pub(crate) fn evaluate_placed(
        &mut self,
        against: &EvaluationContext<'_>,
        places: &NodeSet,
        index: NodeIndex,
    ) {
        self.evaluate(against, places, index);
        self.seen = places.change_count();
    }

    fn evaluate(&mut self, against: &EvaluationContext<'_>, places: &NodeSet, index: NodeIndex) {
        let entry = &mut self.entries[index];
        match &entry.result {
            FilterResult::Empty => {}
            FilterResult::Failed(filter) => self.failed.remove(*filter),
            FilterResult::Passed(rank) => self.spread.remove(&entry.path, rank),
        }
        let (kind, place, side) = (against.kind, places.at(index), &self.side);
        let generation = place.map_or(0, |place| place.generation);
        if entry.generation != generation {
            self.spread.count(&entry.path, entry.counted, TaskCounts::default());
            entry.counted = TaskCounts::default();
            entry.generation = generation;
            entry.static_failure =
                place.and_then(|place| first_static_failure(kind, &place.node, side));
            entry.is_last_resort = place.is_some_and(|place| is_last_resort(kind, &place.node));
            let labels = place.into_iter().flat_map(|place| {
                let labels = kind.requirements.spread_over.iter();
                labels.map(|label| Value::new(kind.draw, label.of(&place.node)))
            });
            entry.path = labels.collect();
        }
        let Some(place) = place else {
            entry.result = FilterResult::Empty;
            return;
        };
        if !entry.path.is_empty() && entry.static_failure.is_none() {
            let tasks = place.staying(&kind.service);
            self.spread.count(&entry.path, entry.counted, tasks);
            entry.counted = tasks;
        }
        entry.result = match first_failure(kind, place, entry.static_failure) {
            Some(filter) => {
                self.failed.add(filter);
                FilterResult::Failed(filter)
            }
            None => {
                let rank = against.rank(place, index, entry.is_last_resort);
                self.spread.insert(&entry.path, rank);
                FilterResult::Passed(rank)
            }
        };
    }

    /// Whether a node that has released resources fails another filter than at its last evaluation,
    /// or passes all. The tasks then have to be evaluated again.
    pub(crate) fn is_affected(
        &self,
        kind: &EquivalenceClass,
        place: &NodeInfo,
        index: NodeIndex,
    ) -> bool {
        let entry = self.entries.get(index).filter(|entry| entry.generation == place.generation);
        let Some(entry) = entry else {
            let static_failure = first_static_failure(kind, &place.node, &self.side);
            return first_failure(kind, place, static_failure).is_none();
        };
        let failed = match &entry.result {
            FilterResult::Failed(filter) => Some(*filter),
            FilterResult::Passed(_) | FilterResult::Empty => None,
        };
        first_failure(kind, place, entry.static_failure) != failed
    }

    /// Whether a node, or one of its label values, has at least two tasks of the service more than
    /// another one that can run them. `of_service` is the number of these tasks on the node.
    pub(crate) fn is_overfull(&self, index: NodeIndex, of_service: u64) -> bool {
        self.entries.get(index).is_some_and(|entry| {
            entry.static_failure.is_none() && self.spread.is_overfull(&entry.path, of_service)
        })
    }

    /// The best node that `accept` accepts, with the value that it returned.
    pub(crate) fn best<T>(
        &self,
        mut accept: impl FnMut(NodeIndex) -> Option<T>,
    ) -> Option<(NodeIndex, T)> {
        let mut best_among = |is_included: fn(&Rank) -> bool| {
            self.spread.find(&mut |rank| {
                if !is_included(rank) {
                    return None;
                }
                Some((rank.index, accept(rank.index)?))
            })
        };

        // The rank alone would not do, because it orders only the nodes with equal spread labels.
        let regular = best_among(|rank| !rank.is_last_resort);
        regular.or_else(|| best_among(|rank| rank.is_last_resort))
    }

    /// The number of nodes that fail each filter. Nodes that pass all filters but were not accepted
    /// fail the volumes filter, which is the last one.
    pub(crate) fn failed(&self) -> Vec<(Filter, usize)> {
        let mut failed = self.failed.clone();
        (0..self.spread.len()).for_each(|_| failed.add(Filter::Volumes));
        failed.counts()
    }

    /// The number of evaluated nodes.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }
}
