//! `ipv4_address`: checks the addresses that services have chosen, and keeps the allocator away from them.

use std::{collections::BTreeSet, net::IpAddr};

use ipnet::IpNet;
use protocol::wire::{IpamConfig, NetworkSpec};

use super::{Declared, StackService};
use crate::{diagnostic::Result, tree::Node};

const IPV4_PREFIX_MAX: u8 = 32;

/// Reads the value of `ipv4_address`.
pub(super) fn parse(node: &Node) -> Result<IpAddr> {
    let address = node.text()?.parse().map_err(|_| node.mismatch("an address such as 10.9.0.5"))?;
    Ok(IpAddr::V4(address))
}

/// Checks the fixed addresses of services, and narrows the ranges from which all other tasks get theirs.
pub(super) fn reserve(
    networks: &mut [Declared<NetworkSpec>],
    services: &[StackService],
) -> Result<()> {
    let fixed = checked_addresses(networks, services)?;

    for ipam in networks.iter_mut().flat_map(|network| &mut network.value.ipam) {
        for config in &mut ipam.configs {
            narrow_range(config, &fixed);
        }
    }
    Ok(())
}

/// Returns the fixed addresses of all services. Fails if one is repeated or outside its network.
fn checked_addresses(
    networks: &[Declared<NetworkSpec>],
    services: &[StackService],
) -> Result<BTreeSet<IpAddr>> {
    let mut fixed = BTreeSet::new();
    for service in services {
        for attachment in service.spec.task.iter().flat_map(|task| &task.networks) {
            let Some(Ok(address)) = attachment.addresses.first().map(|text| text.parse()) else {
                continue;
            };

            let network = &attachment.target;
            let is_repeated = !fixed.insert(address);
            if is_repeated || is_outside_network(address, network, networks) {
                return Err(service.place.diagnostic(format!(
                    "{address} must be in a `subnet` of {network}, and belong to one service"
                )));
            }
        }
    }
    Ok(fixed)
}

/// Whether an address is in no subnet of the network `name`. The subnets of an external network are
/// unknown here, so any address passes for it.
fn is_outside_network(address: IpAddr, name: &str, networks: &[Declared<NetworkSpec>]) -> bool {
    let own = networks.iter().find(|network| {
        network.value.annotations.as_ref().is_some_and(|annotations| annotations.name == name)
    });
    let Some(network) = own else { return false };

    let configs = network.value.ipam.iter().flat_map(|ipam| &ipam.configs);
    let mut subnets = configs.filter_map(|config| config.subnet.parse::<IpNet>().ok());
    !subnets.any(|subnet| subnet.contains(&address))
}

/// Narrows the range for automatic addresses to its largest block without a fixed address. With the fixed address
/// 10.9.0.2, the range 10.9.0.0/24 becomes 10.9.0.128/25. A config without a range starts from its subnet.
fn narrow_range(config: &mut IpamConfig, fixed: &BTreeSet<IpAddr>) {
    let Ok(whole) = config.range.parse().or(config.subnet.parse::<IpNet>()) else { return };

    let prefix_lengths = whole.prefix_len()..=IPV4_PREFIX_MAX;
    let mut largest_first =
        prefix_lengths.filter_map(|length| whole.subnets(length).ok()).flatten();
    let is_free = |block: &IpNet| fixed.range(block.network()..=block.broadcast()).next().is_none();

    if let Some(free) = largest_first.find(is_free)
        && free.prefix_len() > whole.prefix_len()
    {
        config.range = free.to_string();
    }
}
