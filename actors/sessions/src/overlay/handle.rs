//! Access to the network broker of this process: for the services of a manager, and for its own agent.

use std::future::ready;

use futures_util::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use protocol::{
    id::{NodeId, ServiceId},
    swarm::{CheckNetworkResponse, NetworkReport, NetworkUpdate},
};

use super::{Error, ListWarnings, ListenForNetworks, NetworkBroker, ReportNetworks, StartCheck};
use crate::LeaderHandle;

/// Connects this process to its network broker.
pub type NetworkBrokerHandle = LeaderHandle<NetworkBroker>;

impl NetworkBrokerHandle {
    /// Streams the networks of a node: complete at first, then as changes. The last item is an error.
    /// Reads `reports` while the stream is polled.
    pub async fn listen(
        &self,
        node: NodeId,
        reports: BoxStream<'static, NetworkReport>,
    ) -> Result<BoxStream<'static, Result<NetworkUpdate, Error>>, Error> {
        let broker = self.address().ok_or(Error::Interrupted)?;
        let updates = broker.send(ListenForNetworks(node.clone())).await;
        let mut updates = updates.map_err(|_| Error::Interrupted)?;
        let reported = reports.for_each(move |report| {
            // If the broker fails, the updates end too.
            broker.send(ReportNetworks(node.clone(), report)).map(drop)
        });
        let updates = stream::poll_fn(move |context| updates.poll_recv(context));
        let updates = updates.take_until(reported.boxed()).map(Ok);
        Ok(updates.chain(stream::once(ready(Err(Error::Interrupted)))).boxed())
    }

    /// Returns where the networks and published ports of a service do not work, and why.
    pub async fn warnings(&self, service: ServiceId) -> Result<Vec<String>, Error> {
        self.send(ListWarnings(service)).await.ok_or(Error::Interrupted)
    }

    /// Has every machine send packets to every other one through a network.
    pub async fn check(&self, network_id: String) -> Result<CheckNetworkResponse, Error> {
        let started = self.send(StartCheck(network_id)).await;
        started.ok_or(Error::Interrupted)??.await.map_err(|_| Error::Interrupted)
    }
}
