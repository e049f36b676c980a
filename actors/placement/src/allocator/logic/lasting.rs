//! Reserves the lasting addresses of a service. They stay if it is scaled up, because its clients remember them.

use protocol::{
    id::NetworkId,
    objects::{Service, TaskState},
    wire::endpoint::VirtualIp,
};

use super::{
    error::AllocationError,
    network::{is_local, preferred_or_next_address},
    networks::{Networks, of_service},
    pools::Reservation,
    resources::{AllocatedResource, parse_address},
};
use crate::{
    former_addresses,
    lasting_address::{address_in, is_supported, qualifies, reserved},
};

/// Returns the networks in which a service needs a lasting address. One from its spec lasts by itself.
fn requested_networks<'s>(service: &'s Service, networks: Networks<'_>) -> Vec<&'s str> {
    let gets_new_ones = qualifies(service) && is_supported(networks.view);
    let is_overlay =
        |id: &str| networks.get(&id.into()).is_some_and(|network| !is_local(&network.body));

    let without_address =
        of_service(&service.spec).iter().filter(|attachment| attachment.addresses.is_empty());
    without_address
        .map(|attachment| attachment.target.as_str())
        .filter(|id| (gets_new_ones || reserved_in(service, id).is_some()) && is_overlay(id))
        .collect()
}

fn reserved_in<'s>(service: &'s Service, network_id: &str) -> Option<&'s VirtualIp> {
    reserved(service).iter().find(|address| address.network_id == network_id)
}

/// Whether a service has exactly the lasting addresses that it needs.
pub(super) fn is_allocated(service: &Service, networks: Networks<'_>) -> bool {
    let present = reserved(service).iter().map(|address| address.network_id.as_str());
    present.eq(requested_networks(service, networks))
}

/// Returns the lasting addresses of a service, and reserves those that it lacks.
pub(super) fn addresses(
    service: &Service,
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
) -> Result<Vec<VirtualIp>, AllocationError> {
    let mut addresses = Vec::new();
    for id in requested_networks(service, networks) {
        let addr = match reserved_in(service, id) {
            Some(known) => known.addr.clone(),
            None => reserve(service, &id.into(), networks, draft)?,
        };
        addresses.push(VirtualIp { network_id: id.to_owned(), addr });
    }
    Ok(addresses)
}

/// Reserves the address of the service's present task, that of a removed namesake, or else a free one.
fn reserve(
    service: &Service,
    id: &NetworkId,
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
) -> Result<String, AllocationError> {
    let tasks = networks.view.tasks_of_service(&service.id);
    let mut present = tasks.filter(|task| {
        task.desired_state == TaskState::RUNNING && task.status.state <= TaskState::RUNNING
    });

    if let Some(address) = present.find_map(|task| address_in(task, id.as_str()))
        && let Some(number) = parse_address(address)
    {
        draft.share(AllocatedResource::Address(id.clone(), number));
        return Ok(address.clone());
    }

    let network = networks.ready(id)?;
    let former =
        former_addresses::of(network, service).and_then(|former| former.lasting_address.as_deref());
    preferred_or_next_address(network, former, draft)
}
