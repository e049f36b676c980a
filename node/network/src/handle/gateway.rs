//! The gateway bridge, which this daemon creates and the engine configures.

use std::io;

use ipnet::Ipv4Net;
use nix::net::if_::if_nametoindex;
use tokio::time::timeout;

use super::{NodeNetwork, containers::ROUTER_TIMEOUT};
use crate::{apply::AppliedNetworks, kernel::passages, logic::host::GATEWAY, programmer::blocking};

impl NodeNetwork {
    /// Creates the bridge unless it exists. Returns the subnet that it has or had with an earlier network of the engine.
    pub async fn provide_bridge(&self) -> io::Result<Option<Ipv4Net>> {
        let provide = || passages::provide_bridge().and_then(|()| passages::read_bridge());
        let present = blocking(provide).await?.and_then(|bridge| bridge.subnet());

        let applied = self.shared.applied.borrow();
        Ok(present.or_else(|| applied.state.passages.as_ref()?.last_subnet()))
    }

    /// Whether the machine has the bridge.
    pub fn has_bridge(&self) -> bool {
        if_nametoindex(GATEWAY).is_ok()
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

    /// Waits until the machine has overlay networks, and returns their smallest MTU.
    pub async fn await_smallest_mtu(&self) -> u32 {
        let mut applied = self.shared.applied.subscribe();
        loop {
            let state = applied.borrow_and_update().state.clone();
            let settings = state.networks.networks.values().flat_map(|network| &network.settings);
            if let Some(mtu) = settings.map(|settings| settings.mtu).min() {
                return mtu;
            }
            applied.changed().await.expect("the handle has the sender");
        }
    }
}
