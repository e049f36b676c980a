//! Access to the route broker of this process: for the services of a manager, and for its own agent.

use std::sync::Arc;

use actors_runtime::supervision::Address;
use arc_swap::ArcSwapOption;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::swarm::RouteUpdate;

use super::{ListenForRoutes, RouteBroker};

/// Why a stream of routes has ended. The agent opens another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the leader has changed, or this node reads its routes too slowly; try again")]
pub struct RoutesInterrupted;

/// Connects this process to its route broker, which runs only while this manager leads. Clones
/// share one state. Any thread may call it.
#[derive(Clone, Default)]
pub struct RouteBrokerHandle(Arc<ArcSwapOption<Address<RouteBroker>>>);

impl RouteBrokerHandle {
    /// Makes a route broker available that has started.
    pub fn attach(&self, broker: Address<RouteBroker>) {
        self.0.store(Some(Arc::new(broker)));
    }

    /// Removes the route broker, which is about to stop.
    pub fn detach(&self) {
        self.0.store(None);
    }

    /// Streams the routes: complete at first, then as changes. The last item is an error.
    pub async fn listen(
        &self,
    ) -> Result<BoxStream<'static, Result<RouteUpdate, RoutesInterrupted>>, RoutesInterrupted> {
        let broker = self.0.load_full().ok_or(RoutesInterrupted)?;
        let (all, updates) = broker.send(ListenForRoutes).await.map_err(|_| RoutesInterrupted)?;
        let updates = stream::unfold(updates, |mut updates| async move {
            updates.recv().await.ok().map(|update| (update, updates))
        });
        let updates = stream::iter([Arc::unwrap_or_clone(all)]).chain(updates).map(Ok);
        Ok(updates.chain(stream::iter([Err(RoutesInterrupted)])).boxed())
    }
}
