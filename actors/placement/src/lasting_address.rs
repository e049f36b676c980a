//! Which services have an address that passes from each task to the next, and which task holds it.

use std::sync::Arc;

use actors_state::store::View;
use protocol::{
    objects::{Node, Service, Task, TaskState},
    release::NodeProgram,
    wire::{Mount, endpoint::VirtualIp, node_status::State},
};

use crate::{
    lasting::{has_one_replica, is_group_member},
    lost::is_lost,
    pull::needs_image,
    singleton::is_live,
};

/// Whether a service of a project is a server with data or peers, and runs one task at a time.
pub fn qualifies(service: &Service) -> bool {
    let spec = &service.spec;
    if !spec.is_of_project() || !needs_image(service) {
        return false;
    }

    let tasks_overlap = spec.has_start_first_order() || spec.uses_canaries();
    let has_data =
        spec.container().is_some_and(|container| container.mounts.iter().any(Mount::holds_data));

    has_one_replica(service) && !tasks_overlap && (has_data || is_group_member(service))
}

/// Whether all nodes can deal with two tasks that have one address.
pub fn is_supported(view: &View) -> bool {
    !view.nodes().any(|node| is_obstacle(node))
}

/// Whether a node keeps the cluster from having lasting addresses.
pub(crate) fn is_obstacle(node: &Node) -> bool {
    // A restored backup lists nodes that never return.
    let is_retired_and_present = node.is_retired() && node.status.state() != State::Down;

    node.program() == NodeProgram::Docker || is_retired_and_present
}

/// Returns the addresses that the allocator has reserved for a service.
pub fn reserved(service: &Service) -> &[VirtualIp] {
    service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.lasting_addresses)
}

/// Returns the addresses that a new task takes over. It gets none if it may have to run beside another task.
pub(crate) fn for_task<'s>(view: &View, service: &'s Service, task: &Task) -> &'s [VirtualIp] {
    if !qualifies(service) || !is_supported(view) {
        return &[];
    }

    let mut others =
        view.tasks_of_service(&service.id).filter(|other| other.id != task.id && should_run(other));
    let waits_for =
        |other: &Task| other.slot == task.slot && task.desired_state < TaskState::RUNNING;
    if others.all(|other| waits_for(other)) { reserved(service) } else { &[] }
}

fn should_run(task: &Task) -> bool {
    task.desired_state <= TaskState::COMPLETE
}

/// Returns the address of a task in a network.
pub(crate) fn address_in<'t>(task: &'t Task, network_id: &str) -> Option<&'t String> {
    let mut attachments = task.networks.iter();
    let attachment = attachments.find(|attachment| {
        attachment.network.as_ref().is_some_and(|network| network.id == network_id)
    })?;
    attachment.addresses.first()
}

fn has(task: &Task, address: &VirtualIp) -> bool {
    address_in(task, &address.network_id) == Some(&address.addr)
}

/// Returns the tasks that have not ended and have a lasting address of `task`, which may be among them.
pub fn claimants<'v>(view: &'v View, task: &Task) -> Vec<&'v Arc<Task>> {
    // A task from before the reservation lacks it, and the task of a removed service has the only copy.
    let of_service = view.service(&task.service_id).map_or(&[][..], |service| reserved(service));
    let of_task = task.endpoint.iter().flat_map(|endpoint| &endpoint.lasting_addresses);
    let own = Vec::from_iter(of_task.chain(of_service).filter(|address| has(task, address)));
    if own.is_empty() {
        return Vec::new();
    }

    let live = view.tasks_of_service(&task.service_id).filter(|other| is_live(other));
    live.filter(|other| own.iter().any(|address| has(other, address))).collect()
}

/// Whether the routers must not learn of a task, because another task holds its address (LAST-3).
///
/// The oldest task holds the address until it has ended, or is lost and replaced. Only a holder can become READY, so a
/// successor that has come this far keeps the address if the lost node returns. If all tasks are lost and replaced,
/// one of them is still the only holder.
pub fn is_held_by_other(view: &View, task: &Task) -> bool {
    let mut candidates = claimants(view, task);
    candidates.sort_by_key(|claimant| claimant.created_index);

    let is_abandoned = |claimant: &Task| !should_run(claimant) && is_lost(view, claimant);
    if !candidates.iter().all(|claimant| is_abandoned(claimant)) {
        candidates.retain(|claimant| !is_abandoned(claimant));
    }

    let newest_prepared =
        candidates.iter().rfind(|claimant| claimant.status.state >= TaskState::READY);
    let holder = newest_prepared.or(candidates.first());
    holder.is_some_and(|holder| holder.id != task.id) && !injected_bug!(AddressHeldTwice)
}

#[cfg(test)]
mod tests {
    use protocol::{
        release::Release,
        wire::{self, NodeDescription, NodeRole},
    };

    use super::*;

    fn node(role: NodeRole, description: NodeDescription) -> Node {
        wire::Node { role: role.into(), description: Some(description), ..Default::default() }
            .into()
    }

    #[test]
    fn docker_and_retired_workers_prevent_lasting_addresses() {
        let docker = || NodeDescription { engine: Some(Default::default()), ..Default::default() };
        let retired = || NodeDescription::of_swarmd(Release::of("0.5.0"));

        assert!(is_obstacle(&node(NodeRole::Worker, docker())));
        assert!(is_obstacle(&node(NodeRole::Manager, docker())));
        assert!(is_obstacle(&node(NodeRole::Worker, retired())));
        let mut lost = node(NodeRole::Worker, retired());
        lost.status.set_state(State::Down);
        assert!(!is_obstacle(&lost));
        assert!(!is_obstacle(&node(NodeRole::Worker, NodeDescription::of_swarmd(Release::own()))));
    }
}
