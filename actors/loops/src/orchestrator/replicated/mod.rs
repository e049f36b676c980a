//! The orchestrator of replicated services: keeps as many slots filled as a service has replicas. The
//! restart supervisor replaces tasks that end, the updater those of an older spec, and the task reaper
//! deletes tasks that are marked REMOVE.

mod logic;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, WorkQueue, service_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::{Id, ServiceId};

pub use self::logic::REPLICAS_MAX;
pub use self::logic::{
    SlotChange as Planned,
    plan::{PlannedChange, apply, plan},
};
use self::logic::{
    events::UnsettledServices,
    plan::{Plan, ReplicatedKey, is_covered},
};

/// The orchestrator of replicated services. It runs only on the leader.
#[derive(Default)]
pub struct ReplicatedOrchestrator {
    /// The incomplete plans of services that need more than one transaction or pass.
    plans: BTreeMap<ServiceId, Plan>,
    unsettled: UnsettledServices,
    /// The position of the first change in the last transaction.
    turn: u64,
}

impl Reconciler for ReplicatedOrchestrator {
    type Key = ReplicatedKey;

    const NAME: &'static str = "replicated";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<ReplicatedKey>) {
        if injected_bug!(SlotsOfCommitted) {
            return queue.enqueue_all();
        }
        queue.enqueue(self.unsettled.follow(view, changes).into_iter().map(ReplicatedKey::Service));
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<ReplicatedKey> {
        let KeyPage { keys, last } = service_keys(view, after, count, |id| [id.clone()]);
        keys.iter().for_each(|id| self.unsettled.insert(view, id));
        KeyPage { keys: keys.into_iter().map(ReplicatedKey::Service).collect(), last }
    }

    /// Planned changes have their own order.
    fn is_round_robin(due: &ReplicatedKey) -> bool {
        !matches!(due, ReplicatedKey::Step(_))
    }

    fn is_covered(due: &BTreeSet<ReplicatedKey>, key: &ReplicatedKey) -> bool {
        matches!(key, ReplicatedKey::Service(id) if is_covered(due, id))
    }

    fn plan(
        &mut self,
        view: &View,
        due: ReplicatedKey,
        reads_left: &mut usize,
    ) -> ReconcilePlan<ReplicatedKey> {
        *reads_left = reads_left.saturating_sub(1);
        let (id, plan) = match due {
            ReplicatedKey::Step(_) => return ReconcilePlan { keys: vec![due], remaining: None },
            // The service has changed during its scan. It is planned again when the current plan is
            // complete.
            ReplicatedKey::Service(ref id) if self.plans.contains_key(id) => {
                return ReconcilePlan { keys: Vec::new(), remaining: Some(due) };
            }
            ReplicatedKey::Service(id) => (id.clone(), Some(Plan::new(view, &id))),
            ReplicatedKey::InProgress(id) => {
                let plan = self.plans.remove(&id).filter(|plan| plan.is_of_version_in(view));
                (id, plan)
            }
        };
        let Some(mut plan) = plan else {
            // A plan for an earlier version of the service is discarded. The service is planned again after
            // the other keys.
            return ReconcilePlan { keys: Vec::new(), remaining: Some(ReplicatedKey::Service(id)) };
        };
        let keys = plan.next(self.turn, reads_left).into_iter().map(ReplicatedKey::Step).collect();
        if plan.is_over() {
            plan.settled_at().into_iter().for_each(|index| self.unsettled.settle(&id, index));
            return ReconcilePlan { keys, remaining: None };
        }
        self.plans.insert(id.clone(), plan);
        ReconcilePlan { keys, remaining: Some(ReplicatedKey::InProgress(id)) }
    }

    fn reconcile(
        &mut self,
        due: BTreeSet<ReplicatedKey>,
        context: ReconcileContext<'_, ReplicatedKey>,
    ) -> ReconcileFn<ReplicatedKey> {
        let ReconcileContext { now, mut random, .. } = context;
        let steps = due.into_iter().filter_map(|due| match due {
            ReplicatedKey::Step(step) => Some(step),
            // These keys are planned as changes and never get here.
            ReplicatedKey::InProgress(_) | ReplicatedKey::Service(_) => None,
        });
        let steps: BTreeSet<_> = steps.collect();
        self.turn = steps.first().map_or(self.turn, PlannedChange::turn);
        Box::new(move |tx: &mut Transaction| {
            let left = apply(tx, steps, now, &mut random)?;
            Ok(left.into_iter().map(ReplicatedKey::Step).collect())
        })
    }
}
