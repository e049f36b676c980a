//! Networks that tasks are attached to. No call changes one.

use std::sync::Arc;

use actors_security::bootstrap::PREDEFINED_LABEL;
use actors_state::store::{Transaction, View};
use protocol::{
    id::{NetworkId, ServiceId},
    objects::{Kind, Network, Task, TaskState},
    wire::{self, NetworkAttachmentConfig, ServiceSpec},
};

use super::service::{ingress_network, publishes_ingress};
use crate::control::{Error, validate::ValidNetwork};

/// Returns a network by its ID.
pub fn get<'a>(view: &'a View, id: &str) -> Result<&'a Arc<Network>, Error> {
    if id.is_empty() {
        return Err(Error::incomplete());
    }
    view.network(&NetworkId::from(id)).ok_or_else(|| Error::not_found("network", id))
}

/// Creates a network under a new ID. The allocator assigns its addresses afterwards.
pub fn create(
    transaction: &mut Transaction,
    id: &NetworkId,
    valid: ValidNetwork,
) -> Result<(), Error> {
    let (id, spec) = (id.to_string(), Some(valid.into_spec()));
    let network = wire::Network { id, spec, ..wire::Network::default() };
    if network.is_ingress()
        && let Some(ingress) = ingress_network(transaction)
    {
        let text = format!("ingress network ({}) is already present", ingress.id);
        return Err(Error::AlreadyExists(text));
    }
    Ok(transaction.create(Network::from(network))?)
}

/// Checks that a network can be removed and that no task uses it. All tasks are read, so this comes
/// before the transaction of [`remove`].
pub fn check_unused(view: &View, id: &str) -> Result<(), Error> {
    check_removable(view, id)?;
    // `docker stack rm` does not wait until the tasks of its removed services are told to stop.
    let is_wanted = |task: &&Arc<Task>| {
        task.service_id.as_str().is_empty() || view.service(&task.service_id).is_some()
    };
    check_tasks(view.tasks().filter(is_wanted), id)
}

fn check_tasks<'a>(mut tasks: impl Iterator<Item = &'a Arc<Task>>, id: &str) -> Result<(), Error> {
    let user = tasks.find(|task| {
        task.desired_state <= TaskState::RUNNING
            && task.status.state <= TaskState::RUNNING
            && contains(&task.spec.networks, id)
    });
    match user {
        Some(task) => Err(in_use(id, "task", task.id.as_str())),
        None => Ok(()),
    }
}

/// Removes a network that no service and no attachment uses.
pub fn remove(transaction: &mut Transaction, id: &str) -> Result<(), Error> {
    check_removable(transaction, id)?;
    check_tasks(transaction.tasks_of_service(&ServiceId::default()), id)?;
    Ok(transaction.remove(Kind::Network, NetworkId::from(id).as_id())?)
}

/// Checks that a network is no predefined one, and that no service uses it.
fn check_removable(view: &View, id: &str) -> Result<(), Error> {
    let network = get(view, id)?;
    let annotations = network.body.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let label = annotations.and_then(|annotations| annotations.labels.get(PREDEFINED_LABEL));
    if label.is_some_and(|value| value == "true") {
        let name = network.name();
        return Err(Error::FailedPrecondition(format!(
            "network {id} ({name}) is a swarm predefined network and cannot be removed"
        )));
    }
    if network.body.is_ingress() {
        return match view.services().find(|service| publishes_ingress(&service.spec)) {
            Some(service) => Err(Error::FailedPrecondition(format!(
                "ingress network cannot be removed because service {} depends on it",
                service.id
            ))),
            None => Ok(()),
        };
    }
    match view.services().find(|service| contains(networks(&service.spec), id)) {
        Some(service) => Err(in_use(id, "service", service.id.as_str())),
        None => Ok(()),
    }
}

fn in_use(id: &str, kind: &str, user: &str) -> Error {
    Error::FailedPrecondition(format!("network {id} is in use by {kind} {user}"))
}

/// The networks of a service. Old clients set them in a field of their own.
#[expect(deprecated, reason = "the field of old clients")]
pub fn networks(spec: &ServiceSpec) -> &[NetworkAttachmentConfig] {
    let of_tasks = spec.task.as_ref().map_or(&[][..], |task| &task.networks);
    if of_tasks.is_empty() { &spec.networks } else { of_tasks }
}

fn contains(networks: &[NetworkAttachmentConfig], id: &str) -> bool {
    networks.iter().any(|network| network.target == id)
}
