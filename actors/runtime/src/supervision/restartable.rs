//! An actor with its mailbox and its factory. It is the only part of a child that depends on the actor's type, so
//! the rest is compiled once.

use std::{
    mem,
    panic::{AssertUnwindSafe, catch_unwind},
    task::{self, Poll},
    thread,
};

use actix::{Context, dev::ContextFut};
use futures_util::FutureExt;

use super::{Address, Incarnation, Supervised, store_next_incarnation};

/// What a child does with its actor.
pub(super) trait RestartableActor {
    /// Builds the actor and attaches it to the mailbox. Returns a panic, also one of the factory, as an error.
    fn start(&mut self, incarnation: Incarnation) -> thread::Result<()>;

    /// Lets the started actor work. It is ready when the actor has stopped.
    fn poll(&mut self, context: &mut task::Context<'_>) -> Poll<()>;
}

/// Builds the actor of an incarnation.
pub(super) type Factory<A> = Box<dyn FnMut(Incarnation, &Address<A>) -> A>;

/// The actix context of the actor. Before the first incarnation it is only a mailbox.
enum ActorSlot<A: Supervised> {
    Created(Context<A>),
    Running(ContextFut<A, Context<A>>),
    /// Only while an incarnation starts.
    Empty,
}

pub(super) struct TypedActor<A: Supervised> {
    slot: ActorSlot<A>,
    factory: Factory<A>,
    /// It also keeps the mailbox open while no other address exists.
    address: Address<A>,
}

impl<A: Supervised> TypedActor<A> {
    pub(super) fn new(mailbox: Context<A>, factory: Factory<A>, address: Address<A>) -> Self {
        Self { slot: ActorSlot::Created(mailbox), factory, address }
    }
}

impl<A: Supervised> RestartableActor for TypedActor<A> {
    fn start(&mut self, incarnation: Incarnation) -> thread::Result<()> {
        let actor = catch_unwind(AssertUnwindSafe(|| (self.factory)(incarnation, &self.address)))?;

        match mem::replace(&mut self.slot, ActorSlot::Empty) {
            ActorSlot::Created(mailbox) => {
                self.slot = ActorSlot::Running(mailbox.into_future(actor));
            }
            ActorSlot::Running(mut running) => {
                store_next_incarnation(actor);
                // This drops the failed actor.
                let restarted = catch_unwind(AssertUnwindSafe(|| running.restart()));
                self.slot = ActorSlot::Running(running);

                let is_mailbox_open = restarted?;
                assert!(is_mailbox_open, "this value holds an address, so the mailbox is open");
            }
            ActorSlot::Empty => unreachable!("every start fills the slot again"),
        }
        Ok(())
    }

    fn poll(&mut self, context: &mut task::Context<'_>) -> Poll<()> {
        let ActorSlot::Running(running) = &mut self.slot else {
            unreachable!("a child polls its actor only after a successful start")
        };
        running.poll_unpin(context)
    }
}
