//! How full the subnets of the networks are.

use std::collections::BTreeMap;

use actors_state::store::View;
use ipnet::Ipv4Net;
use protocol::{objects::TaskState, swarm::NetworkSummary, wire::IpamConfig};

pub(super) fn summarize(view: &View) -> Vec<NetworkSummary> {
    let mut used = BTreeMap::<&str, u64>::new();
    let endpoints = view.services().flat_map(|service| &service.endpoint);
    for address in endpoints.flat_map(|it| &it.virtual_ips).filter(|it| !it.addr.is_empty()) {
        *used.entry(&address.network_id).or_default() += 1;
    }
    let tasks = view.tasks().filter(|task| task.status.state <= TaskState::RUNNING);
    let of_nodes = view.nodes().flat_map(|node| &node.rest.attachments);
    for attachment in tasks.flat_map(|task| task.networks.iter()).chain(of_nodes) {
        if let Some(network) = &attachment.network {
            *used.entry(&network.id).or_default() += attachment.addresses.len() as u64;
        }
    }
    let mut networks = Vec::from_iter(view.networks().map(|network| {
        let configs = network.body.ipam.iter().flat_map(|ipam| &ipam.configs);
        NetworkSummary {
            id: network.id.to_string(),
            name: network.name().to_owned(),
            subnets: configs.clone().map(|config| config.subnet.clone()).collect(),
            addresses: configs.filter_map(capacity).sum(),
            used_addresses: used.get(network.id.as_str()).copied().unwrap_or(0),
            is_ingress: network.body.spec.as_ref().is_some_and(|spec| spec.ingress),
        }
    }));
    networks.sort_by(|left, right| left.name.cmp(&right.name));
    networks
}

/// The addresses of the range, without the gateway and the ends of the subnet.
fn capacity(config: &IpamConfig) -> Option<u64> {
    let subnet: Ipv4Net = config.subnet.parse().ok()?;
    let range = config.range.parse().unwrap_or(subnet);
    let reserved = [subnet.network(), subnet.broadcast()].into_iter().chain(config.gateway.parse());
    let reserved = reserved.filter(|address| range.contains(address)).count();
    Some((1_u64 << (32 - range.prefix_len())).saturating_sub(reserved as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capacity_excludes_the_addresses_that_no_task_gets() {
        for (subnet, range, expected) in [
            ("10.0.0.0/24", "", Some(253)),
            ("10.0.0.0/24", "10.0.0.128/25", Some(127)),
            ("10.0.0.1/32", "", Some(0)),
            ("fd00::/64", "", None),
        ] {
            let [subnet, range, gateway] = [subnet, range, "10.0.0.1"].map(str::to_owned);
            assert_eq!(
                capacity(&IpamConfig { subnet, range, gateway, ..Default::default() }),
                expected
            );
        }
    }
}
