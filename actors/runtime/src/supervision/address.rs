//! Addresses of actors, with a semaphore that limits the mailbox. actix's own limit grows with
//! every clone of an address.

use std::{fmt, future::Future, sync::Arc};

use actix::{Actor, Addr, Context, Handler, Message, dev::MessageResponse};
use futures_util::future::BoxFuture;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::{Supervised, registry::ActorStats};

/// The actor failed before it replied, or has stopped for good. The message may have had effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("actor stopped before it replied")]
pub struct Closed;

/// Why a message was not accepted. Contains the message.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TrySendError<M> {
    /// The mailbox is full.
    #[error("the mailbox is full")]
    Full(M),
    /// The actor has stopped for good.
    #[error("actor stopped")]
    Closed(M),
}

impl<M> fmt::Debug for TrySendError<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Full(_) => "Full",
            Self::Closed(_) => "Closed",
        })
    }
}

type MessageFn<A> = Box<dyn FnOnce(&mut A, &mut Context<A>) + Send>;

/// A message in the mailbox. It holds its permit until it is handled or dropped.
///
/// If a handler returns a future, the permit is released when the handler returns, not when the
/// future completes. Each handler must therefore bound the resources of its futures.
pub struct MailboxMessage<A: Actor<Context = Context<A>>> {
    open: MessageFn<A>,
    record: Arc<ActorStats>,
    message: &'static str,
    _permit: OwnedSemaphorePermit,
}

impl<A: Actor<Context = Context<A>>> MailboxMessage<A> {
    /// Runs the handler of the actor.
    pub fn dispatch(self, actor: &mut A, ctx: &mut Context<A>) {
        tracing::trace!(actor = self.record.path(), message = self.message, "handles");
        #[cfg(any(test, feature = "testing"))]
        {
            super::testing::panic_if_scheduled(
                self.record.path(),
                super::testing::PanicPoint::BeforeHandling,
            );
            super::testing::handles(self.record.path(), self.message);
        }
        (self.open)(actor, ctx);
        self.record.count_message();
        #[cfg(any(test, feature = "testing"))]
        super::testing::panic_if_scheduled(
            self.record.path(),
            super::testing::PanicPoint::AfterHandling,
        );
    }
}

impl<A: Actor<Context = Context<A>>> Message for MailboxMessage<A> {
    type Result = ();
}

/// The address of one actor. It stays the same when the actor restarts.
pub struct Address<A: Supervised> {
    actix: Addr<A>,
    permits: Arc<Semaphore>,
    record: Arc<ActorStats>,
}

impl<A: Supervised> Clone for Address<A> {
    fn clone(&self) -> Self {
        Self {
            actix: self.actix.clone(),
            permits: self.permits.clone(),
            record: self.record.clone(),
        }
    }
}

impl<A: Supervised> fmt::Debug for Address<A> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Address({})", self.record.path())
    }
}

impl<A: Supervised> Address<A> {
    pub(super) fn new(actix: Addr<A>, permits: Arc<Semaphore>, record: Arc<ActorStats>) -> Self {
        Self { actix, permits, record }
    }

    /// Waits for a permit, delivers the message, and waits for the reply.
    ///
    /// Dropping the future before the delivery cancels the message. After the delivery, the actor
    /// handles it anyway.
    pub fn send<M>(
        &self,
        message: M,
    ) -> impl Future<Output = Result<M::Result, Closed>> + Send + use<A, M>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        let address = self.clone();
        async move {
            let permit = address.permits.clone().acquire_owned().await.map_err(|_| Closed)?;
            let (answer, answered) = oneshot::channel();
            address.enqueue::<M>(permit, move |actor, ctx| {
                actor.handle(message, ctx).handle(ctx, Some(answer));
            });
            answered.await.map_err(|_| Closed)
        }
    }

    /// Delivers the message without waiting for a permit or a reply.
    pub fn try_send<M>(&self, message: M) -> Result<(), TrySendError<M>>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        if self.is_closed() {
            return Err(TrySendError::Closed(message));
        }
        match self.permits.clone().try_acquire_owned() {
            Ok(permit) => {
                self.enqueue::<M>(permit, move |actor, ctx| {
                    actor.handle(message, ctx).handle(ctx, None);
                });
                Ok(())
            }
            Err(_) => Err(TrySendError::Full(message)),
        }
    }

    /// Whether the actor has stopped for good.
    fn is_closed(&self) -> bool {
        self.permits.is_closed() || !self.actix.connected()
    }

    #[expect(clippy::disallowed_methods, reason = "this is where the permit comes from")]
    fn enqueue<M>(
        &self,
        permit: OwnedSemaphorePermit,
        open: impl FnOnce(&mut A, &mut Context<A>) + Send + 'static,
    ) {
        let record = self.record.clone();
        self.actix.do_send(MailboxMessage {
            open: Box::new(open),
            record,
            message: std::any::type_name::<M>(),
            _permit: permit,
        });
    }

    /// The same address for one message type, independent of the actor's type.
    pub fn recipient<M>(&self) -> Recipient<M>
    where
        A: Handler<M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        Recipient { receive: Arc::new(self.clone()) }
    }
}

/// The operations of an address for one message type.
trait MessageSink<M: Message>: Send + Sync {
    fn send(&self, message: M) -> BoxFuture<'static, Result<M::Result, Closed>>;
    fn try_send(&self, message: M) -> Result<(), TrySendError<M>>;
    fn is_closed(&self) -> bool;
}

impl<A, M> MessageSink<M> for Address<A>
where
    A: Supervised + Handler<M>,
    M: Message + Send + 'static,
    M::Result: Send,
{
    fn send(&self, message: M) -> BoxFuture<'static, Result<M::Result, Closed>> {
        Box::pin(self.send(message))
    }

    fn try_send(&self, message: M) -> Result<(), TrySendError<M>> {
        self.try_send(message)
    }

    fn is_closed(&self) -> bool {
        self.is_closed()
    }
}

/// The address of an actor for one message type, independent of the actor's type.
pub struct Recipient<M: Message> {
    receive: Arc<dyn MessageSink<M>>,
}

impl<M: Message> Clone for Recipient<M> {
    fn clone(&self) -> Self {
        Self { receive: self.receive.clone() }
    }
}

impl<M: Message> Recipient<M> {
    /// See [`Address::send`].
    pub fn send(&self, message: M) -> BoxFuture<'static, Result<M::Result, Closed>> {
        self.receive.send(message)
    }

    /// Like [`Recipient::send`], but sends the message again if the actor panicked before it
    /// replied. For messages that nothing else repeats. Fails once the actor has stopped for good.
    pub async fn send_until_handled(&self, message: M) -> Result<M::Result, Closed>
    where
        M: Clone,
    {
        loop {
            match self.send(message.clone()).await {
                Err(Closed) if !self.receive.is_closed() => {}
                result @ (Ok(_) | Err(Closed)) => return result,
            }
        }
    }

    /// See [`Address::try_send`].
    pub fn try_send(&self, message: M) -> Result<(), TrySendError<M>> {
        self.receive.try_send(message)
    }
}
