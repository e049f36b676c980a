//! The subnet of the gateway bridge. Operators name it in firewalls and access lists, so it must not depend on
//! which other bridges happen to exist.

use bollard::models::Network;
use ipnet::Ipv4Net;
use network::{GATEWAY, GATEWAY_SUBNETS, free_subnet};
use serde_json::Value;

use super::{answers::items, network_step::id_in_cluster, plan::PREFIX_OPTION};

pub(super) fn subnets(network: &Network) -> impl Iterator<Item = Ipv4Net> {
    let configs = network.ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
    configs.filter_map(|config| config.subnet.as_ref()?.parse().ok())
}

/// The address of the host on a bridge. An engine leaves it out after its first start.
pub(super) fn router_of(bridge: &Value) -> Option<String> {
    let config = &bridge["IPAM"]["Config"][0];
    let first =
        || Some(config["Subnet"].as_str()?.parse::<Ipv4Net>().ok()?.hosts().next()?.to_string());
    config["Gateway"].as_str().map(str::to_owned).or_else(first)
}

/// Whether this is the gateway of an earlier release, or has another subnet than the operator has set.
pub(super) fn is_outdated(network: &Network, fixed: Option<Ipv4Net>) -> bool {
    id_in_cluster(network) == Some(GATEWAY)
        && (network.options.as_ref().is_none_or(|options| !options.contains_key(PREFIX_OPTION))
            || fixed.is_some_and(|fixed| subnets(network).all(|subnet| subnet != fixed)))
}

/// Selects it from the defaults, or from the ends of the address pools in the description of an engine that has any.
pub(super) fn select_subnet(info: &Value, present: &[Network]) -> Option<Ipv4Net> {
    let last = |pool: &Value| {
        let base: Ipv4Net = pool["Base"].as_str()?.parse().ok()?;
        Some(Ipv4Net::new(base.broadcast(), pool["Size"].as_u64()?.try_into().ok()?).ok()?.trunc())
    };
    let mut candidates = Vec::from_iter(items(&info["DefaultAddressPools"]).filter_map(last));
    if candidates.is_empty() {
        candidates.extend(GATEWAY_SUBNETS);
    }
    free_subnet(candidates, &Vec::from_iter(present.iter().flat_map(subnets)))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn subnet_is_the_last_of_a_pool_that_has_room() {
        let pools =
            ["198.51.100.0/24", "203.0.113.0/24"].map(|base| json!({ "Base": base, "Size": 26 }));
        let taken =
            from_value(json!({ "IPAM": { "Config": [{ "Subnet": "198.51.100.128/25" }] } }))
                .unwrap();
        assert_eq!(
            select_subnet(&json!({ "DefaultAddressPools": pools }), &[taken]),
            "203.0.113.192/26".parse().ok()
        );
    }
}
