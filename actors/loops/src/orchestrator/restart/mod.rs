//! The restart supervisor: replaces tasks that have ended or lost their node. A replacement starts after
//! its delay, and once the previous task has stopped.
//!
//! The transaction that creates a replacement also stops the old task. A task is therefore replaced once,
//! however long the commit takes.

mod logic;
mod release;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
    time::Duration,
};

use actors_placement::pull::predecessor;
use actors_runtime::environment::{Clock, Environment};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, Reconciler, TransactionCapacity, WorkQueue,
        task_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::{Id, NodeId, TaskId};
use tokio::time::Instant;

pub(super) use self::logic::{IgnoreReason, RestartDecision, decide_restart};
use super::time;

/// The restart supervisor. It runs only on the leader.
pub struct RestartSupervisor {
    clock: Arc<dyn Clock>,
    /// The tasks that wait for their start.
    delayed: BTreeMap<TaskId, DelayedStart>,
    /// When to examine the delayed tasks again.
    start_times: BTreeSet<(Instant, TaskId)>,
    /// When the tasks that are left on a drained node must stop.
    drain_deadlines: BTreeMap<NodeId, Instant>,
}

/// A task that waits for its start. Its delay depends on the previous task, which may be deleted meanwhile,
/// so it is determined when the waiting task is first seen. From then on the monotonic clock measures the
/// time. The wait for an evicted task begins only then: the clock of the previous leader may differ, and two
/// tasks would run at once.
#[derive(Clone, Copy, Debug)]
struct DelayedStart {
    /// The rest of the restart delay when the task was first seen.
    delay: Duration,
    seen: Instant,
    /// Whether it only pulls its image, beside a task that keeps running.
    has_predecessor: bool,
}

impl DelayedStart {
    fn waited(&self) -> Duration {
        if injected_bug!(StaleTimer) {
            return Duration::MAX;
        }
        self.seen.elapsed()
    }
}

impl RestartSupervisor {
    /// Creates the restart supervisor; for `ControlLoop::start`.
    pub fn new(environment: &Environment) -> Self {
        Self {
            clock: environment.clock.clone(),
            delayed: BTreeMap::new(),
            start_times: BTreeSet::new(),
            drain_deadlines: BTreeMap::new(),
        }
    }

    /// Enqueues tasks, and records when to examine those that must wait.
    fn check_tasks(&mut self, view: &View, tasks: BTreeSet<TaskId>, queue: &mut WorkQueue<TaskId>) {
        for id in &tasks {
            self.add_drain_deadline(view, id);
            self.add_delayed_start(view, id);
        }
        queue.enqueue(tasks);
    }

    fn add_drain_deadline(&mut self, view: &View, id: &TaskId) {
        let Some(task) = view.task(id) else { return };
        let left = logic::time_to_leave(view, task, &self.clock.now());
        // A deadline that has passed needs no timer.
        let left = left.filter(|left| !left.is_zero());
        let at = left.and_then(|left| Instant::now().checked_add(left));
        self.drain_deadlines.extend(at.map(|at| (task.node_id.clone(), at)));
    }

    fn add_delayed_start(&mut self, view: &View, id: &TaskId) {
        let Some(task) = view.task(id).filter(|task| logic::is_delayed(view, task)) else {
            self.delayed.remove(id);
            return;
        };
        let has_predecessor = predecessor(view, task).is_some();
        let delayed = self.delayed.entry(id.clone()).or_insert_with(|| {
            let now = self.clock.now();
            let waited = time::elapsed(&task.meta.created_at.unwrap_or(now), &now);
            let delay = logic::delay(view, task).saturating_sub(waited);
            DelayedStart { delay, seen: Instant::now(), has_predecessor }
        });
        if delayed.has_predecessor && !has_predecessor {
            // The delay only kept failed pulls apart, and the wait for the previous task begins now.
            *delayed =
                DelayedStart { delay: Duration::ZERO, seen: Instant::now(), has_predecessor };
        }
        if let Some(after) = logic::starts_after(view, task, delayed.delay, delayed.waited()) {
            let at = delayed.seen.checked_add(after);
            // A wait that exceeds the range of the clock, such as `UNTIL_STOPPED`, needs no timer.
            self.start_times.extend(at.map(|at| (at, id.clone())));
        }
    }
}

impl Reconciler for RestartSupervisor {
    type Key = TaskId;

    const NAME: &'static str = "restart";

    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<TaskId>) {
        self.check_tasks(view, logic::affected_tasks(view, changes), queue);
    }

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<TaskId> {
        let KeyPage { mut keys, last } = task_keys(view, after, count, |task| [task.id.clone()]);
        // Deleted tasks are included, so that their delays are removed.
        let task = |id: &Id| TaskId::from(id.clone());
        let from = after.map(task).map_or(Bound::Unbounded, Bound::Excluded);
        let to = last.as_ref().map(task).map_or(Bound::Unbounded, Bound::Included);
        keys.extend(self.delayed.range((from, to)).map(|(id, _)| id.clone()));
        for id in &keys {
            self.add_drain_deadline(view, id);
            self.add_delayed_start(view, id);
        }
        KeyPage { keys, last }
    }

    fn is_needed(&self, view: &View, id: &TaskId) -> bool {
        match decide_restart(view, id, &self.clock.now()) {
            RestartDecision::Replace | RestartDecision::Finish => true,
            RestartDecision::Ignore(_) => self.delayed.get(id).is_some_and(|delayed| {
                view.task(id).is_some_and(|task| {
                    logic::is_delayed(view, task)
                        && logic::starts_after(view, task, delayed.delay, delayed.waited())
                            .is_none()
                })
            }),
        }
    }

    fn reconcile(
        &mut self,
        tasks: BTreeSet<TaskId>,
        context: ReconcileContext<'_, TaskId>,
    ) -> ReconcileFn<TaskId> {
        let ReconcileContext { now, mut random, .. } = context;
        let delayed = tasks.iter().filter_map(|id| {
            let delayed = self.delayed.get(id)?;
            Some((id.clone(), (delayed.delay, delayed.waited())))
        });
        let delayed: BTreeMap<_, _> = delayed.collect();
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(tasks, |id, capacity| {
                let mut has_room = logic::apply(tx, id, capacity, now, &mut random)?;
                if let Some((delay, waited)) = delayed.get(id) {
                    has_room &= logic::start(tx, id, *delay, *waited, capacity)?;
                }
                Ok(has_room)
            })
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        let start = self.start_times.first().map(|(at, _)| at);
        start.into_iter().chain(self.drain_deadlines.values()).min().copied()
    }

    fn on_timer(&mut self, view: &View, queue: &mut WorkQueue<TaskId>) {
        let (now, mut due) = (Instant::now(), BTreeSet::new());
        while self.start_times.first().is_some_and(|(at, _)| *at <= now) {
            due.extend(self.start_times.pop_first().map(|(_, id)| id));
        }
        for (node, _) in self.drain_deadlines.extract_if(.., |_, at| *at <= now) {
            due.extend(view.tasks_on_node(&node).map(|task| task.id.clone()));
        }
        self.check_tasks(view, due, queue);
    }
}
