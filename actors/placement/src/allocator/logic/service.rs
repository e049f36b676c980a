//! Allocation of services: ports, and a virtual address in each of their networks.

use std::sync::Arc;

use protocol::{
    id::NetworkId,
    objects::Service,
    wire::{Endpoint, PortConfig, endpoint::VirtualIp, endpoint_spec::ResolutionMode},
};

use super::{
    error::AllocationError,
    lasting,
    network::{is_local, preferred_or_next_address},
    networks::{Networks, of_service},
    pools::Reservation,
    ports::{are_published, publish},
    resources::{is_ingress, parse_address},
};
use crate::former_addresses;

fn requested_ports(service: &Service) -> &[PortConfig] {
    service.spec.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)
}

/// Whether the tasks of a service need addresses in the ingress network, for a published port or
/// because the HTTP proxy reaches containers there.
pub(crate) fn needs_ingress(service: &Service) -> bool {
    has_ingress_ports(service)
        || service.task_spec().is_some_and(|task| task.is_proxied_container())
}

fn has_ingress_ports(service: &Service) -> bool {
    requested_ports(service).iter().any(is_ingress)
}

/// Whether a service neither requests nor has any port or address.
pub(crate) fn has_no_resources(service: &Service) -> bool {
    service.endpoint.is_none()
        && requested_ports(service).is_empty()
        && of_service(&service.spec).is_empty()
        && !needs_ingress(service)
}

/// The networks in which a service needs a virtual address: ingress first, then those of its spec.
pub(crate) fn requested_networks(
    service: &Service,
    networks: Networks<'_>,
) -> Result<Vec<NetworkId>, AllocationError> {
    let mode = service.spec.endpoint.as_ref().map_or(0, |endpoint| endpoint.mode);
    if mode == i32::from(ResolutionMode::Dnsrr) {
        return Ok(Vec::new());
    }
    let ingress = has_ingress_ports(service).then(|| networks.ingress().cloned()).transpose()?;
    let named = of_service(&service.spec).iter().map(|network| network.target.as_str().into());
    let mut wished: Vec<NetworkId> = Vec::new();
    for network in ingress.into_iter().chain(named) {
        if !wished.contains(&network) {
            wished.push(network);
        }
    }
    Ok(wished)
}

/// Whether a virtual address is valid: its network exists, and only in node-local networks it can be empty.
fn is_overlay_address(address: &VirtualIp, networks: Networks<'_>) -> bool {
    let network = networks.get(&address.network_id.as_str().into());
    network.is_some_and(|network| is_local(&network.body) || parse_address(&address.addr).is_some())
}

/// Whether a service has exactly what its spec requests.
pub(crate) fn is_allocated(service: &Service, networks: Networks<'_>) -> bool {
    if !lasting::is_allocated(service, networks) {
        return false;
    }

    let Ok(wished) = requested_networks(service, networks) else { return false };
    let ports = requested_ports(service);
    let Some(endpoint) = &service.endpoint else { return wished.is_empty() && ports.is_empty() };
    let had = &endpoint.virtual_ips;
    endpoint.spec == service.spec.endpoint
        && are_published(ports, &endpoint.ports)
        && had.len() == wished.len()
        && had.iter().all(|address| {
            wished.iter().any(|network| network.as_str() == address.network_id)
                && is_overlay_address(address, networks)
        })
        && (endpoint.spec.is_some() || !had.is_empty())
}

/// The service with everything that its spec requests. It keeps existing ports and addresses that it still
/// needs.
pub(crate) fn allocated(
    service: &Service,
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
) -> Result<Service, AllocationError> {
    let wished = requested_networks(service, networks)?;
    let current = service.endpoint.as_deref();
    let ports = current.map_or(&[][..], |endpoint| &endpoint.ports);
    let ports = publish(requested_ports(service), ports, draft)?;
    let had = current.map_or(&[][..], |endpoint| &endpoint.virtual_ips);
    let virtual_ips = addresses(service, &wished, had, networks, draft)?;
    let lasting_addresses = lasting::addresses(service, networks, draft)?;
    let spec = service.spec.endpoint.clone();
    let is_nothing = ports.is_empty()
        && virtual_ips.is_empty()
        && lasting_addresses.is_empty()
        && (current.is_none() || spec.is_none());
    let endpoint =
        (!is_nothing).then(|| Arc::new(Endpoint { spec, ports, virtual_ips, lasting_addresses }));
    Ok(Service { endpoint, allocation_error: "".into(), ..service.clone() })
}

/// The virtual addresses: the existing ones in their order, then new ones.
fn addresses(
    service: &Service,
    wished: &[NetworkId],
    had: &[VirtualIp],
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
) -> Result<Vec<VirtualIp>, AllocationError> {
    let mut all: Vec<VirtualIp> = Vec::new();
    for address in had.iter().filter(|address| is_overlay_address(address, networks)) {
        let is_wished = wished.iter().any(|network| network.as_str() == address.network_id);
        if is_wished && !all.iter().any(|other| other.network_id == address.network_id) {
            all.push(address.clone());
        }
    }
    for id in wished {
        if all.iter().any(|address| address.network_id == id.as_str()) {
            continue;
        }
        let network = networks.ready(id)?;
        let former =
            former_addresses::of(network, service).and_then(|former| former.virtual_ip.as_deref());
        let addr = match is_local(&network.body) {
            true => String::new(),
            false => preferred_or_next_address(network, former, draft)?,
        };
        all.push(VirtualIp { network_id: id.into(), addr });
    }
    Ok(all)
}

/// The networks that a decision on a service depends on.
pub(crate) fn referenced_networks(service: &Service) -> impl Iterator<Item = NetworkId> + '_ {
    let endpoint = service.endpoint.iter();
    endpoint
        .flat_map(|endpoint| endpoint.virtual_ips.iter().chain(&endpoint.lasting_addresses))
        .map(|address| (&*address.network_id).into())
}
