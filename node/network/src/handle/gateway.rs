//! The gateway bridge, which this daemon creates and the engine configures.

use std::io;

use ipnet::Ipv4Net;
use tokio::time::timeout;

use super::{NodeNetwork, containers::ROUTER_TIMEOUT};
use crate::{apply::AppliedNetworks, kernel::passages, programmer::blocking};

impl NodeNetwork {
    /// Creates the bridge unless it exists. Returns the subnet that it has from an earlier network of the engine.
    pub async fn provide_bridge(&self) -> io::Result<Option<Ipv4Net>> {
        blocking(|| {
            passages::provide_bridge()?;
            Ok(passages::read_bridge()?.and_then(|bridge| bridge.subnet()))
        })
        .await
    }

    /// Deletes the bridge, after the engine has removed its network.
    pub async fn remove_bridge(&self) -> io::Result<()> {
        blocking(passages::remove_bridge).await
    }

    /// Waits a few seconds until the routers are connected to the bridge as it is now.
    pub async fn await_ways_out(&self) -> io::Result<()> {
        let bridge = blocking(passages::read_bridge).await?;
        let is_connected = |applied: &AppliedNetworks| applied.state.bridge() == bridge;

        let mut applied = self.shared.applied.subscribe();
        if !is_connected(&applied.borrow()) {
            self.shared.bridge_changes.send_replace(());
        }
        let waited = timeout(ROUTER_TIMEOUT, applied.wait_for(is_connected)).await;
        waited.map(drop).map_err(|_| io::Error::other("the routers are not connected to it yet"))
    }

    /// Returns the smallest MTU of the machine's overlay networks.
    pub fn smallest_mtu(&self) -> Option<u32> {
        let applied = self.shared.applied.borrow();
        let networks = applied.state.networks.networks.values();
        networks.filter_map(|network| Some(network.settings.as_ref()?.mtu)).min()
    }
}
