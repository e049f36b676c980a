//! The rebalancer: moves running tasks to nodes that have joined or come back, so that the tasks of
//! a replicated service are spread as the scheduler would place them now. It marks the tasks, and
//! the updater replaces them by the update settings of the service.

pub mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use actix::{Actor, AsyncContext, Context};
use actors_placement::scheduler::SchedulerState;
use actors_runtime::{
    environment::{Environment, PlanTime},
    supervised,
    supervision::{Address, Incarnation},
};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity, WorkQueue,
        process_queue, service_keys,
    },
    store::{Store, Transaction, View},
};
use protocol::id::{Id, ServiceId, TaskId};
use tokio::time::Instant;

/// The interval between two examinations of all services. The setting of the cluster limits the
/// moves of one interval. A new leader waits for the first one, so that the limit also holds when
/// leaders change.
const INTERVAL: Duration = Duration::from_secs(60);

/// The rebalancer. It runs only on the leader, and does nothing unless the cluster says so.
pub struct Rebalancer {
    store: Store,
    environment: Environment,
    queue: WorkQueue<ServiceId>,
    /// The nodes and their tasks at the beginning of the interval, with the planned moves.
    scheduler: SchedulerState,
    /// How many tasks may still move in this interval.
    budget: usize,
    /// The tasks that move in this interval.
    planned: BTreeMap<ServiceId, Vec<TaskId>>,
}

impl Rebalancer {
    /// Creates the rebalancer; for `Tree::child_with_address`.
    pub fn new(store: Store, environment: Environment, _: Incarnation, _: &Address<Self>) -> Self {
        Self {
            store,
            environment,
            queue: WorkQueue::default(),
            scheduler: SchedulerState::default(),
            budget: 0,
            planned: BTreeMap::new(),
        }
    }

    fn begin_interval(&mut self, ctx: &mut Context<Self>) {
        let view = self.store.view();
        self.budget = logic::moves_per_minute(&view);
        self.planned.clear();
        self.scheduler = SchedulerState::default();
        if self.budget > 0 {
            self.scheduler.resync(view);
            self.queue.enqueue_all();
            process_queue(self, ctx);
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
        let now = PlanTime { wall: self.environment.clock.now(), instant };
        let count_max = self.budget.min(logic::MOVES_MAX);
        let moves = logic::plan_moves(&mut self.scheduler, id, count_max, now, reads_left);
        self.budget -= moves.len();
        if !moves.is_empty() {
            let tasks = moves.into_iter().map(|one| one.task.id.clone());
            self.planned.insert(id.clone(), tasks.collect());
        }
        true
    }
}

impl Actor for Rebalancer {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(INTERVAL, Self::begin_interval);
    }
}

// It receives no messages.
supervised!(Rebalancer, mailbox = 1);

impl Reconciler for Rebalancer {
    type Key = ServiceId;

    fn queue(&mut self) -> &mut WorkQueue<ServiceId> {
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
    ) -> KeyPage<ServiceId> {
        service_keys(view, after, count, |id| [id.clone()])
    }

    /// Always true: `plan` decides, and the transaction checks it on the speculative state.
    fn is_needed(&self, _: &View, _: &ServiceId) -> bool {
        true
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

    fn reconcile(&mut self, services: BTreeSet<ServiceId>) -> ReconcileFn<ServiceId> {
        let planned = self.planned.clone();
        Box::new(move |tx: &mut Transaction| {
            TransactionCapacity::fill(services, |id, capacity| match planned.get(id) {
                Some(tasks) => logic::mark(tx, tasks, capacity),
                None => Ok(true),
            })
        })
    }
}
