//! Access to the network broker of this process: for the services of a manager, and for its own agent.

use std::{future::ready, sync::Arc};

use actors_runtime::supervision::Address;
use arc_swap::ArcSwapOption;
use futures_util::{
    FutureExt, StreamExt,
    stream::{self, BoxStream},
};
use protocol::{
    id::{NodeId, ServiceId},
    swarm::{CheckNetworkResponse, NetworkReport, NetworkUpdate},
};

use super::{Error, ListWarnings, ListenForNetworks, NetworkBroker, ReportNetworks, StartCheck};

/// Connects this process to its network broker, which runs only while this manager leads. Clones
/// share one state. Any thread may call it.
#[derive(Clone, Default)]
pub struct NetworkBrokerHandle(Arc<ArcSwapOption<Address<NetworkBroker>>>);

impl NetworkBrokerHandle {
    /// Makes a network broker available that has started.
    pub fn attach(&self, broker: Address<NetworkBroker>) {
        self.0.store(Some(Arc::new(broker)));
    }

    /// Removes the network broker, which is about to stop.
    pub fn detach(&self) {
        self.0.store(None);
    }

    /// Streams the networks of a node: complete at first, then as changes. The last item is an error.
    /// Reads `reports` while the stream is polled.
    pub async fn listen(
        &self,
        node: NodeId,
        reports: BoxStream<'static, NetworkReport>,
    ) -> Result<BoxStream<'static, Result<NetworkUpdate, Error>>, Error> {
        let broker = self.broker()?;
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
        self.broker()?.send(ListWarnings(service)).await.map_err(|_| Error::Interrupted)
    }

    /// Has every machine send packets to every other one through a network.
    pub async fn check(&self, network_id: String) -> Result<CheckNetworkResponse, Error> {
        let started = self.broker()?.send(StartCheck(network_id)).await;
        started.map_err(|_| Error::Interrupted)??.await.map_err(|_| Error::Interrupted)
    }

    fn broker(&self) -> Result<Arc<Address<NetworkBroker>>, Error> {
        self.0.load_full().ok_or(Error::Interrupted)
    }
}
