//! Starts and ends the runs of scheduled and one-off jobs. A run is a job iteration, whose tasks
//! the orchestrators create.
//!
//! The agenda holds the time at which each job must be examined again, even if the store does not
//! change.

mod logic;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use actors_runtime::environment::{Clock, Environment};
use actors_state::{
    reconciler::{
        KeyPage, ReconcileContext, ReconcileFn, ReconcilePlan, Reconciler, TransactionCapacity,
        WorkQueue, service_keys,
    },
    store::{Changes, View},
};
use protocol::id::{Id, ServiceId};
use tokio::time::Instant;

use self::logic::{agenda::Agenda, apply, has_runs};
pub use self::logic::{
    lifecycle::{fail_active, request, stop},
    schedule::follow_schedule,
};
use super::job::logic::affects_use;

/// How much of the budget of reads the planning of one job uses up.
const READS_PER_JOB: usize = 4;

/// The control loop of runs. It runs only on the leader.
pub struct RunController {
    clock: Arc<dyn Clock>,
    agenda: Agenda,
    /// The wall clock can be set, so the loop reads it at the start of each second.
    next_tick: Instant,
    /// The wall clock at the last tick.
    last_second: i64,
}

impl RunController {
    /// Creates a controller with an empty agenda, which fills as the first scan of the store finds the jobs.
    pub fn new(environment: &Environment) -> Self {
        Self {
            clock: environment.clock.clone(),
            agenda: Agenda::default(),
            next_tick: Instant::now(),
            last_second: 0,
        }
    }
}

impl Reconciler for RunController {
    type Key = ServiceId;

    const NAME: &'static str = "runs";

    /// Enqueues the scheduled and one-off jobs that have changed, or whose tasks have changed in a way
    /// that can end a run.
    fn on_changes(&mut self, view: &View, changes: &Changes, queue: &mut WorkQueue<ServiceId>) {
        let jobs_of_tasks = changes
            .tasks
            .values()
            .filter(|change| affects_use(change))
            .filter_map(|change| change.latest())
            .filter(|task| task.job_iteration.is_some())
            .map(|task| &task.service_id);
        let changed = jobs_of_tasks.chain(changes.services.keys());

        // A job that is gone or has lost its runs is planned once more, to take it off the agenda.
        let jobs = changed.filter(|id| self.agenda.contains(id) || has_runs(view, id));
        queue.enqueue(jobs.cloned());
    }

    /// Returns the scheduled and one-off jobs in one page of the stored services.
    fn scan(&mut self, view: &View, after: Option<&Id>, count: usize) -> KeyPage<ServiceId> {
        service_keys(view, after, count, |id| has_runs(view, id).then(|| id.clone()))
    }

    /// Notes when to examine a job again, and asks for a transaction only if it needs a write now.
    fn plan(
        &mut self,
        view: &View,
        id: ServiceId,
        reads_left: &mut usize,
    ) -> ReconcilePlan<ServiceId> {
        // Charge the job to the budget of store reads, which limits how many jobs one pass of the loop
        // plans.
        *reads_left = reads_left.saturating_sub(READS_PER_JOB);
        let job = view.service(&id);
        let now = self.clock.now().seconds;

        let next_check = job.and_then(|job| logic::next_check_at(job, now));
        self.agenda.set(&id, next_check);

        let needs_write = job.is_some_and(|job| logic::decide(view, job, now).is_some());
        let keys = if needs_write { vec![id] } else { Vec::new() };
        // `keys` go into the next transaction. A job is planned in one go, so nothing remains for a
        // later pass.
        ReconcilePlan { keys, remaining: None }
    }

    /// Returns the transaction that writes the next step of each job, for as many jobs as fit.
    fn reconcile(
        &mut self,
        ids: BTreeSet<ServiceId>,
        context: ReconcileContext<'_, ServiceId>,
    ) -> ReconcileFn<ServiceId> {
        let now = context.now.seconds;
        Box::new(move |tx| {
            TransactionCapacity::fill(ids, |id, capacity| apply(tx, id, capacity, now))
        })
    }

    /// When to compare the agenda with the wall clock next; `None`, for no timer, while the agenda is
    /// empty.
    fn wake_at(&self) -> Option<Instant> {
        (!self.agenda.is_empty()).then_some(self.next_tick)
    }

    /// Enqueues the jobs whose time on the agenda has come, and sets the timer to the next full second.
    fn on_timer(&mut self, _: &View, queue: &mut WorkQueue<ServiceId>) {
        let now = self.clock.now();
        let past_full_second = Duration::from_nanos(now.nanos.unsigned_abs().into());
        self.next_tick = Instant::now() + Duration::from_secs(1) - past_full_second;

        // After the clock was set back, any time on the agenda may be too far ahead.
        if now.seconds < self.last_second {
            queue.enqueue_all();
        }
        self.last_second = now.seconds;

        queue.enqueue(self.agenda.due(now.seconds).cloned());
    }
}
