//! The images of the cluster (`docs/internals/design/images.md`). The image keeper runs on every manager. In each
//! *pass*, it fetches and deletes blobs (layers and configurations) until the disk matches the images in the store. On
//! the leader, it also records which managers hold each image, and removes unused images.

pub mod catalog;
pub mod logic;
mod pass;
mod replication;
pub mod retention;
#[cfg(test)]
mod tests;
pub mod traits;

use std::time::Duration;

use actix::{
    Actor, ActorFutureExt, AsyncContext, Context, Handler, Message, ResponseActFuture, SpawnHandle,
    clock::sleep, fut::wrap_future,
};
use actors_runtime::{supervised, supervision::Address};
use actors_state::store::StoreEvent;
use futures_util::stream;

pub use self::replication::{ImageReplication, PushError};
use self::{
    logic::pacing::{PassOutcome, PassPacing, affects_images},
    pass::PassRunner,
};

/// The delay of the reply to the store. Without it, every write would wake one more thread of every manager.
const REPLY_DELAY: Duration = Duration::from_millis(10);

/// How long changes are collected before a pass begins.
const CHANGE_DELAY: Duration = Duration::from_millis(500);

/// The actor that decides when a manager compares its blobs with the store. One such pass runs at a time.
pub struct ImageKeeper {
    /// `None` while a pass runs, which owns the runner meanwhile.
    runner: Option<PassRunner>,
    pacing: PassPacing,
    /// Whether images or members have changed since the last pass began.
    has_changes: bool,
    next_pass: Option<SpawnHandle>,
    replication: ImageReplication,
}

supervised!(ImageKeeper, mailbox = 4);

/// The leader or the members of the raft group have changed.
#[derive(Message)]
#[rtype(result = "()")]
struct RaftGroupChanged;

impl ImageKeeper {
    /// Creates the keeper, and subscribes it to the store. The first event causes the first pass.
    pub fn new(replication: ImageReplication, own: &Address<Self>) -> Self {
        replication.store.subscribe("image-keeper", own.recipient());

        Self {
            runner: Some(PassRunner::new(replication.clone())),
            pacing: PassPacing::default(),
            has_changes: false,
            next_pass: None,
            replication,
        }
    }

    /// Brings the next pass forward. Only the first change sets the timer, so that further ones cannot postpone it.
    fn record_change(&mut self, ctx: &mut Context<Self>) {
        if self.has_changes {
            return;
        }

        self.has_changes = true;
        self.pacing = PassPacing::default();
        self.schedule_pass(CHANGE_DELAY, ctx);
    }

    fn schedule_pass(&mut self, delay: Duration, ctx: &mut Context<Self>) {
        if let Some(timer) = self.next_pass.take() {
            ctx.cancel_future(timer);
        }
        self.next_pass = Some(ctx.run_later(delay, Self::start_pass));
    }

    /// Starts a pass, unless one runs: the end of that pass schedules the next.
    fn start_pass(&mut self, ctx: &mut Context<Self>) {
        self.next_pass = None;
        let Some(mut runner) = self.runner.take() else { return };
        self.has_changes = false;

        let pass = wrap_future::<_, Self>(async move {
            let outcome = runner.run().await;
            (runner, outcome)
        });
        ctx.spawn(pass.map(|(runner, outcome), keeper, ctx| keeper.end_pass(runner, outcome, ctx)));
    }

    /// Takes the runner back and schedules the next pass, which comes soon if images or members have changed meanwhile.
    fn end_pass(&mut self, runner: PassRunner, outcome: PassOutcome, ctx: &mut Context<Self>) {
        self.runner = Some(runner);

        let delay = if self.has_changes { CHANGE_DELAY } else { self.pacing.delay_after(outcome) };
        self.schedule_pass(delay, ctx);
    }
}

impl Actor for ImageKeeper {
    type Context = Context<Self>;

    /// Subscribes to changes of the raft group, each of which needs a pass: a new leader must find out which managers
    /// hold each image, and a new member has no images yet.
    fn started(&mut self, ctx: &mut Self::Context) {
        let changes = stream::unfold(self.replication.group.subscribe(), async |mut group| {
            group.changed().await.ok()?;
            Some((RaftGroupChanged, group))
        });
        ctx.add_message_stream(changes);
    }
}

impl Handler<StoreEvent> for ImageKeeper {
    type Result = ResponseActFuture<Self, ()>;

    /// Brings the next pass forward if an image may have changed, because blobs may then have to be fetched or
    /// deleted.
    fn handle(&mut self, event: StoreEvent, ctx: &mut Self::Context) -> Self::Result {
        if affects_images(&event) {
            self.record_change(ctx);
        }

        // The store sends its next event only after this reply, so the delay combines a burst of writes into one event.
        Box::pin(wrap_future(sleep(REPLY_DELAY)))
    }
}

impl Handler<RaftGroupChanged> for ImageKeeper {
    type Result = ();

    /// Brings the next pass forward: a new leader must find out which managers hold each image, and a new member
    /// has no images yet.
    fn handle(&mut self, _: RaftGroupChanged, ctx: &mut Self::Context) {
        self.record_change(ctx);
    }
}
