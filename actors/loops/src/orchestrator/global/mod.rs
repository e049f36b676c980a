//! The orchestrator of global services and global jobs: each node that may run a task of such a
//! service gets one. The updater replaces outdated tasks, and the restart supervisor those that
//! end.

mod logic;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, WorkQueue, node_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::Id;

pub use self::logic::decide;
use self::logic::{GlobalKey, GlobalServices};
use super::{instance::Instance, job::logic::planned::apply};

/// The orchestrator of global services and global jobs. It runs only on the leader.
#[derive(Default)]
pub struct GlobalOrchestrator {
    services: GlobalServices,
}

impl Reconciler for GlobalOrchestrator {
    type Key = GlobalKey;

    const NAME: &'static str = "global";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<GlobalKey>) {
        changes.services.keys().for_each(|id| self.services.update(view, id));
        queue.enqueue(logic::affected_nodes(view, changes).into_iter().map(GlobalKey::Node));
        if logic::affects_all_nodes(changes) {
            queue.enqueue_all();
        }
    }

    fn on_resync(&mut self, _: &View, queue: &mut WorkQueue<GlobalKey>) {
        self.services = GlobalServices::default();
        queue.enqueue_all();
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<GlobalKey> {
        node_keys(view, after, count, |id| [GlobalKey::Node(id.clone())])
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

    fn reconcile(
        &mut self,
        keys: BTreeSet<GlobalKey>,
        context: ReconcileContext<'_, GlobalKey>,
    ) -> ReconcileFn<GlobalKey> {
        let ReconcileContext { now, mut random, .. } = context;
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
