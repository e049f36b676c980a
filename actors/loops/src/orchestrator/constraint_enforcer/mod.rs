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

use actix::{Actor, AsyncContext, Context, Handler};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation, Recipient},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity, WorkQueue, node_keys,
        process_queue, schedule_resync,
    },
    store::{Store, StoreEvent, Transaction, View},
};
use protocol::id::{Id, NodeId};

use self::logic::MisplacedTasks;

/// How long a node may lack resources and keep its tasks. A single low reading, for example while a
/// virtual machine returns memory to its host, must not stop tasks that run well.
const SHORTAGE_MAX: Duration = Duration::from_secs(60);

/// The interval between two examinations of the nodes that lack resources.
const SHORTAGE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The constraint enforcer. It runs only on the leader.
pub struct ConstraintEnforcer {
    store: Store,
    environment: Environment,
    changes: Recipient<StoreEvent>,
    queue: WorkQueue<NodeId>,
    /// How long each node has lacked resources, rounded up to whole intervals.
    shortages: BTreeMap<NodeId, Duration>,
}

impl ConstraintEnforcer {
    /// Creates the constraint enforcer; for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        _: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        let (changes, queue) = (own.recipient(), WorkQueue::default());
        Self { store, environment, changes, queue, shortages: BTreeMap::new() }
    }

    /// Whether a node has lacked resources for too long.
    fn has_lasting_shortage(&self, node: &NodeId) -> bool {
        self.shortages.get(node).is_some_and(|lasted| *lasted > SHORTAGE_MAX)
    }

    fn examine_shortages(&mut self, ctx: &mut Context<Self>) {
        if self.shortages.is_empty() {
            return;
        }
        for lasted in self.shortages.values_mut() {
            *lasted = lasted.saturating_add(SHORTAGE_CHECK_INTERVAL);
        }
        self.queue.enqueue(self.shortages.keys().cloned());
        process_queue(self, ctx);
    }
}

impl Actor for ConstraintEnforcer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("constraint-enforcer", self.changes.clone());
        schedule_resync(ctx);
        ctx.run_interval(SHORTAGE_CHECK_INTERVAL, Self::examine_shortages);
    }
}

// The store sends one event at a time.
supervised!(ConstraintEnforcer, mailbox = 4);

impl Handler<StoreEvent> for ConstraintEnforcer {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        match &change {
            StoreEvent::Committed { view, changes } => {
                self.queue.enqueue(logic::affected_nodes(view, changes));
            }
            StoreEvent::Resync { .. } => self.queue.enqueue_all(),
        }
        process_queue(self, ctx);
    }
}

impl Reconciler for ConstraintEnforcer {
    type Key = NodeId;

    fn queue(&mut self) -> &mut WorkQueue<NodeId> {
        &mut self.queue
    }

    fn store(&self) -> &Store {
        &self.store
    }

    fn next(
        &mut self,
        view: &View,
        after: Option<&Id>,
        count: usize,
        _: &mut Context<Self>,
    ) -> KeyPage<NodeId> {
        node_keys(view, after, count, |id| [id.clone()])
    }

    /// Always true: `plan` decides, and the transaction checks it on the speculative state.
    fn is_needed(&self, _: &View, _: &NodeId) -> bool {
        true
    }

    /// Records whether the node lacks resources. Every task on it counts as read.
    fn plan(&mut self, view: &View, node: NodeId, reads_left: &mut usize) -> ReconcilePlan<NodeId> {
        *reads_left = reads_left.saturating_sub(1 + view.tasks_on_node(&node).count());
        let MisplacedTasks { disallowed, crowded_out } = logic::misplaced(view, &node);
        if crowded_out.is_empty() {
            self.shortages.remove(&node);
        } else {
            self.shortages.entry(node.clone()).or_default();
        }
        let is_needed = !disallowed.is_empty() || self.has_lasting_shortage(&node);
        ReconcilePlan { keys: is_needed.then_some(node).into_iter().collect(), remaining: None }
    }

    fn reconcile(&mut self, nodes: BTreeSet<NodeId>) -> ReconcileFn<NodeId> {
        let now = self.environment.clock.now();
        let lacking = nodes.iter().filter(|node| self.has_lasting_shortage(node));
        let lacking: BTreeSet<_> = lacking.cloned().collect();
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(nodes, |node, capacity| {
                logic::reject(tx, node, lacking.contains(node), now, capacity)
            })
        })
    }
}
