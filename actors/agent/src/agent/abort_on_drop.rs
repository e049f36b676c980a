//! A future that an actor waits for and can drop immediately.
//!
//! Cancelling a future of an actix context takes effect only some polls later, and until then the
//! future can still report its result. Once an `AbortOnDrop` is dropped, its future no longer
//! exists.

use std::{
    cell::RefCell,
    future::{Future, poll_fn},
    rc::Rc,
    task::Poll,
};

use actix::{Actor, ActorFutureExt, AsyncContext, Context, fut::wrap_future};
use futures_util::future::LocalBoxFuture;

type Slot<T> = Rc<RefCell<Option<LocalBoxFuture<'static, T>>>>;

#[cfg(test)]
thread_local! {
    /// How often this thread has polled such futures.
    pub(super) static POLLS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// A running future of an actor. Dropping this value drops the future.
pub struct AbortOnDrop {
    forget: Box<dyn Fn()>,
}

impl AbortOnDrop {
    /// Runs `future` while the actor handles other messages, then calls `ended` with the result.
    pub fn spawn<A, T>(
        ctx: &mut Context<A>,
        future: impl Future<Output = T> + 'static,
        ended: impl FnOnce(&mut A, T, &mut Context<A>) + 'static,
    ) -> Self
    where
        A: Actor<Context = Context<A>>,
        T: 'static,
    {
        let slot: Slot<T> = Rc::new(RefCell::new(Some(Box::pin(future))));
        let polled = slot.clone();
        let driver = poll_fn(move |cx| {
            #[cfg(test)]
            POLLS.set(POLLS.get() + 1);
            let mut slot = polled.borrow_mut();
            let Some(future) = slot.as_mut() else { return Poll::Ready(None) };
            let Poll::Ready(result) = future.as_mut().poll(cx) else { return Poll::Pending };
            *slot = None;
            Poll::Ready(Some(result))
        });
        ctx.spawn(wrap_future::<_, A>(driver).map(|result, actor, ctx| {
            if let Some(result) = result {
                ended(actor, result, ctx);
            }
        }));
        Self { forget: Box::new(move || drop(slot.take())) }
    }
}

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        (self.forget)();
    }
}
