//! The rebalancer: moves running tasks to nodes that have joined or come back, so that the tasks of
//! a replicated service are spread as the scheduler would place them now. It marks the tasks, and
//! the updater replaces them by the update settings of the service.

pub mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use actors_placement::scheduler::SchedulerState;
use actors_runtime::environment::{Clock, Environment, PlanTime};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity,
        WorkQueue, service_keys,
    },
    store::{Changes, Transaction, View},
};
use protocol::id::{Id, ServiceId, TaskId};
use tokio::time::Instant;

/// The interval between two examinations of all services. The setting of the cluster limits the
/// moves of one interval. A new leader waits for the first one, so that the limit also holds when
/// leaders change.
const INTERVAL: Duration = Duration::from_secs(60);

/// The rebalancer. It runs only on the leader, and does nothing unless the cluster says so.
pub struct Rebalancer {
    clock: Arc<dyn Clock>,
    next_interval: Instant,
    /// The nodes and their tasks at the beginning of the interval, with the planned moves.
    scheduler: SchedulerState,
    /// How many tasks may still move in this interval.
    budget: usize,
    /// The tasks that move in this interval.
    planned: BTreeMap<ServiceId, Vec<TaskId>>,
}

impl Rebalancer {
    /// Creates the rebalancer; for `ControlLoop::start`.
    pub fn new(environment: &Environment) -> Self {
        Self {
            clock: environment.clock.clone(),
            next_interval: Instant::now() + INTERVAL,
            scheduler: SchedulerState::default(),
            budget: 0,
            planned: BTreeMap::new(),
        }
    }

    /// Plans the moves of a service. Returns false if that needs more reads than `reads_left`.
    fn plan_moves(&mut self, id: &ServiceId, reads_left: &mut usize) -> bool {
        if self.budget == 0 || self.planned.contains_key(id) {
            return true;
        }
        if !self.scheduler.load_next(reads_left) {
            return false;
        }
        if logic::is_too_large(self.scheduler.view(), id) {
            return true;
        }
        let instant = Instant::now().into_std();
        let now = PlanTime { wall: self.clock.now(), instant };
        let count_max = self.budget.min(logic::MOVES_MAX);
        let cause = logic::MoveCause::Setting;
        let moves = logic::plan_moves(&mut self.scheduler, id, cause, count_max, now, reads_left);
        self.budget -= moves.len();
        if !moves.is_empty() {
            let tasks = moves.into_iter().map(|one| one.task.id.clone());
            self.planned.insert(id.clone(), tasks.collect());
        }
        true
    }
}

impl Reconciler for Rebalancer {
    type Key = ServiceId;

    const NAME: &'static str = "rebalancer";
    const FOLLOWS_STORE: bool = false;

    fn on_changes(&mut self, _: &View, _: &Changes, _: &mut WorkQueue<ServiceId>) {}

    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<ServiceId> {
        service_keys(view, after, count, |id| [id.clone()])
    }

    fn plan(
        &mut self,
        _: &View,
        id: ServiceId,
        reads_left: &mut usize,
    ) -> ReconcilePlan<ServiceId> {
        *reads_left = reads_left.saturating_sub(1);
        if !self.plan_moves(&id, reads_left) {
            return ReconcilePlan { keys: Vec::new(), remaining: Some(id) };
        }
        let moves = Some(id).filter(|id| self.planned.contains_key(id));
        ReconcilePlan { keys: moves.into_iter().collect(), remaining: None }
    }

    fn reconcile(
        &mut self,
        services: BTreeSet<ServiceId>,
        _: ReconcileContext<'_, ServiceId>,
    ) -> ReconcileFn<ServiceId> {
        let planned = self.planned.clone();
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(services, |id, capacity| match planned.get(id) {
                Some(tasks) => logic::mark(tx, tasks, capacity),
                None => Ok(true),
            })
        })
    }

    fn wake_at(&self) -> Option<Instant> {
        Some(self.next_interval)
    }

    fn on_timer(&mut self, view: &View, queue: &mut WorkQueue<ServiceId>) {
        self.next_interval = Instant::now() + INTERVAL;
        self.budget = logic::moves_per_minute(view);
        self.planned.clear();
        self.scheduler = SchedulerState::default();
        if self.budget > 0 {
            self.scheduler.resync(view.clone());
            queue.enqueue_all();
        }
    }
}
