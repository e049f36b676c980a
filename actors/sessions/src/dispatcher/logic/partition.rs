//! Decides whether missing heartbeats indicate a partition of the leader or the loss of nodes.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use protocol::id::NodeId;

/// The least number of silent nodes that indicates a partition. Fewer may well fail together.
const SILENT_NODES_MIN: usize = 3;
/// The longest time for which a partition is suspected. Nodes that have not returned by then are lost.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// A partition that the leader suspects because most nodes are silent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SuspectedPartition {
    pub(crate) since: Instant,
    /// The nodes that were ready before, without those that have been removed since. New nodes are not
    /// added.
    pub(crate) ready: BTreeSet<NodeId>,
}

impl SuspectedPartition {
    /// Returns a suspected partition if more than half of the `ready` nodes, and at least three, fell silent
    /// within one grace period.
    pub(crate) fn detect(silent: usize, ready: BTreeSet<NodeId>, now: Instant) -> Option<Self> {
        let is_suspected =
            silent >= SILENT_NODES_MIN && 2 * silent > ready.len() && !injected_bug!(NeverDoubts);
        is_suspected.then_some(Self { since: now, ready })
    }

    /// Returns how many of the nodes that were ready before are in `heard`.
    pub(crate) fn responding(&self, heard: &BTreeSet<NodeId>) -> usize {
        self.ready.intersection(heard).count()
    }

    /// Whether half of the nodes respond again.
    pub(crate) fn is_resolved(&self, heard: &BTreeSet<NodeId>) -> bool {
        2 * self.responding(heard) >= self.ready.len()
    }

    /// Returns when it ends at the latest.
    pub(crate) fn expires_at(&self) -> Instant {
        self.since + PARTITION_TIMEOUT
    }
}
