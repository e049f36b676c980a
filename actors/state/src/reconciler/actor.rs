//! The actor of every control loop with a work queue: its subscription, its timer and its transactions.

use std::{collections::BTreeSet, time::Duration};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, Handler, SpawnHandle, WrapFuture};
use actors_runtime::{
    environment::Environment,
    supervised,
    supervision::{Address, Recipient, Tree, fail},
};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::{Instant, sleep};

use super::{
    KEYS_MAX, RESYNC_INTERVAL, ReconcileContext, Reconciler, TransactionResult, WorkQueue,
    pass::select_keys, retry_delay, wait_until_committed,
};
use crate::store::{Store, StoreEvent, TransactError};

/// Runs a [`Reconciler`].
pub struct ControlLoop<R: Reconciler> {
    /// The decisions of the loop.
    pub reconciler: R,
    pub(super) queue: WorkQueue<R::Key>,
    store: Store,
    environment: Environment,
    random: StdRng,
    events: Recipient<StoreEvent>,
    /// The timer for [`Reconciler::wake_at`].
    timer: Option<(Instant, SpawnHandle)>,
    /// Whether the loop still waits for the barrier of its start.
    awaits_barrier: bool,
}

// The store sends one event at a time.
supervised!(ControlLoop<R> where R: Reconciler, mailbox = 4);

impl<R: Reconciler> ControlLoop<R> {
    /// Starts a loop in a tree. Each incarnation gets a new reconciler from `create`.
    pub fn start(
        tree: &Tree,
        store: &Store,
        environment: &Environment,
        create: impl Fn(&Environment) -> R + 'static,
    ) -> Address<Self> {
        let (store, environment) = (store.clone(), environment.clone());
        tree.child_with_address(R::NAME, move |incarnation, own: &Address<Self>| Self {
            reconciler: create(&environment),
            queue: WorkQueue::default(),
            store: store.clone(),
            environment: environment.clone(),
            random: environment.entropy.fork(R::NAME, incarnation.0),
            events: own.recipient(),
            timer: None,
            awaits_barrier: R::NEEDS_BARRIER,
        })
    }

    fn follow_store(&mut self, ctx: &mut Context<Self>) {
        self.awaits_barrier = false;
        if R::FOLLOWS_STORE {
            self.store.subscribe(R::NAME, self.events.clone());
            ctx.run_interval(RESYNC_INTERVAL, |control, ctx| {
                control.queue.begin_periodic_resync();
                control.proceed(ctx);
            });
        }
        self.set_timer(ctx);
    }

    /// Runs a pass unless a transaction is in flight, then starts the calls and the timer that are due.
    fn proceed(&mut self, ctx: &mut Context<Self>) {
        if !self.queue.has_transaction || injected_bug!(SlotsOfCommitted) {
            self.run_pass(ctx);
        }
        for call in self.reconciler.start_calls(&self.store.view()) {
            ctx.spawn(call.into_actor(self).map(|finish, control, ctx| {
                finish(&mut control.reconciler, &mut control.queue);
                control.proceed(ctx);
            }));
        }
        self.set_timer(ctx);
    }

    fn run_pass(&mut self, ctx: &mut Context<Self>) {
        let view = self.store.view();
        let keys = select_keys(self, &view);
        if keys.is_empty() {
            return self.schedule_pass(ctx);
        }
        self.queue.has_transaction = true;
        let context = ReconcileContext {
            view: &view,
            queue: &mut self.queue,
            now: self.environment.clock.now(),
            random: StdRng::from_rng(&mut self.random),
        };
        let outcome = self.store.transact(self.reconciler.reconcile(keys.clone(), context));
        let outcome = outcome.into_actor(self);
        ctx.spawn(
            outcome.map(|outcome, control, ctx| control.finish_transaction(ctx, keys, outcome)),
        );
    }

    /// Schedules the next pass if any work remains. Other messages are handled first.
    fn schedule_pass(&mut self, ctx: &mut Context<Self>) {
        let is_over = self.queue.pending.is_empty() && self.queue.resync_scan.is_none();
        if !is_over && !self.queue.is_pass_scheduled {
            self.queue.is_pass_scheduled = true;
            ctx.run_later(Duration::ZERO, |control, ctx| {
                control.queue.is_pass_scheduled = false;
                control.proceed(ctx);
            });
        }
    }

    fn set_timer(&mut self, ctx: &mut Context<Self>) {
        let wake_at = self.reconciler.wake_at();
        if wake_at == self.timer.map(|(at, _)| at) {
            return;
        }
        if let Some((_, timer)) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        self.timer = wake_at.map(|at| {
            let timer =
                ctx.run_later(at.saturating_duration_since(Instant::now()), |control, ctx| {
                    control.timer = None;
                    control.reconciler.on_timer(&control.store.view(), &mut control.queue);
                    control.proceed(ctx);
                });
            (at, timer)
        });
    }

    fn finish_transaction(
        &mut self,
        ctx: &mut Context<Self>,
        mut asked: BTreeSet<R::Key>,
        outcome: TransactionResult<BTreeSet<R::Key>>,
    ) {
        match outcome {
            Ok(left) => {
                (self.queue.keys_max, self.queue.failures) = (KEYS_MAX, 0);
                self.queue.requeue::<R>(left);
                self.resume(ctx);
            }
            // The decision and the write used the same state of the store, so only a bug in this loop
            // can cause an error.
            Err(TransactError::Aborted(error)) => fail(&error),
            Err(error @ TransactError::NotWritten(_)) => {
                tracing::debug!(%error, "transaction not committed, retrying");
                self.queue.requeue::<R>(asked);
                ctx.run_later(retry_delay(&mut self.queue.failures), Self::resume);
            }
            Err(error @ TransactError::OutcomeUnknown) => {
                tracing::debug!(%error, "transaction outcome unknown, waiting for barrier");
                self.queue.requeue::<R>(asked);
                let (store, pause) = (self.store.clone(), retry_delay(&mut self.queue.failures));
                let committed = async move {
                    sleep(pause).await;
                    wait_until_committed(&store).await;
                };
                ctx.spawn(committed.into_actor(self).map(|(), control, ctx| control.resume(ctx)));
            }
            Err(error @ TransactError::TooLarge { .. }) => {
                // The number of keys is halved until the oversized one is alone.
                if asked.len() == 1 {
                    let key = asked.pop_first();
                    tracing::error!(
                        ?key,
                        %error,
                        "reconcile result exceeds transaction size limit, key dropped"
                    );
                }
                self.queue.keys_max = (asked.len() / 2).max(1);
                self.queue.requeue::<R>(asked);
                self.resume(ctx);
            }
        }
    }

    /// Continues after a transaction.
    fn resume(&mut self, ctx: &mut Context<Self>) {
        self.queue.has_transaction = false;
        self.proceed(ctx);
    }
}

impl<R: Reconciler> Actor for ControlLoop<R> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if !self.awaits_barrier {
            return self.follow_store(ctx);
        }
        let store = self.store.clone();
        let committed = async move { wait_until_committed(&store).await };
        ctx.spawn(committed.into_actor(self).map(|(), control, ctx| control.follow_store(ctx)));
    }
}

impl<R: Reconciler> Handler<StoreEvent> for ControlLoop<R> {
    type Result = ();

    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) {
        if self.awaits_barrier {
            // The event was for an earlier incarnation.
            return;
        }
        match &event {
            StoreEvent::Committed { view, changes } => {
                self.reconciler.on_changes(view, changes, &mut self.queue);
            }
            StoreEvent::Resync { view } => self.reconciler.on_resync(view, &mut self.queue),
        }
        self.proceed(ctx);
    }
}
