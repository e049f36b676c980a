//! The task reaper: deletes the oldest tasks beyond the history limit of each slot or node of a
//! service, stopped tasks that are marked REMOVE, and ORPHANED tasks without a service.

mod logic;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, time::Duration};

use actix::{Actor, AsyncContext, Context, Handler};
use actors_runtime::{
    supervised,
    supervision::{Address, Recipient},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, Reconciler, TransactionCapacity, WorkQueue, process_queue,
        schedule_resync, task_keys,
    },
    store::{Store, StoreEvent, Transaction, View},
};
use protocol::id::Id;

use self::logic::ReapTarget;
pub(super) use self::logic::retained_count;

/// How long targets are collected before a transaction. Deletions are not urgent, and fewer transactions
/// need fewer log entries.
const BATCHING_DELAY: Duration = Duration::from_millis(250);

/// With more targets than this, the reaper does not wait.
const TARGETS_MAX: usize = 1_000;

/// The task reaper. It runs only on the leader.
pub struct TaskReaper {
    store: Store,
    changes: Recipient<StoreEvent>,
    queue: WorkQueue<ReapTarget>,
    gathering: bool,
}

impl TaskReaper {
    /// Creates the reaper; for `Tree::child_with_address`.
    pub fn new(store: Store, own: &Address<Self>) -> Self {
        Self { store, changes: own.recipient(), queue: WorkQueue::default(), gathering: false }
    }
}

impl Actor for TaskReaper {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.store.subscribe("reaper", self.changes.clone());
        schedule_resync(ctx);
    }
}

// The store sends one event at a time.
supervised!(TaskReaper, mailbox = 4);

impl Handler<StoreEvent> for TaskReaper {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        let everything = match &change {
            StoreEvent::Committed { view, changes } => {
                self.queue.enqueue(logic::affected_targets(view, changes));
                logic::affects_all(view, changes)
            }
            StoreEvent::Resync { .. } => true,
        };
        if everything {
            self.queue.enqueue_all();
        }
        if everything || self.queue.len() > TARGETS_MAX {
            process_queue(self, ctx);
        } else if !self.gathering && !self.queue.is_empty() {
            self.gathering = true;
            ctx.run_later(BATCHING_DELAY, |reaper, ctx| {
                reaper.gathering = false;
                process_queue(reaper, ctx);
            });
        }
    }
}

impl Reconciler for TaskReaper {
    type Key = ReapTarget;

    fn queue(&mut self) -> &mut WorkQueue<ReapTarget> {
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
    ) -> KeyPage<ReapTarget> {
        task_keys(view, after, count, |task| logic::targets(view, task))
    }

    fn is_needed(&self, view: &View, place: &ReapTarget) -> bool {
        !logic::reap(view, place).is_empty()
    }

    fn reconcile(&mut self, places: BTreeSet<ReapTarget>) -> ReconcileFn<ReapTarget> {
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(places, |place, capacity| {
                logic::delete_tasks(tx, place, capacity)
            })
        })
    }
}
