//! Access to the route broker of this process: for the services of a manager, and for its own agent.

use std::sync::Arc;

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::swarm::RouteUpdate;

use super::{ListenForRoutes, RouteBroker};
use crate::LeaderHandle;

/// Why a stream of routes has ended. The agent opens another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the leader has changed, or this node reads its routes too slowly; try again")]
pub struct RoutesInterrupted;

/// Connects this process to its route broker.
pub type RouteBrokerHandle = LeaderHandle<RouteBroker>;

impl RouteBrokerHandle {
    /// Streams the routes: complete at first, then as changes. The last item is an error.
    pub async fn listen(
        &self,
    ) -> Result<BoxStream<'static, Result<RouteUpdate, RoutesInterrupted>>, RoutesInterrupted> {
        let (all, updates) = self.send(ListenForRoutes).await.ok_or(RoutesInterrupted)?;
        let updates = stream::unfold(updates, |mut updates| async move {
            updates.recv().await.ok().map(|update| (update, updates))
        });
        let updates = stream::iter([Arc::unwrap_or_clone(all)]).chain(updates).map(Ok);
        Ok(updates.chain(stream::iter([Err(RoutesInterrupted)])).boxed())
    }
}
