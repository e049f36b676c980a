//! Goes on using a network that the engine refuses to remove although it is empty.
//!
//! Engines before version 28 can miscount the containers of a network when many start or stop at once (moby issue 42119), until
//! the engine restarts. Such a network still names the link of a router that is gone, so the new link gets that name too.

use std::collections::BTreeSet;

use actors_agent::agent::traits::ExecutorError;
use bollard::models::{Ipam, Network, NetworkCreateRequest};

use super::{EngineNetworks, network_step::is_created_by, outdated::is_idle};
use crate::{engine::Engine, plan::has_router};

const PARENT_OPTION: &str = "parent";

impl EngineNetworks {
    /// Leads a network that could not be removed to the router of the `wanted` one. Returns false if none can take its place.
    pub(super) async fn reuse_stuck(
        &self,
        engine: &Engine,
        node_id: &str,
        wanted: &NetworkCreateRequest,
        present: &[Network],
    ) -> Result<bool, ExecutorError> {
        let Some(machine) = &self.machine else { return Ok(false) };
        let Some(stuck) = present.iter().find(|network| can_stand_in(network, wanted, node_id))
        else {
            return Ok(false);
        };
        let [former_link, link] = [&stuck.options, &wanted.options]
            .map(|options| options.as_ref().and_then(|options| options.get(PARENT_OPTION)));
        let Some((former_link, link)) = former_link.zip(link) else { return Ok(false) };

        if !machine.is_same_link(link, former_link) && is_idle(engine, stuck).await {
            tracing::warn!(network = wanted.name, "engine keeps an empty network, using it again");
            machine.add_link_name(link, former_link).await.map_err(|error| {
                ExecutorError::Temporary(format!(
                    "cannot use the network {} again: {error}",
                    wanted.name
                ))
            })?;
        }
        Ok(machine.is_same_link(link, former_link))
    }
}

/// Whether a network of this node differs from the wanted one only in its router.
fn can_stand_in(network: &Network, wanted: &NetworkCreateRequest, node_id: &str) -> bool {
    let are_routed = has_router(&network.labels) && has_router(&wanted.labels);
    let has_same_settings = network.name.as_ref() == Some(&wanted.name)
        && network.internal == wanted.internal
        && ranges(network.ipam.as_ref()) == ranges(wanted.ipam.as_ref());

    are_routed && has_same_settings && is_created_by(network, node_id)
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
    use crate::plan::{NODE_LABEL, OWNER, OWNER_LABEL, ROUTER_LABEL};

    fn shop(router: &str) -> Value {
        json!({
            "Name": "shop",
            "Internal": false,
            "Labels": { OWNER_LABEL: OWNER, NODE_LABEL: "n", ROUTER_LABEL: router },
            "IPAM": { "Config": [{ "Subnet": "10.0.1.0/24", "IPRange": "10.0.1.1/32" }] },
        })
    }

    fn stands_in(stuck: Value) -> bool {
        can_stand_in(&from_value(stuck).unwrap(), &from_value(shop("new")).unwrap(), "n")
    }

    #[test]
    fn network_stands_in_only_if_nothing_but_its_router_differs() {
        assert!(stands_in(shop("old")));

        for (pointer, value) in [
            ("/Name", json!("blog")),
            ("/Internal", json!(true)),
            ("/IPAM/Config/0/Subnet", json!("10.0.2.0/24")),
            ("/IPAM/Config/0/IPRange", json!("10.0.1.254/32")),
            ("/Labels/com.docker.swarm.node.id", json!("other")),
        ] {
            let mut stuck = shop("old");
            *stuck.pointer_mut(pointer).unwrap() = value;

            assert!(!stands_in(stuck), "{pointer}");
        }
    }
}
