//! Wakes services that have been scaled to zero, when a proxy holds a request for them.

use std::sync::Arc;

use actors_state::store::{Error, Transaction, View};
use protocol::objects::Service;

/// Returns the service with this ID if it is autoscaled and has zero replicas. A request wakes no other
/// service.
pub(in crate::ingress) fn sleeping_service<'v>(
    view: &'v View,
    id: &str,
) -> Option<&'v Arc<Service>> {
    view.service(&id.into()).filter(|service| service.spec.is_asleep())
}

/// Scales a service to one task, unless the call of another node has woken it meanwhile.
pub(in crate::ingress) fn wake(tx: &mut Transaction, id: &str, now: i64) -> Result<(), Error> {
    let Some(service) = sleeping_service(tx, id) else { return Ok(()) };

    let mut service = Service::clone(service);
    service.autoscale(1, now, "a request is waiting");
    tx.update(service)
}
