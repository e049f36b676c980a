//! The constraint enforcer: rejects tasks whose node no longer satisfies their constraints, or has
//! lacked the resources that they have reserved for a minute. The restart supervisor then replaces
//! them.

mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity,
        WorkQueue, node_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::{Id, NodeId};
use tokio::time::Instant;

use self::logic::MisplacedTasks;

/// How long a node may lack resources and keep its tasks. A single low reading, for example while a
/// virtual machine returns memory to its host, must not stop tasks that run well.
const SHORTAGE_MAX: Duration = Duration::from_secs(60);

/// The interval between two examinations of the nodes that lack resources.
const SHORTAGE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The constraint enforcer. It runs only on the leader.
#[derive(Default)]
pub struct ConstraintEnforcer {
    /// Since when each node lacks resources.
    shortages: BTreeMap<NodeId, Instant>,
    /// When these nodes are examined again.
    next_check: Option<Instant>,
}

impl ConstraintEnforcer {
    /// Whether a node has lacked resources for too long.
    fn has_lasting_shortage(&self, node: &NodeId) -> bool {
        self.shortages.get(node).is_some_and(|since| since.elapsed() >= SHORTAGE_MAX)
    }
}

impl Reconciler for ConstraintEnforcer {
    type Key = NodeId;

    const NAME: &'static str = "constraint-enforcer";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<NodeId>) {
        queue.enqueue(logic::affected_nodes(view, changes));
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<NodeId> {
        node_keys(view, after, count, |id| [id.clone()])
    }

    /// Records whether the node lacks resources. Every task on it counts as read.
    fn plan(&mut self, view: &View, node: NodeId, reads_left: &mut usize) -> ReconcilePlan<NodeId> {
        *reads_left = reads_left.saturating_sub(1 + view.tasks_on_node(&node).count());
        let MisplacedTasks { disallowed, crowded_out } = logic::misplaced(view, &node);
        if crowded_out.is_empty() {
            self.shortages.remove(&node);
        } else {
            self.shortages.entry(node.clone()).or_insert_with(Instant::now);
            self.next_check.get_or_insert_with(|| Instant::now() + SHORTAGE_CHECK_INTERVAL);
        }
        let is_needed = !disallowed.is_empty() || self.has_lasting_shortage(&node);
        ReconcilePlan { keys: is_needed.then_some(node).into_iter().collect(), remaining: None }
    }

    fn reconcile(
        &mut self,
        nodes: BTreeSet<NodeId>,
        context: ReconcileContext<'_, NodeId>,
    ) -> ReconcileFn<NodeId> {
        let now = context.now;
        let lacking = nodes.iter().filter(|node| self.has_lasting_shortage(node));
        let lacking: BTreeSet<_> = lacking.cloned().collect();
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(nodes, |node, capacity| {
                logic::reject(tx, node, lacking.contains(node), now, capacity)
            })
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.next_check
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<NodeId>) {
        self.next_check = None;
        queue.enqueue(self.shortages.keys().cloned());
    }
}
