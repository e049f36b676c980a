//! Writes the reports of agents to the store. Reports that arrive together are written together, and one
//! write is in flight at a time.

use std::time::{Duration, Instant};

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use actors_runtime::supervision::fail;
use actors_state::store::{self, TransactError};
use futures_util::future::join_all;
use protocol::{swarm::NodeReason, wire::node_status::State};
use tokio::sync::oneshot;

use super::{
    Dispatcher,
    logic::pending_updates::{AppliedBy, BATCHING_DELAY_MAX, NodeUpdate, UpdateBatch, write},
    now,
};

/// The result of writing one batch: the part of it that did not fit.
type WriteResult = Result<Option<UpdateBatch>, TransactError<store::Error>>;

/// Whether a write is scheduled or in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriterState {
    /// Neither. Contains the end of the batching delay of the last write.
    Idle(Instant),
    /// A write is scheduled.
    Later,
    /// A write is in flight. Contains the end of its batching delay.
    Now(Instant),
}

impl Dispatcher {
    /// Schedules a write of the pending updates, at once if the batching delay has passed.
    pub(super) fn schedule_write(&mut self, ctx: &mut Context<Self>) {
        if self.pending_updates.is_empty() {
            return;
        }
        let wait = match self.writing {
            WriterState::Now(_) => return,
            WriterState::Later if self.pending_updates.is_full() => Duration::ZERO,
            WriterState::Later => return,
            WriterState::Idle(_) if self.pending_updates.is_full() => Duration::ZERO,
            WriterState::Idle(due) => due.saturating_duration_since(now()),
        };
        if wait.is_zero() {
            return self.write_now(ctx);
        }
        self.writing = WriterState::Later;
        ctx.run_later(wait, |dispatcher, ctx| {
            if dispatcher.writing == WriterState::Later {
                dispatcher.write_now(ctx);
            }
        });
    }

    /// Writes the pending updates now. While another write is in flight, they wait for the next one.
    pub(super) fn write_now(&mut self, ctx: &mut Context<Self>) {
        if let WriterState::Now(_) = self.writing {
            return;
        }
        self.writing = WriterState::Now(now() + self.pending_updates.batching_delay());
        let stamp = AppliedBy { by: self.leader.clone().into(), at: self.environment.clock.now() };
        let waiting = std::mem::take(&mut self.pending_registrations);
        let parts = self.pending_updates.take().into_iter().map(|part| {
            let (written, stamp) = (part.clone(), stamp.clone());
            let outcome = self.store.transact(move |tx| write(tx, written, &stamp));
            async move { (part, outcome.await) }
        });
        let written = join_all(parts).into_actor(self);
        ctx.spawn(written.map(move |outcomes, dispatcher, ctx| {
            dispatcher.written(ctx, outcomes, waiting);
        }));
    }

    fn written(
        &mut self,
        ctx: &mut Context<Self>,
        outcomes: Vec<(UpdateBatch, WriteResult)>,
        mut waiting: Vec<oneshot::Sender<()>>,
    ) {
        if let WriterState::Now(due) = self.writing {
            self.writing = WriterState::Idle(due);
        }
        let (mut whole, mut had_room) = (true, true);
        for (part, outcome) in outcomes {
            let left = match outcome {
                Ok(left) => {
                    had_room &= left.is_none();
                    left
                }
                Err(TransactError::NotWritten(_) | TransactError::OutcomeUnknown) => {
                    self.writing = WriterState::Idle(now() + BATCHING_DELAY_MAX);
                    Some(part)
                }
                Err(error @ TransactError::TooLarge { .. }) => {
                    tracing::error!(
                        %error,
                        id = part.first(),
                        "status update exceeds transaction size limit, dropped"
                    );
                    if part.has_waiters() {
                        // All waiting registrations fail, and their agents try again.
                        waiting.clear();
                    }
                    part.without_first()
                }
                // The updates are decided and written in one transaction, so only a bug can make the
                // store refuse them.
                Err(TransactError::Aborted(error)) => fail(&error),
            };
            if let Some(left) = left {
                whole &= !left.has_waiters();
                self.pending_updates.restore(left);
            }
        }
        if whole {
            for committed in waiting {
                committed.send(()).ok();
            }
        } else {
            self.pending_registrations.extend(waiting);
        }
        if !had_room {
            // A transaction was full, so the rest does not wait for more.
            return self.write_now(ctx);
        }
        self.schedule_write(ctx);
    }
}

/// Returns an update that changes only the state of a node, and its reason.
pub(super) fn node_update(state: State, reason: NodeReason) -> NodeUpdate {
    NodeUpdate { state, reason, addr: None, description: None }
}
