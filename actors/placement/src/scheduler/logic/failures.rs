//! Recent task failures, by service and node.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use protocol::{
    id::{NodeId, ServiceId},
    objects::{Task, TaskState},
};

/// How long a failure counts.
const RECENT: Duration = Duration::from_secs(5 * 60);

/// The number of recent failures from which on a node is ranked behind others.
const THRESHOLD: usize = 5;

/// The maximum number of failures that are kept for one service version on one node.
const REMEMBERED: usize = 64;

/// The recent failures. A new leader starts without any.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    of_version: BTreeMap<(ServiceId, u64), NodeFailures>,
}

/// The times at which tasks of one service version failed, by node.
#[derive(Debug, Default)]
pub(crate) struct NodeFailures(BTreeMap<NodeId, VecDeque<Instant>>);

impl Failures {
    /// Records a failure if this change is the one with which the task failed.
    pub(crate) fn record(&mut self, before: &Task, after: &Task, now: Instant) {
        let failed = [TaskState::FAILED, TaskState::REJECTED].contains(&after.status.state);
        // The failure of a preassigned task does not affect the placement of other tasks.
        let is_preassigned = !after.has_slot() && !after.service_id.is_empty();
        if !failed || before.status.state >= TaskState::FAILED || is_preassigned {
            return;
        }
        let key = (after.service_id.clone(), version(after.spec_version));
        let on_nodes = self.of_version.entry(key).or_default();
        let times = on_nodes.0.entry(after.node_id.clone()).or_default();
        times.push_back(now);
        if times.len() > REMEMBERED {
            times.pop_front();
        }
    }

    /// The failures of one service version, if it has any.
    pub(crate) fn of(
        &self,
        service: &ServiceId,
        spec_version: Option<u64>,
    ) -> Option<&NodeFailures> {
        self.of_version.get(&(service.clone(), version(spec_version)))
    }

    /// Removes expired failures. Returns the nodes on which they occurred.
    pub(crate) fn expire(&mut self, now: Instant) -> BTreeSet<NodeId> {
        let mut nodes = BTreeSet::new();
        self.of_version.retain(|_, on_nodes| {
            on_nodes.0.retain(|node, times| {
                let before = times.len();
                times.retain(|time| now.duration_since(*time) < RECENT);
                if times.len() < before {
                    nodes.insert(node.clone());
                }
                !times.is_empty()
            });
            !on_nodes.0.is_empty()
        });
        nodes
    }
}

impl NodeFailures {
    /// The number of recent failures on a node, or 0 below the threshold.
    pub(crate) fn recent_count(&self, node: &NodeId, now: Instant) -> usize {
        let times = self.0.get(node).into_iter().flatten();
        let recent = times.filter(|time| now.duration_since(**time) < RECENT).count();
        if recent < THRESHOLD { 0 } else { recent }
    }

    /// The nodes whose failures reach the threshold, expired ones included.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &NodeId> {
        self.0.iter().filter(|(_, times)| times.len() >= THRESHOLD).map(|(node, _)| node)
    }
}

/// Tasks without a spec version count together.
fn version(spec_version: Option<u64>) -> u64 {
    spec_version.unwrap_or_default()
}
