//! A network remembers the addresses of a project's removed services, because clients such as nginx do too.
//!
//! A new service with the same name gets these addresses back. Others get them only if no other address is free.

use std::{collections::BTreeMap, sync::Arc};

use actors_state::store::{Error, Transaction};
use protocol::{
    objects::{Network, Service},
    swarm::FormerAddresses,
};

/// How many removed services a network remembers.
const SERVICES_MAX: usize = 256;

/// Records the addresses of a service that is being removed in its networks.
pub fn remember(tx: &mut Transaction, service: &Service) -> Result<(), Error> {
    if !service.spec.is_of_project() {
        return Ok(());
    }

    for (network_id, addresses) in by_network(service) {
        let Some(stored) = tx.network(&network_id.into()) else { continue };
        if stored.body.is_ingress() {
            continue;
        }

        let mut network = Network::clone(stored);
        let remembered = &mut Arc::make_mut(&mut network.body).former_addresses;
        remembered.retain(|former| former.service_name != service.name());
        remembered.push(FormerAddresses { service_name: service.name().to_owned(), ..addresses });
        if remembered.len() > SERVICES_MAX {
            remembered.remove(0);
        }
        tx.update(network)?;
    }
    Ok(())
}

fn by_network(service: &Service) -> BTreeMap<&str, FormerAddresses> {
    let mut networks = BTreeMap::<&str, FormerAddresses>::new();
    let Some(endpoint) = &service.endpoint else { return networks };

    // A network of single nodes has no addresses.
    for address in endpoint.virtual_ips.iter().filter(|address| !address.addr.is_empty()) {
        networks.entry(&address.network_id).or_default().virtual_ip = Some(address.addr.clone());
    }
    for address in &endpoint.lasting_addresses {
        networks.entry(&address.network_id).or_default().lasting_address =
            Some(address.addr.clone());
    }
    networks
}

/// Returns the addresses of the removed service that had the name of this one.
pub(crate) fn of<'n>(network: &'n Network, service: &Service) -> Option<&'n FormerAddresses> {
    network.body.former_addresses.iter().find(|former| former.service_name == service.name())
}

/// Returns all addresses that a network remembers.
pub(crate) fn all(network: &Network) -> impl Iterator<Item = &String> {
    let services = network.body.former_addresses.iter();
    services.flat_map(|former| former.virtual_ip.iter().chain(&former.lasting_address))
}
