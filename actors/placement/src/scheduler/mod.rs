//! Assigns pending tasks to nodes. Decisions are based on the committed view and on the in-flight
//! assignments. The transaction writes a decision only if its task has not changed since.

mod logic;
#[cfg(test)]
mod tests;

use std::{
    collections::VecDeque,
    sync::Arc,
    time::{Duration, Instant},
};

use actix::{Actor, AsyncContext, Context, Handler};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Incarnation, Recipient},
};
use actors_state::{
    reconciler::{
        RETRY_DELAY, TransactionCapacity, USUAL_BYTES, fill_transactions,
        pipeline::{Pipeline, PipelinedLoop, back_off, schedule_pass, transact, wait_for_barrier},
    },
    store::{CHANGES_PER_TRANSACTION, Store, StoreEvent, TransactError, Transaction, View},
};
use prost::Message as _;
use protocol::{objects::Task, wire};

pub(crate) use self::logic::substitution::first_failure_on;
pub use self::logic::{
    abandoned::avoided_nodes,
    decision::{SchedulingDecision, SchedulingOutcome, UnusedVolume},
    explain::{ClosestNode, Explanation, MissingRequirement, explain},
    filter::Filter,
    move_target,
    possible_nodes::possible_nodes,
    side::NetworkSide,
    state::SchedulerState,
    stranded::remedies_for_node,
    substitution::fits_in_place_of,
};
use self::logic::{
    decision::{results, unpublish, write},
    engine_waits::ENGINE_GRACE,
};
pub use self::logic::{
    filter::is_engine, rebalance::PlannedMove, side::encrypts_networks, strategy::is_packed,
    volumes::lacks_csi_plugin,
};

/// The number of nodes and tasks that one pass evaluates, which takes a few milliseconds. Other
/// messages are handled before the next pass.
pub const STEPS_PER_PASS: usize = 4096;

/// The maximum number of in-flight transactions. As many more may be prepared: the store commits
/// transactions in groups and finds the next group when it has finished one. The limit is low, so
/// that concurrent changes do not make most transactions fail.
const WRITES_MAX: usize = 16;

/// The maximum size of all in-flight and prepared transactions. Writes of other control loops wait
/// behind them in the log, and with large specs a few transactions are many bytes.
const BYTES_MAX: usize = 8 << 20;

/// The interval at which expired failures are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The number of store changes between two checks of the accounting in debug builds.
const VERIFY_INTERVAL: u64 = 32;

/// The scheduler. It runs on the leader.
pub struct Scheduler {
    store: Store,
    environment: Environment,
    changes: Recipient<StoreEvent>,
    state: SchedulerState,
    pipeline: Pipeline,
    /// The prepared transactions, in order.
    ready: VecDeque<PreparedWrite>,
    /// The approximate size of all in-flight and prepared transactions.
    bytes: usize,
    /// Decisions that the transaction refused although no change has arrived here since. They are
    /// decided again with the next change or after [`RETRY_DELAY`].
    rejected: Vec<SchedulingDecision>,
    /// The number of store changes received so far.
    followed: u64,
}

/// The decisions of one transaction and the resulting tasks.
struct PreparedWrite {
    decisions: Arc<Vec<SchedulingDecision>>,
    results: Vec<Arc<Task>>,
    /// The view on which the decisions were made.
    basis: View,
    /// The number of store changes received when the transaction was prepared.
    followed: u64,
    /// The approximate size of the transaction.
    bytes: usize,
}

impl Scheduler {
    /// Creates the scheduler of a leader; for `Tree::child_with_address`.
    pub fn new(
        store: Store,
        environment: Environment,
        _: Incarnation,
        own: &Address<Self>,
    ) -> Self {
        Self {
            store,
            environment,
            changes: own.recipient(),
            state: SchedulerState::of_leader(),
            pipeline: Pipeline::default(),
            ready: VecDeque::new(),
            bytes: 0,
            rejected: Vec::new(),
            followed: 0,
        }
    }

    /// The number of tasks of usual size about which the scheduler may still decide.
    fn capacity(&self) -> usize {
        let writes = (2 * WRITES_MAX).saturating_sub(self.pipeline.writes + self.ready.len());
        let tasks = writes.min(WRITES_MAX) * CHANGES_PER_TRANSACTION;
        tasks.min(BYTES_MAX.saturating_sub(self.bytes) / USUAL_BYTES)
    }

    /// Computes the tasks that result from the decisions of one transaction, and queues the write.
    fn prepare(&mut self, decisions: Vec<SchedulingDecision>, basis: View, bytes: usize) {
        let results = results(&decisions, self.environment.clock.now());
        let followed = self.followed;
        self.bytes += bytes;
        self.ready.push_back(PreparedWrite {
            decisions: Arc::new(decisions),
            basis,
            results,
            followed,
            bytes,
        });
    }

    /// Starts a prepared transaction. A transaction that is too large is split in two, and the
    /// tasks of refused decisions are evaluated again.
    fn write(&mut self, ctx: &mut Context<Self>, next: PreparedWrite) {
        let PreparedWrite { decisions, results, basis, followed, bytes } = next;
        let decide = {
            let decisions = decisions.clone();
            let basis = basis.clone();
            move |tx: &mut Transaction| write(tx, &basis, &decisions, results)
        };

        transact(self, ctx, decide, move |scheduler, ctx, result| {
            scheduler.bytes -= bytes;
            let failed = match result {
                Ok(failed) => failed,
                Err(TransactError::TooLarge { .. }) if decisions.len() > 1 => {
                    let mut first = Arc::unwrap_or_clone(decisions);
                    let second = first.split_off(first.len() / 2);
                    scheduler.prepare(first, basis.clone(), bytes / 2);
                    scheduler.prepare(second, basis, bytes / 2);
                    return;
                }
                Err(error) => {
                    back_off(scheduler, ctx, &error);
                    (0..decisions.len()).collect()
                }
            };

            let failed = failed.into_iter().filter_map(|position| decisions.get(position));
            scheduler.rejected.extend(failed.cloned());
            if scheduler.followed > followed {
                scheduler.requeue_rejected();
            } else if !scheduler.rejected.is_empty() {
                // An immediate retry would be refused again, as long as nothing changes.
                ctx.run_later(RETRY_DELAY, |scheduler, ctx| {
                    scheduler.requeue_rejected();
                    schedule_pass(scheduler, ctx);
                });
            }
        });
    }

    fn requeue_rejected(&mut self) {
        for decision in std::mem::take(&mut self.rejected) {
            self.state.requeue(&decision);
        }
    }

    /// Requests to unpublish volumes, as many as fit into one transaction. The others are requeued
    /// for the next pass.
    fn release_volumes(&mut self, ctx: &mut Context<Self>, mut unused: Vec<UnusedVolume>) {
        let (view, mut capacity) = (self.store.view(), TransactionCapacity::new());
        let fitting = unused.iter().take_while(|unused| {
            let volume = view.volume(&unused.volume);
            let bytes = volume.map_or(0, |volume| wire::Volume::from(&**volume).encoded_len());
            capacity.reserve_bytes(bytes)
        });
        let left = unused.split_off(fitting.count());
        self.state.requeue_volumes(left);
        if unused.is_empty() {
            return;
        }
        let written = unused.clone();
        let decide = move |tx: &mut Transaction| unpublish(tx, &written);
        transact(self, ctx, decide, move |scheduler, ctx, result| {
            match result {
                Ok(()) => return,
                // Only the first volume of a transaction may exceed the size limit.
                Err(error @ TransactError::TooLarge { .. }) => {
                    let first = unused.remove(0);
                    tracing::error!(
                        volume_id = %first.volume,
                        %error,
                        "volume release exceeds transaction size limit, skipped"
                    );
                }
                Err(error) => back_off(scheduler, ctx, &error),
            }
            scheduler.state.requeue_volumes(unused);
        });
    }
}

impl PipelinedLoop for Scheduler {
    fn pipeline(&mut self) -> &mut Pipeline {
        &mut self.pipeline
    }

    fn store(&self) -> &Store {
        &self.store
    }

    /// The subscription begins with a resync. The next decisions thus count everything written so
    /// far on its nodes (SCHED-2).
    fn reload(&mut self) {
        for PreparedWrite { decisions, bytes, .. } in std::mem::take(&mut self.ready) {
            self.bytes -= bytes;
            decisions.iter().for_each(|decision| self.state.requeue(decision));
        }
        self.store.subscribe("scheduler", self.changes.clone());
    }

    fn send_prepared(&mut self, ctx: &mut Context<Self>) {
        while self.pipeline.writes < WRITES_MAX
            && let Some(next) = self.ready.pop_front()
        {
            self.write(ctx, next);
        }
    }

    fn can_decide(&self) -> bool {
        self.capacity() > 0 && !self.state.is_idle()
    }

    fn run_pass(&mut self, ctx: &mut Context<Self>) {
        let decisions = self.state.decide(now(), STEPS_PER_PASS, self.capacity());
        let transactions =
            fill_transactions(decisions, |capacity, decision| capacity.reserve([&*decision.task]));
        for (decisions, capacity) in transactions {
            self.prepare(decisions, self.state.view().clone(), capacity.taken_bytes());
        }
        let unused = self.state.take_unused(CHANGES_PER_TRANSACTION);
        self.release_volumes(ctx, unused);

        if self.state.take_new_engine_wait() {
            ctx.run_later(ENGINE_GRACE, |scheduler, ctx| {
                scheduler.state.recheck_engine_waits();
                schedule_pass(scheduler, ctx);
            });
        }
    }
}

fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

impl Actor for Scheduler {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        wait_for_barrier(self, ctx);
        ctx.run_interval(CLEANUP_INTERVAL, |scheduler, _| {
            scheduler.state.forget_old_failures(now())
        });
    }
}

// The store sends one change at a time.
supervised!(Scheduler, mailbox = 4);

impl Handler<StoreEvent> for Scheduler {
    type Result = ();

    fn handle(&mut self, change: StoreEvent, ctx: &mut Self::Context) {
        match change {
            StoreEvent::Committed { view, changes } => {
                self.state.apply_changes(view, &changes, now())
            }
            StoreEvent::Resync { view } => {
                self.pipeline.reloaded_at(view.index());
                self.state.resync(view);
            }
        }
        self.followed += 1;
        self.requeue_rejected();
        if cfg!(debug_assertions) && self.followed.is_multiple_of(VERIFY_INTERVAL) {
            self.state.verify();
        }
        schedule_pass(self, ctx);
    }
}
