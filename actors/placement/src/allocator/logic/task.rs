//! Allocation of tasks: a new task gets its network attachments and the endpoint of its service, and
//! becomes PENDING.

use prost_types::Timestamp;
use protocol::{
    id::NetworkId,
    objects::{List, Network, Service, Task, TaskState, TaskStatus},
    wire::{NetworkAttachment, NetworkAttachmentConfig, TaskSpec, endpoint::VirtualIp},
};

use super::{
    error::AllocationError,
    network::{attached_copy, exact_address, is_allocated, is_local, next_address},
    networks::{Networks, of_task},
    pools::Reservation,
    service,
};
use crate::lasting_address;

const PENDING: &str = "pending task scheduling";

/// Whether a task has not been allocated yet.
pub(crate) fn is_new(task: &Task) -> bool {
    task.status.state < TaskState::PENDING
}

/// Whether the allocator would give a new task of a service nothing but its [`pending_status`]. The task can then be
/// created with that status, which saves one of its four writes.
pub fn needs_no_allocation(service: &Service, spec: &TaskSpec) -> bool {
    spec.networks.is_empty() && service::has_no_resources(service)
}

/// The status of a task that is ready for the scheduler.
pub fn pending_status(now: Timestamp) -> TaskStatus {
    TaskStatus {
        timestamp: Some(now),
        state: TaskState::PENDING,
        message: PENDING.into(),
        ..TaskStatus::default()
    }
}

/// The task with its attachments, in state PENDING.
pub(crate) fn allocated(
    task: &Task,
    service: Option<&Service>,
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
    now: Timestamp,
) -> Result<Task, AllocationError> {
    if let Some(service) = service.filter(|service| !service::is_allocated(service, networks)) {
        let (service, why) = (service.id.clone(), service.allocation_error.clone());
        return Err(match why.is_empty() {
            true => AllocationError::Pending(service),
            false => AllocationError::Failed { service, why },
        });
    }
    let places = if task.networks.is_empty() {
        requested_attachments(task, service, networks, draft)?
    } else {
        complete_attachments(&task.networks, networks, draft)?
    };
    let status = pending_status(now);
    let endpoint = service.and_then(|service| service.endpoint.as_ref()).or(task.endpoint.as_ref());
    Ok(Task { status, endpoint: endpoint.cloned(), networks: places, ..task.clone() })
}

/// The attachments that the task and its service request, the ingress network first.
fn requested_attachments(
    task: &Task,
    service: Option<&Service>,
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
) -> Result<List<NetworkAttachment>, AllocationError> {
    let mut places = Vec::new();
    if service.is_some_and(service::needs_ingress) {
        let ingress = networks.ready(networks.ingress()?)?;
        places.push(attachment(ingress, &NetworkAttachmentConfig::default(), &[], draft)?);
    }
    let lasting =
        service.map_or(&[][..], |service| lasting_address::for_task(networks.view, service, task));
    for wish in of_task(task, service) {
        // Networks that do not exist are skipped.
        let id = NetworkId::from(&*wish.target);
        if networks.get(&id).is_some() {
            places.push(attachment(networks.ready(&id)?, wish, lasting, draft)?);
        }
    }
    Ok(places.into())
}

/// An attachment to a network, with a copy of the network object.
fn attachment(
    network: &Network,
    wish: &NetworkAttachmentConfig,
    lasting: &[VirtualIp],
    draft: &mut Reservation<'_>,
) -> Result<NetworkAttachment, AllocationError> {
    let addresses = match lasting.iter().find(|address| address.network_id == network.id.as_str()) {
        Some(address) if wish.addresses.is_empty() => vec![address.addr.clone()],
        Some(_) | None => addresses(network, &wish.addresses, draft)?,
    };

    Ok(NetworkAttachment {
        network: Some(attached_copy(network)),
        addresses,
        aliases: wish.aliases.clone(),
        driver_attachment_opts: wish.driver_attachment_opts.clone(),
    })
}

/// The requested addresses, or the next free one.
fn addresses(
    network: &Network,
    wished: &[String],
    draft: &mut Reservation<'_>,
) -> Result<Vec<String>, AllocationError> {
    if is_local(&network.body) {
        return Ok(Vec::new());
    }
    let wished: Vec<_> = wished.iter().filter(|address| !address.is_empty()).collect();
    if wished.is_empty() {
        return Ok(vec![next_address(network, draft)?]);
    }
    wished.into_iter().map(|address| exact_address(network, address, draft)).collect()
}

/// Completes the attachments that a task was created with. It keeps the addresses in them.
fn complete_attachments(
    places: &[NetworkAttachment],
    networks: Networks<'_>,
    draft: &mut Reservation<'_>,
) -> Result<List<NetworkAttachment>, AllocationError> {
    let mut all = Vec::new();
    for place in places {
        let mut place = place.clone();
        if let Some(network) = &mut place.network {
            let is_complete =
                is_allocated(network) && (is_local(network) || has_address(&place.addresses));
            if !is_complete {
                let known = networks.ready(&(&*network.id).into())?;
                *network = attached_copy(known);
                if !has_address(&place.addresses) {
                    place.addresses = addresses(known, &[], draft)?;
                }
            }
        }
        all.push(place);
    }
    Ok(all.into())
}

fn has_address(addresses: &[String]) -> bool {
    addresses.iter().any(|address| !address.is_empty())
}

/// The networks that a decision on a task depends on.
pub(crate) fn referenced_networks(task: &Task) -> impl Iterator<Item = NetworkId> + '_ {
    let networks = task.networks.iter().filter_map(|place| place.network.as_ref());
    networks.map(|network| (&*network.id).into())
}
