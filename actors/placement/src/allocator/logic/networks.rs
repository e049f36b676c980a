//! Looks up the networks that services and tasks request.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    id::NetworkId,
    objects::{Network, Service, Task},
    wire::{NetworkAttachmentConfig, ServiceSpec},
};

use super::{error::AllocationError, network::is_allocated};

/// The networks of a view.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Networks<'v> {
    pub(super) view: &'v View,
    ingress: Option<&'v NetworkId>,
}

/// The ingress network of a view: if there are several, the allocated one, else the first. Reads all
/// networks.
pub(crate) fn ingress_of(view: &View) -> Option<NetworkId> {
    let all = view.networks().filter(|network| network.body.is_ingress());
    let first = all.min_by_key(|network| (!is_allocated(&network.body), &network.id));
    first.map(|network| network.id.clone())
}

impl<'v> Networks<'v> {
    /// `ingress` is the result of [`ingress_of`] for the view.
    pub(crate) fn new(view: &'v View, ingress: Option<&'v NetworkId>) -> Self {
        Self { view, ingress }
    }

    pub(crate) fn get(&self, id: &NetworkId) -> Option<&'v Arc<Network>> {
        self.view.network(id)
    }

    /// The network, if it exists and is allocated.
    pub(crate) fn ready(&self, id: &NetworkId) -> Result<&'v Arc<Network>, AllocationError> {
        let network = self.get(id).ok_or_else(|| AllocationError::Network(id.clone()))?;
        match is_allocated(&network.body) {
            true => Ok(network),
            false => Err(AllocationError::Unallocated(id.clone())),
        }
    }

    /// The ID of the ingress network.
    pub(crate) fn ingress(&self) -> Result<&'v NetworkId, AllocationError> {
        self.ingress.filter(|id| self.get(id).is_some()).ok_or(AllocationError::Ingress)
    }
}

/// The networks that a service requests in its spec.
pub fn of_service(spec: &ServiceSpec) -> &[NetworkAttachmentConfig] {
    let of_tasks = spec.task.as_ref().map_or(&[][..], |task| &task.networks);
    #[expect(deprecated, reason = "older clients ask for the networks of a service in this field")]
    let of_service = &spec.networks;
    if of_tasks.is_empty() { of_service } else { of_tasks }
}

/// The networks that a task requests in its spec.
pub(crate) fn of_task<'t>(
    task: &'t Task,
    service: Option<&'t Service>,
) -> &'t [NetworkAttachmentConfig] {
    let networks = &task.spec.networks;
    match service {
        Some(service) if networks.is_empty() => {
            #[expect(deprecated, reason = "the same field of older clients")]
            let of_service = &service.spec.networks;
            of_service
        }
        Some(_) | None => networks,
    }
}
