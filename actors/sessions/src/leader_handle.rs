//! Access to an actor that runs only while this manager leads.

use std::sync::Arc;

use actix::{Handler, Message};
use actors_runtime::supervision::{Address, Supervised};
use arc_swap::ArcSwapOption;

/// Connects this process to one of the leader's actors. Clones share the actor, and `S`, which outlasts
/// terms. Any thread may call it.
pub struct LeaderHandle<A: Supervised, S = ()> {
    actor: Arc<ArcSwapOption<Address<A>>>,
    pub(crate) shared: S,
}

impl<A: Supervised, S: Clone> Clone for LeaderHandle<A, S> {
    fn clone(&self) -> Self {
        Self { actor: self.actor.clone(), shared: self.shared.clone() }
    }
}

impl<A: Supervised, S: Default> Default for LeaderHandle<A, S> {
    fn default() -> Self {
        Self { actor: Arc::default(), shared: S::default() }
    }
}

impl<A: Supervised, S> LeaderHandle<A, S> {
    /// Makes an actor available that has started.
    pub fn attach(&self, actor: Address<A>) {
        self.actor.store(Some(Arc::new(actor)));
    }

    /// Removes the actor, which is about to stop.
    pub fn detach(&self) {
        self.actor.store(None);
    }

    /// Returns the actor while this manager leads.
    pub(crate) fn address(&self) -> Option<Arc<Address<A>>> {
        self.actor.load_full()
    }

    /// Returns the reply to a message; none if this manager does not lead, or the actor has failed.
    pub(crate) async fn send<M>(&self, message: M) -> Option<M::Result>
    where
        A: Handler<M>,
        M: Message<Result: Send> + Send + 'static,
    {
        self.address()?.send(message).await.ok()
    }
}
