//! The orchestrator of global services and global jobs: each node that may run a task of such a
//! service gets one. The updater replaces outdated tasks, and the restart supervisor those that
//! end.

mod logic;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use actix::{Actor, Context, Handler};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation, Recipient},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, ReconcilePlan, Reconciler, WorkQueue, node_keys, process_queue,
        schedule_resync,
    },
    store::{Store, StoreEvent, Transaction, View},
};
use protocol::id::Id;
use rand::{SeedableRng, rngs::StdRng};

pub use self::logic::decide;
use self::logic::{GlobalKey, GlobalServices};
use super::{instance::Instance, job::logic::planned::apply};

/// The orchestrator of global services and global jobs. It runs only on the leader.
pub struct GlobalOrchestrator {
    store: Store,
    environment: Environment,
    random: StdRng,
    changes: Recipient<StoreEvent>,
    queue: WorkQueue<GlobalKey>,
    services: GlobalServices,
}

impl GlobalOrchestrator {
    /// Creates the orchestrator; for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        incarnation: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        let random = environment.entropy.fork("global", incarnation.0);
        let (changes, queue) = (own.recipient(), WorkQueue::default());
        Self { store, environment, random, changes, queue, services: GlobalServices::default() }
    }
}

impl Actor for GlobalOrchestrator {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("global", self.changes.clone());
        schedule_resync(ctx);
    }
}

// The store sends one event at a time.
supervised!(GlobalOrchestrator, mailbox = 4);

impl Handler<StoreEvent> for GlobalOrchestrator {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        match &change {
            StoreEvent::Committed { view, changes } => {
                changes.services.keys().for_each(|id| self.services.update(view, id));
                let nodes = logic::affected_nodes(view, changes);
                self.queue.enqueue(nodes.into_iter().map(GlobalKey::Node));
                if logic::affects_all_nodes(changes) {
                    self.queue.enqueue_all();
                }
            }
            StoreEvent::Resync { .. } => {
                self.services = GlobalServices::default();
                self.queue.enqueue_all();
            }
        }
        process_queue(self, ctx);
    }
}

impl Reconciler for GlobalOrchestrator {
    type Key = GlobalKey;

    fn queue(&mut self) -> &mut WorkQueue<GlobalKey> {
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
    ) -> KeyPage<GlobalKey> {
        node_keys(view, after, count, |id| [GlobalKey::Node(id.clone())])
    }

    /// Always true: nodes are planned as changes, and each change is checked on the speculative
    /// state.
    fn is_needed(&self, _: &View, _: &GlobalKey) -> bool {
        true
    }

    /// Planned changes have their own order.
    fn is_round_robin(key: &GlobalKey) -> bool {
        !matches!(key, GlobalKey::Planned(_))
    }

    /// Whether changes of a node are planned and not yet written.
    fn is_covered(due: &BTreeSet<GlobalKey>, key: &GlobalKey) -> bool {
        let GlobalKey::Node(id) = key else { return false };
        due.iter().any(|due| match due {
            GlobalKey::Planned(planned) => {
                matches!(planned.instance(), Instance::Node(node) if node == id)
            }
            GlobalKey::Node(_) => false,
        })
    }

    fn plan(
        &mut self,
        view: &View,
        key: GlobalKey,
        reads_left: &mut usize,
    ) -> ReconcilePlan<GlobalKey> {
        *reads_left = reads_left.saturating_sub(1);
        let id = match key {
            GlobalKey::Planned(_) => return ReconcilePlan { keys: vec![key], remaining: None },
            GlobalKey::Node(id) => id,
        };
        if !self.services.scan(view, reads_left) {
            return ReconcilePlan { keys: Vec::new(), remaining: Some(GlobalKey::Node(id)) };
        }
        let planned = self.services.plan(view, &id, reads_left).into_iter();
        ReconcilePlan { keys: planned.map(GlobalKey::Planned).collect(), remaining: None }
    }

    fn reconcile(&mut self, keys: BTreeSet<GlobalKey>) -> ReconcileFn<GlobalKey> {
        let now = self.environment.clock.now();
        let mut random = StdRng::from_rng(&mut self.random).expect("a generator never fails");
        let planned = keys.into_iter().filter_map(|key| match key {
            GlobalKey::Planned(planned) => Some(planned),
            // Nodes are planned as changes and never get here.
            GlobalKey::Node(_) => None,
        });
        let planned: BTreeSet<_> = planned.collect();
        Box::new(move |tx: &mut Transaction| {
            let left = apply(tx, planned, decide, now, &mut random)?;
            Ok(left.into_iter().map(GlobalKey::Planned).collect())
        })
    }
}
