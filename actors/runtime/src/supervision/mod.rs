//! Supervision on actix: restarts actors that panic or stop without a request. The address of an
//! actor survives restarts, and all actors of a tree share a restart budget.
//!
//! `actix::Supervisor` does not survive panics, and actix does not enforce its mailbox limit. Only
//! this module works around both. `logic.rs` decides on restarts.

mod address;
mod child;
mod logic;
mod registry;
mod restartable;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod tree;

use std::{any::Any, cell::RefCell};

use actix::{Actor, Context, Handler};

pub use address::{Address, Closed, MailboxMessage, Recipient, TrySendError};
pub use logic::{ExponentialBackoff, RestartBudget};
pub use registry::{ActorRegistry, ActorReport, ActorState};
pub use tree::{Tree, TreeFailed};

/// The number of an actor's incarnation, from 0. It identifies I/O that a failed incarnation has
/// started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Incarnation(pub u64);

/// An actor that can be supervised. Implemented by [`supervised!`](crate::supervised).
pub trait Supervised:
    Actor<Context = Context<Self>> + actix::Supervised + Handler<MailboxMessage<Self>> + Unpin
{
    /// The mailbox capacity. While the mailbox is full, senders wait.
    const MAILBOX: usize;
}

/// The restart budget of the agent. Each of its tasks has a separate root tree.
pub const AGENT: RestartBudget =
    RestartBudget { restarts: 5, window: std::time::Duration::from_secs(60) };

/// Implements `Supervised` for an actor: `supervised!(Scheduler, mailbox = 1024);`, or for a generic one
/// `supervised!(ControlLoop<R> where R: Reconciler, mailbox = 4);`
#[macro_export]
macro_rules! supervised {
    ($actor:ty $(where $parameter:ident: $bound:path)?, mailbox = $capacity:expr) => {
        impl$(<$parameter: $bound>)? ::actix::Supervised for $actor {
            fn restarting(&mut self, _: &mut ::actix::Context<Self>) {
                $crate::supervision::take_next_incarnation(self);
            }
        }

        impl$(<$parameter: $bound>)? ::actix::Handler<$crate::supervision::MailboxMessage<Self>> for $actor {
            type Result = ();

            fn handle(
                &mut self,
                message: $crate::supervision::MailboxMessage<Self>,
                ctx: &mut ::actix::Context<Self>,
            ) {
                message.dispatch(self, ctx);
            }
        }

        impl$(<$parameter: $bound>)? $crate::supervision::Supervised for $actor {
            const MAILBOX: usize = $capacity;
        }
    };
}

/// Fails the calling actor with `reason`. Its supervision tree decides whether it restarts.
///
/// # Panics
///
/// Always: the panic ends the incarnation.
pub fn fail(reason: &dyn std::fmt::Display) -> ! {
    std::panic::panic_any(reason.to_string())
}

thread_local! {
    /// The actor of the next incarnation. actix does not hand out a failed actor, but notifies it
    /// of the restart. The failed actor then replaces itself with this one.
    static NEXT_LIFE: RefCell<Option<Box<dyn Any>>> = const { RefCell::new(None) };
}

/// Replaces a failed actor with the one of its next incarnation. Only `supervised!` calls it.
pub fn take_next_incarnation<A: 'static>(actor: &mut A) {
    let next = NEXT_LIFE.with_borrow_mut(Option::take);
    let next = next.expect("a life is laid down before a restart");
    *actor = *next.downcast().expect("it is of the type that is restarted");
}

fn store_next_incarnation<A: 'static>(actor: A) {
    NEXT_LIFE.set(Some(Box::new(actor)));
}
