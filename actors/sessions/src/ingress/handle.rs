//! Access to the route broker of this process: for the services of a manager, and for its own agent.

use std::sync::Arc;

use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use protocol::{id::NodeId, swarm::RouteUpdate};

use super::{ListenForRoutes, RouteBroker, RouteSubscription, WakeServices};
use crate::LeaderHandle;

/// Why a stream of routes has ended. The agent opens another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("the leader has changed, or this node reads its routes too slowly; try again")]
pub struct RoutesInterrupted;

/// Connects this process to its route broker.
pub type RouteBrokerHandle = LeaderHandle<RouteBroker>;

impl RouteBrokerHandle {
    /// Gives one task to each of these services that is autoscaled to zero, because an HTTP request waits for
    /// it.
    pub async fn wake(&self, service_ids: Vec<String>) -> Result<(), RoutesInterrupted> {
        self.send(WakeServices(service_ids)).await.ok_or(RoutesInterrupted)
    }

    /// Streams the routes of published ports: complete at first, then as changes. The last item is an error,
    /// so that the agent calls again. `proxy` is the calling node if that node should also get the HTTP
    /// routes.
    pub async fn listen(
        &self,
        proxy: Option<NodeId>,
    ) -> Result<BoxStream<'static, Result<RouteUpdate, RoutesInterrupted>>, RoutesInterrupted> {
        let RouteSubscription { all, updates, mut node_filter } =
            self.send(ListenForRoutes { proxy }).await.ok_or(RoutesInterrupted)?;
        let updates = stream::unfold(updates, |mut updates| async move {
            updates.recv().await.ok().map(|update| (update, updates))
        });
        let updates = stream::iter([Arc::unwrap_or_clone(all)]).chain(updates);

        let updates = updates.map(move |mut update| {
            match (&mut node_filter, &mut update.http) {
                (Some(filter), Some(http)) => filter.apply(http),
                _ => update.http = None,
            }
            Ok(update)
        });

        Ok(updates.chain(stream::iter([Err(RoutesInterrupted)])).boxed())
    }
}
