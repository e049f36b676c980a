//! Decides on the engine's network for the gateway bridge: its subnet, its name, and when it is outdated.
//!
//! Operators name the subnet in firewalls and access lists, so it must not depend on which other bridges happen to exist.
//! A new bridge gets the last subnet of the engine's first address pool, or of the next pool if that subnet is taken.
//! Without pools, it gets one of our defaults.

use bollard::{
    ClientVersion,
    models::{Network, NetworkCreateRequest},
};
use ipnet::Ipv4Net;
use network::{GATEWAY, GATEWAY_SUBNETS, free_subnet};
use serde_json::Value;

use crate::{
    engine::answers::items,
    networks::network_step::id_in_cluster,
    plan::{GATEWAY_SORTED_FIRST, INTERFACE_SETTINGS_SINCE, NETWORK_LABEL, has_router},
};

/// Returns the engine's network for the gateway bridge.
pub(crate) fn find(present: &[Network]) -> Option<&Network> {
    present.iter().find(|network| id_in_cluster(network) == Some(GATEWAY))
}

/// Whether the engine knows a network as that of a router with a way out.
pub(crate) fn is_routed_out(network: &Network) -> bool {
    has_router(&network.labels) && network.internal != Some(true)
}

/// Whether an engine prefers the gateway bridge with this name to every router. It forwards ports in host mode only then.
fn outranks_routers(name: &str, version: ClientVersion) -> bool {
    version >= INTERFACE_SETTINGS_SINCE || name == GATEWAY_SORTED_FIRST
}

/// Adapts requests to an engine and its networks. The gateway bridge gets its name there. While that name would cost
/// containers their ports in host mode, the engine must not know any new router as a way out.
pub(crate) fn fit_requests(
    wanted: &[NetworkCreateRequest],
    present: &[Network],
    version: ClientVersion,
) -> Vec<NetworkCreateRequest> {
    let new_name = if outranks_routers(GATEWAY, version) { GATEWAY } else { GATEWAY_SORTED_FIRST };
    let name = find(present).and_then(|gateway| gateway.name.as_deref()).unwrap_or(new_name);

    let mut requests = wanted.to_vec();
    for request in &mut requests {
        if has_router(&request.labels) && !outranks_routers(name, version) {
            request.internal = Some(true);
        } else if is_request_for_gateway(request) {
            name.clone_into(&mut request.name);
        }
    }
    requests
}

pub(crate) fn is_request_for_gateway(request: &NetworkCreateRequest) -> bool {
    let id = request.labels.as_ref().and_then(|labels| labels.get(NETWORK_LABEL));
    id.is_some_and(|id| id == GATEWAY)
}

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

/// Whether the network of the gateway bridge should be replaced: it is of an earlier release, or lacks the subnet that the
/// operator has set.
pub(crate) fn is_outdated(
    network: &Network,
    configured: Option<Ipv4Net>,
    version: ClientVersion,
) -> bool {
    // Release 0.6 has reserved no addresses for routers, and has left the bridge to the engine, which deletes it in a prune.
    let mut configs = network.ipam.iter().flat_map(|ipam| ipam.config.iter().flatten());
    let is_of_earlier_release = configs.all(|config| config.ip_range.is_none());
    let has_other_subnet =
        configured.is_some_and(|wanted| subnets(network).all(|subnet| subnet != wanted));
    let has_fitting_name = outranks_routers(network.name.as_deref().unwrap_or_default(), version);
    is_of_earlier_release || has_other_subnet || !has_fitting_name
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
    use crate::plan::ROUTER_LABEL;

    const OLD_ENGINE: ClientVersion = ClientVersion { major_version: 1, minor_version: 41 };

    fn gateway(name: &str) -> Value {
        json!({ "Name": name, "Labels": { NETWORK_LABEL: GATEWAY }, "IPAM": { "Config": [{ "IPRange": "172.16.240.0/21" }] } })
    }

    /// Returns the name of the gateway's network, and whether a new router is a way out.
    fn fitted(present: Option<&str>, version: ClientVersion) -> (String, bool) {
        let router = json!({ "Name": "shop", "Internal": false, "Labels": { ROUTER_LABEL: "r" } });
        let wanted: Vec<_> = from_value(json!([router, gateway(GATEWAY)])).unwrap();
        let present = Vec::from_iter(present.map(|name| from_value(gateway(name)).unwrap()));

        let [router, gateway] = &fit_requests(&wanted, &present, version)[..] else { panic!() };
        (gateway.name.clone(), router.internal == Some(false))
    }

    #[test]
    fn router_is_a_way_out_only_if_the_engine_prefers_the_gateway() {
        for (present, version, name, is_way_out) in [
            (None, OLD_ENGINE, GATEWAY_SORTED_FIRST, true),
            (None, INTERFACE_SETTINGS_SINCE, GATEWAY, true),
            (Some(GATEWAY), OLD_ENGINE, GATEWAY, false),
            (Some(GATEWAY), INTERFACE_SETTINGS_SINCE, GATEWAY, true),
            (Some(GATEWAY_SORTED_FIRST), INTERFACE_SETTINGS_SINCE, GATEWAY_SORTED_FIRST, true),
        ] {
            assert_eq!(
                fitted(present, version),
                (name.to_owned(), is_way_out),
                "{present:?} on {version}"
            );
        }
    }

    #[test]
    fn gateway_is_outdated_if_its_name_does_not_suit_the_engine() {
        let is_outdated_on =
            |name, version| is_outdated(&from_value(gateway(name)).unwrap(), None, version);

        assert!(is_outdated_on(GATEWAY, OLD_ENGINE));
        assert!(!is_outdated_on(GATEWAY_SORTED_FIRST, OLD_ENGINE));
        assert!(!is_outdated_on(GATEWAY, INTERFACE_SETTINGS_SINCE));
    }

    #[test]
    fn gateway_without_a_range_for_the_engine_is_outdated() {
        let mut of_release_0_6 = gateway(GATEWAY);
        of_release_0_6["IPAM"] = json!({ "Config": [{ "Subnet": "172.16.240.0/20" }] });

        assert!(is_outdated(&from_value(of_release_0_6).unwrap(), None, INTERFACE_SETTINGS_SINCE));
    }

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
