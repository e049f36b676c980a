//! The passes and transactions of a control loop that decides before the transaction, on a state of
//! its own. Several transactions are in flight at a time.

use std::mem;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use actors_runtime::supervision::{Supervised, fail};
use tokio::task::yield_now;

use super::{TransactionResult, retry_delay, wait_until_committed};
use crate::store::{self, Store, TransactError, Transaction};

/// What a [`PipelinedLoop`] waits for.
#[derive(Debug, Default)]
pub struct Pipeline {
    barrier: BarrierState,
    /// Whether the next pass is scheduled.
    is_pass_scheduled: bool,
    /// Whether the loop waits after a transaction that was not written.
    is_pausing: bool,
    /// The number of pauses since a transaction was last committed.
    failures: u32,
    /// The number of transactions in flight.
    pub writes: usize,
}

/// Whether the state of a loop contains everything that this and earlier incarnations have written.
#[derive(Debug, Default, PartialEq, Eq)]
enum BarrierState {
    /// There may be writes that are neither committed nor tracked as in flight.
    #[default]
    Pending,
    /// All writes are committed at this index, but the state may be older.
    Committed(u64),
    /// The state contains all writes.
    Passed,
}

impl Pipeline {
    /// Records that the loop loads the whole store again, from the view at this index.
    pub fn reloaded_at(&mut self, index: u64) {
        if matches!(self.barrier, BarrierState::Committed(awaited) if index >= awaited) {
            self.barrier = BarrierState::Passed;
        }
    }
}

/// A control loop that decides before the transaction. It starts with [`wait_for_barrier`].
pub trait PipelinedLoop: Supervised {
    fn pipeline(&mut self) -> &mut Pipeline;

    fn store(&self) -> &Store;

    /// Everything written so far is committed. Loads the whole store again, now or with the next
    /// resync, and reports it to [`Pipeline::reloaded_at`].
    fn reload(&mut self);

    /// Sends prepared transactions, up to the limit of in-flight ones.
    fn send_prepared(&mut self, _: &mut Context<Self>) {}

    /// Whether there is something to decide, and room for the decisions.
    fn can_decide(&self) -> bool;

    /// Decides on a limited number of objects, and writes the decisions with [`transact`].
    fn run_pass(&mut self, ctx: &mut Context<Self>);
}

/// Continues the work: sends prepared transactions and schedules the next pass.
pub fn schedule_pass<P: PipelinedLoop>(control_loop: &mut P, ctx: &mut Context<P>) {
    let pipeline = control_loop.pipeline();
    if pipeline.is_pausing || pipeline.barrier != BarrierState::Passed {
        return;
    }
    control_loop.send_prepared(ctx);
    if control_loop.pipeline().is_pass_scheduled || !control_loop.can_decide() {
        return;
    }
    control_loop.pipeline().is_pass_scheduled = true;
    // The actor would handle a message to itself before other actors of this thread run.
    ctx.spawn(yield_now().into_actor(control_loop).map(|(), control_loop, ctx| {
        control_loop.pipeline().is_pass_scheduled = false;
        if control_loop.pipeline().barrier == BarrierState::Passed {
            control_loop.run_pass(ctx);
        }
        schedule_pass(control_loop, ctx);
    }));
}

/// Waits until everything written so far is committed, by earlier incarnations as well. The loop
/// then loads the whole store again. Until then it neither decides nor writes.
pub fn wait_for_barrier<P: PipelinedLoop>(control_loop: &mut P, ctx: &mut Context<P>) {
    control_loop.pipeline().barrier = BarrierState::Pending;
    let store = control_loop.store().clone();
    let committed = async move {
        wait_until_committed(&store).await;
        store.view().index()
    };
    ctx.spawn(committed.into_actor(control_loop).map(|index, control_loop, ctx| {
        control_loop.pipeline().barrier = BarrierState::Committed(index);
        control_loop.reload();
        schedule_pass(control_loop, ctx);
    }));
}

/// Runs a transaction, then `finish` with its result. Decisions that no longer apply are not an
/// error: `decide` returns them.
pub fn transact<P: PipelinedLoop, T: Send + 'static>(
    control_loop: &mut P,
    ctx: &mut Context<P>,
    decide: impl FnOnce(&mut Transaction) -> Result<T, store::Error> + Send + 'static,
    finish: impl FnOnce(&mut P, &mut Context<P>, TransactionResult<T>) + 'static,
) {
    control_loop.pipeline().writes += 1;
    let result = control_loop.store().transact(decide);
    ctx.spawn(result.into_actor(control_loop).map(move |result, control_loop, ctx| {
        control_loop.pipeline().writes -= 1;
        if let Err(TransactError::Aborted(error)) = &result {
            fail(error);
        }
        if result.is_ok() {
            control_loop.pipeline().failures = 0;
        }
        finish(control_loop, ctx, result);
        schedule_pass(control_loop, ctx);
    }));
}

/// Pauses the loop after a transaction that was not written or whose outcome is unknown. The caller
/// puts back its decisions.
pub fn back_off<P: PipelinedLoop>(
    control_loop: &mut P,
    ctx: &mut Context<P>,
    error: &TransactError<store::Error>,
) {
    tracing::debug!(%error, "transaction not committed, retrying");
    let is_unknown = *error == TransactError::OutcomeUnknown;
    // A barrier in flight covers this transaction, too.
    if is_unknown && control_loop.pipeline().barrier != BarrierState::Pending {
        wait_for_barrier(control_loop, ctx);
    }
    if !mem::replace(&mut control_loop.pipeline().is_pausing, true) {
        let pause = retry_delay(&mut control_loop.pipeline().failures);
        ctx.run_later(pause, |control_loop, ctx| {
            control_loop.pipeline().is_pausing = false;
            schedule_pass(control_loop, ctx);
        });
    }
}
