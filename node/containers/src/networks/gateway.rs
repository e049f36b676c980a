//! The subnet of the gateway bridge, through which containers reach the outside. Operators name the subnet in
//! firewalls and access lists, so it must not depend on which other bridges happen to exist. A new bridge gets the
//! last subnet of the engine's first address pool, or of the next pool if that subnet is taken. Without pools, it
//! gets one of our defaults.
//!
//! This file also decides when the gateway bridge is outdated, and reads the machine's address on any bridge.

use bollard::models::Network;
use ipnet::Ipv4Net;
use network::{GATEWAY, GATEWAY_SUBNETS, free_subnet};
use serde_json::Value;

use crate::{engine::answers::items, networks::network_step::id_in_cluster, plan::PREFIX_OPTION};

/// Returns the IPv4 subnets of a network of the engine.
pub(crate) fn subnets(network: &Network) -> impl Iterator<Item = Ipv4Net> {
    let configs = network.ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
    configs.filter_map(|config| config.subnet.as_ref()?.parse().ok())
}

/// Returns the address that the machine has on a bridge of the engine, which is the default gateway of its
/// containers.
pub(crate) fn machine_address_on(bridge: &Value) -> Option<String> {
    let config = &bridge["IPAM"]["Config"][0];
    if let Some(address) = config["Gateway"].as_str() {
        return Some(address.to_owned());
    }

    // An engine that runs for the first time reports no `Gateway`. The machine then has the first
    // address of the subnet.
    let subnet: Ipv4Net = config["Subnet"].as_str()?.parse().ok()?;
    Some(subnet.hosts().next()?.to_string())
}

/// Whether a network is a gateway bridge that should be replaced: one of an earlier release, or one
/// without the subnet that the operator has set.
pub(crate) fn is_outdated(network: &Network, configured: Option<Ipv4Net>) -> bool {
    if id_in_cluster(network) != Some(GATEWAY) {
        return false;
    }

    // Earlier releases created the bridge without this option, which keeps a container's interface to the bridge
    // from taking the name `eth0`.
    let is_of_earlier_release =
        network.options.as_ref().is_none_or(|options| !options.contains_key(PREFIX_OPTION));
    let has_other_subnet =
        configured.is_some_and(|wanted| subnets(network).all(|subnet| subnet != wanted));
    is_of_earlier_release || has_other_subnet
}

/// Selects a free subnet for the gateway bridge: from the address pools of the engine if the
/// operator has set any, and else from our defaults.
pub(crate) fn select_subnet(engine_info: &Value, present: &[Network]) -> Option<Ipv4Net> {
    let pools = items(&engine_info["DefaultAddressPools"]);
    let mut candidates = Vec::from_iter(pools.filter_map(last_subnet));
    if candidates.is_empty() {
        candidates.extend(GATEWAY_SUBNETS);
    }

    let taken = Vec::from_iter(present.iter().flat_map(subnets));
    free_subnet(candidates, &taken)
}

/// Returns the last subnet of one of the engine's address pools. The engine allocates from the
/// beginning of a pool, so the last subnet is the least likely to be taken.
fn last_subnet(pool: &Value) -> Option<Ipv4Net> {
    let range: Ipv4Net = pool["Base"].as_str()?.parse().ok()?;
    let prefix_length = u8::try_from(pool["Size"].as_u64()?).ok()?;

    let around_last_address = Ipv4Net::new(range.broadcast(), prefix_length).ok()?;
    Some(around_last_address.trunc())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn next_pool_is_used_if_the_last_subnet_is_taken() {
        let pools =
            ["198.51.100.0/24", "203.0.113.0/24"].map(|base| json!({ "Base": base, "Size": 26 }));
        let engine_info = json!({ "DefaultAddressPools": pools });
        let at_end_of_first_pool =
            json!({ "IPAM": { "Config": [{ "Subnet": "198.51.100.128/25" }] } });

        let subnet = select_subnet(&engine_info, &[from_value(at_end_of_first_pool).unwrap()]);

        // An existing network covers the last /26 of the first pool, so this is the last /26 of the second pool.
        assert_eq!(subnet.unwrap().to_string(), "203.0.113.192/26");
    }
}
