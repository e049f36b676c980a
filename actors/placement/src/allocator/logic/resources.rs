//! The resources that an object holds, determined from the object alone. A view therefore shows everything
//! that is in use.

use std::collections::BTreeSet;

use ipnet::IpNet;
use protocol::{
    id::{NetworkId, NodeId},
    objects::{Network, Node, Service, Task, TaskState},
    wire::{self, NetworkAttachment, PortConfig, port_config::PublishMode},
};

use super::{
    network::{is_allocated, is_local, vxlan_ids},
    subnets::{number, span},
};

/// One resource that an object holds.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AllocatedResource {
    /// A port published in ingress mode, after the number of its protocol.
    Port(i32, u32),
    /// The VXLAN ID of one subnet of an overlay network.
    Vxlan(u32),
    /// A subnet, as the numbers of its first and last address.
    Subnet((u128, u128)),
    /// An address in a network, as a number.
    Address(NetworkId, u128),
    /// One task's use of a network on a node. It is not exclusive.
    NodeNetwork(NodeId, NetworkId),
}

pub(crate) type AllocatedResources = BTreeSet<AllocatedResource>;

pub(crate) fn is_ingress(port: &PortConfig) -> bool {
    port.publish_mode == i32::from(PublishMode::Ingress)
}

/// The number of an address, which can have a prefix length.
pub(crate) fn parse_address(text: &str) -> Option<u128> {
    let with_prefix = text.parse::<IpNet>().map(|subnet| subnet.addr());
    with_prefix.or_else(|_| text.parse()).ok().map(number)
}

/// Subnets, gateways, reserved addresses and VXLAN IDs.
pub(crate) fn of_network(network: &Network) -> AllocatedResources {
    let mut holdings = AllocatedResources::new();
    if !is_allocated(&network.body) {
        return holdings;
    }
    let address =
        |text: &str| Some(AllocatedResource::Address(network.id.clone(), parse_address(text)?));
    for config in network.body.ipam.iter().flat_map(|ipam| &ipam.configs) {
        if let Ok(subnet) = config.subnet.parse() {
            holdings.insert(AllocatedResource::Subnet(span(&subnet)));
        }
        let reserved = config.reserved.values();
        holdings.extend(reserved.chain([&config.gateway]).filter_map(|text| address(text)));
    }
    let ids = network.body.driver_state.as_ref().and_then(|driver| vxlan_ids(&driver.options));
    holdings.extend(ids.unwrap_or_default().into_iter().map(AllocatedResource::Vxlan));
    holdings
}

/// Ports, and virtual and lasting addresses.
pub(super) fn of_service(service: &Service) -> AllocatedResources {
    let Some(endpoint) = &service.endpoint else { return AllocatedResources::new() };
    let published = endpoint.ports.iter().filter(|port| is_ingress(port));
    let ports = published.map(|port| AllocatedResource::Port(port.protocol, port.published_port));
    let addresses =
        endpoint.virtual_ips.iter().chain(&endpoint.lasting_addresses).filter_map(|address| {
            Some(AllocatedResource::Address(
                address.network_id.as_str().into(),
                parse_address(&address.addr)?,
            ))
        });
    ports.filter(|port| !matches!(port, AllocatedResource::Port(_, 0))).chain(addresses).collect()
}

/// The addresses of a node.
pub(crate) fn of_node(node: &Node) -> AllocatedResources {
    #[expect(deprecated, reason = "older managers gave a node its one address in this field")]
    let old = &node.rest.attachment;
    node.rest.attachments.iter().chain(old).flat_map(addresses).collect()
}

/// Addresses and the use of networks on the node, until the task has ended.
pub(crate) fn of_task(task: &Task) -> AllocatedResources {
    if task.status.state > TaskState::RUNNING {
        return AllocatedResources::new();
    }
    let uses = task.networks.iter().filter_map(|attachment| {
        let network = attachment.network.as_ref()?;
        let is_used = !task.node_id.is_empty() && !is_local(network) && !network.is_ingress();
        is_used.then(|| {
            AllocatedResource::NodeNetwork(task.node_id.clone(), network.id.as_str().into())
        })
    });
    task.networks.iter().flat_map(addresses).chain(uses).collect()
}

fn addresses(attachment: &NetworkAttachment) -> impl Iterator<Item = AllocatedResource> + '_ {
    let network = attachment.network.as_ref().map(|network: &wire::Network| &*network.id);
    let addresses = attachment.addresses.iter().filter_map(|text| parse_address(text));
    addresses
        .map(move |address| AllocatedResource::Address(network.unwrap_or_default().into(), address))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Release 0.6 has accepted and stored this spelling.
    #[test]
    fn stored_subnet_may_have_a_leading_zero() {
        assert_eq!(parse_address("10.01.0.0/16"), Some(number([10, 1, 0, 0].into())));
    }
}
