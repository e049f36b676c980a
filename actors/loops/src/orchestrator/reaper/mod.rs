//! The task reaper: deletes the oldest tasks beyond the history limit of each slot or node of a
//! service, stopped tasks that are marked REMOVE, and ORPHANED tasks without a service.

mod logic;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, mem, time::Duration};

use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, Reconciler, TransactionCapacity, WorkQueue,
        task_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::Id;
use tokio::time::Instant;

use self::logic::ReapTarget;
pub(super) use self::logic::retained_count;

/// How long targets are collected before a transaction. Fewer transactions need fewer log entries, and clients that poll can
/// see how a task has ended.
const BATCHING_DELAY: Duration = Duration::from_millis(250);

/// With more targets than this, the reaper does not wait.
const TARGETS_MAX: usize = 1_000;

/// The task reaper. It runs only on the leader.
#[derive(Default)]
pub struct TaskReaper {
    /// The targets of the next batch.
    gathered: BTreeSet<ReapTarget>,
    batch_end: Option<Instant>,
}

impl Reconciler for TaskReaper {
    type Key = ReapTarget;

    const NAME: &'static str = "reaper";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<ReapTarget>) {
        for target in logic::affected_targets(view, changes) {
            if logic::is_finished_and_removed(view, &target) {
                // No listing after `run --rm` should show its task.
                queue.enqueue([target]);
            } else {
                self.gathered.insert(target);
            }
        }

        if logic::affects_all(view, changes) {
            queue.enqueue_all();
        }
        if self.gathered.len() > TARGETS_MAX {
            self.on_timer(view, queue);
        } else if !self.gathered.is_empty() {
            self.batch_end.get_or_insert_with(|| Instant::now() + BATCHING_DELAY);
        }
    }

    /// Leaves out the targets that wait for their batch, so that a resync does not warn of them.
    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<ReapTarget> {
        let mut page = task_keys(view, after, count, |task| logic::targets(view, task));
        page.keys.retain(|target| !self.gathered.contains(target));
        page
    }

    fn is_needed(&self, view: &View, target: &ReapTarget) -> bool {
        !logic::reap(view, target).is_empty()
    }

    fn reconcile(
        &mut self,
        targets: BTreeSet<ReapTarget>,
        _: ReconcileContext<'_, ReapTarget>,
    ) -> ReconcileFn<ReapTarget> {
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(targets, |target, capacity| {
                logic::delete_tasks(tx, target, capacity)
            })
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        self.batch_end
    }

    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<ReapTarget>) {
        self.batch_end = None;
        queue.enqueue(mem::take(&mut self.gathered));
    }
}
