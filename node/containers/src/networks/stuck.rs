//! Goes on using a network that the engine refuses to remove although it is empty.
//!
//! Engines before version 28 can miscount the containers of a network when many start or stop at once (moby issue 42119), until
//! the engine restarts. Such a network still names the link of a router that is gone, so the new link gets that name too.

use std::collections::BTreeSet;

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Ipam, Network, NetworkCreateRequest};

use super::{EngineNetworks, outdated::is_idle};
use crate::{engine::Engine, plan::ROUTER_LABEL};

const PARENT_OPTION: &str = "parent";

/// A network of the engine that differs from a wanted one only in its router.
struct StandIn<'n> {
    network: &'n Network,
    /// The name by which the network looks for its router.
    former_link: &'n str,
    wanted_link: &'n str,
}

impl EngineNetworks {
    /// Whether an earlier network already leads to the router of the `wanted` one.
    pub(super) fn is_reused(&self, wanted: &NetworkCreateRequest, present: &[Network]) -> bool {
        let Some(machine) = &self.machine else { return false };

        StandIn::find(wanted, present)
            .is_some_and(|found| machine.is_same_link(found.wanted_link, found.former_link))
    }

    /// Leads an empty network that could not be removed to the router of the `wanted` one. Returns whether there is such a network.
    pub(super) async fn reuse_stuck(
        &self,
        engine: &Engine,
        wanted: &NetworkCreateRequest,
        present: &[Network],
    ) -> Result<bool, ExecutorError> {
        let Some(machine) = &self.machine else { return Ok(false) };
        let Some(stuck) = StandIn::find(wanted, present) else { return Ok(false) };
        if !is_idle(engine, stuck.network).await {
            return Ok(false);
        }

        let name = &wanted.name;
        machine.add_link_name(stuck.wanted_link, stuck.former_link).await.map_err(|error| {
            ExecutorError::Temporary(format!("cannot use the network {name} again: {error}"))
        })?;

        // The name stays with the former router for as long as that exists.
        let is_reused = self.is_reused(wanted, present);
        if is_reused {
            tracing::warn!(network = name, "engine keeps an empty network, using it again");
        }
        Ok(is_reused)
    }
}

impl<'n> StandIn<'n> {
    fn find(wanted: &'n NetworkCreateRequest, present: &'n [Network]) -> Option<Self> {
        let network = present.iter().find(|network| network.name.as_ref() == Some(&wanted.name))?;
        let former_link = network.options.as_ref()?.get(PARENT_OPTION)?;
        let wanted_link = wanted.options.as_ref()?.get(PARENT_OPTION)?;
        let former_router = network.labels.as_ref()?.get(ROUTER_LABEL)?;
        let wanted_router = wanted.labels.as_ref()?.get(ROUTER_LABEL)?;

        // After a reboot, an engine lists such a network but cannot use it.
        let is_of_this_boot = boot_of(former_router) == boot_of(wanted_router);
        let has_same_settings = network.internal == wanted.internal
            && ranges(network.ipam.as_ref()) == ranges(wanted.ipam.as_ref());

        let fits = is_of_this_boot && has_same_settings && former_link != wanted_link;
        fits.then_some(Self { network, former_link, wanted_link })
    }
}

/// Returns the part of a router's identity that names the boot and the machine.
fn boot_of(identity: &str) -> Option<&str> {
    identity.rsplit_once('/').map(|(boot, _link)| boot)
}

/// Returns each subnet with its range, which is the address of its gateway.
fn ranges(ipam: Option<&Ipam>) -> BTreeSet<[&Option<String>; 2]> {
    let configs = ipam.into_iter().flat_map(|ipam| ipam.config.iter().flatten());
    configs.map(|config| [&config.subnet, &config.ip_range]).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn shop(link: u32) -> Value {
        json!({
            "Name": "shop",
            "Internal": false,
            "Labels": { ROUTER_LABEL: format!("boot/1/{link}") },
            "Options": { PARENT_OPTION: format!("sw-{link}") },
            "IPAM": { "Config": [{ "Subnet": "10.0.1.0/24", "IPRange": "10.0.1.1/32" }] },
        })
    }

    fn stands_in(stuck: Value) -> bool {
        StandIn::find(&from_value(shop(8)).unwrap(), &[from_value(stuck).unwrap()]).is_some()
    }

    #[test]
    fn network_stands_in_only_if_nothing_but_its_router_differs() {
        assert!(stands_in(shop(7)));

        for (pointer, value) in [
            ("/Name", json!("blog")),
            ("/Internal", json!(true)),
            ("/IPAM/Config/0/Subnet", json!("10.0.2.0/24")),
            ("/IPAM/Config/0/IPRange", json!("10.0.1.254/32")),
            ("/Labels/swarm.network.router", json!("earlier-boot/1/7")),
        ] {
            let mut stuck = shop(7);
            *stuck.pointer_mut(pointer).unwrap() = value;

            assert!(!stands_in(stuck), "{pointer}");
        }
    }
}
