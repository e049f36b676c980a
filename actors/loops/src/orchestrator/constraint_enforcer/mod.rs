//! The constraint enforcer: rejects tasks whose node no longer satisfies their constraints, or has
//! lacked the resources that they have reserved for a minute. The restart supervisor then replaces
//! them. The enforcer also releases stalled tasks that another node can run.

mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use actors_runtime::environment::{Clock, Environment};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity,
        WorkQueue, node_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::{Id, NodeId};
use tokio::time::Instant;

use self::logic::{MisplacedTasks, PlannedReleases};

/// How long a node may lack resources and keep its tasks. A single low reading, for example while a
/// virtual machine returns memory to its host, must not stop tasks that run well.
const SHORTAGE_MAX: Duration = Duration::from_secs(60);

/// The interval between two examinations of the nodes that lack resources or have stalled tasks.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The constraint enforcer. It runs only on the leader.
pub struct ConstraintEnforcer {
    clock: Arc<dyn Clock>,
    /// Since when each node lacks resources.
    shortages: BTreeMap<NodeId, Instant>,
    /// The nodes with stalled tasks, each with those that may leave.
    stalls: BTreeMap<NodeId, PlannedReleases>,
    /// When these nodes are examined again.
    next_check: Option<Instant>,
}

impl ConstraintEnforcer {
    /// Creates the constraint enforcer; for `ControlLoop::start`.
    pub fn new(environment: &Environment) -> Self {
        Self {
            clock: environment.clock.clone(),
            shortages: BTreeMap::new(),
            stalls: BTreeMap::new(),
            next_check: None,
        }
    }

    /// Records which stalled tasks may leave a node, and returns whether any may.
    fn plan_releases(&mut self, view: &View, node: &NodeId, reads_left: &mut usize) -> bool {
        if !logic::has_stalled_tasks(view, node) {
            self.stalls.remove(node);
            return false;
        }

        // The search for other nodes may read the whole cluster, so it ends the pass.
        *reads_left = 0;
        let releases = logic::plan_releases(view, node, self.clock.now());
        let has_releases = !releases.is_empty();
        self.stalls.insert(node.clone(), releases);
        self.next_check.get_or_insert_with(|| Instant::now() + CHECK_INTERVAL);
        has_releases
    }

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
            self.next_check.get_or_insert_with(|| Instant::now() + CHECK_INTERVAL);
        }

        let has_releases = self.plan_releases(view, &node, reads_left);
        let is_needed = has_releases || !disallowed.is_empty() || self.has_lasting_shortage(&node);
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
        let stalls = self.stalls.clone();

        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(nodes, |node, capacity| {
                if let Some(releases) = stalls.get(node)
                    && !logic::release(tx, releases, capacity)?
                {
                    return Ok(false);
                }
                logic::reject(tx, node, lacking.contains(node), now, capacity)
            })
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.next_check
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<NodeId>) {
        self.next_check = None;
        queue.enqueue(self.shortages.keys().chain(self.stalls.keys()).cloned());
    }
}
