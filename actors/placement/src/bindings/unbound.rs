//! Finds data of a slot that no binding records.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::{
    id::NodeId,
    image_volume::VolumeOwner,
    objects::{Service, Task},
    swarm::{ProjectData, ServiceImages},
};

use super::{MAIN, binding, copies, image_volumes};

/// Whether the slot of a task has volumes on a node that its image declares. With several replicas, no
/// binding records them.
pub(crate) fn has_image_volumes(view: &View, task: &Task, node: &NodeId) -> bool {
    let mut reports = view
        .tasks_in_slot(&task.service_id, task.slot)
        .filter(|other| other.node_id == *node)
        .filter_map(|other| other.status.container.as_ref()?.image_volumes.as_ref());

    let is_reported =
        reports.any(|volumes| !volumes.paths.is_empty()) && image_volumes::may_inherit(view, task);
    is_reported || slot_node(view, task).as_ref() == Some(node)
}

/// Returns the node on which the slot of a project's task has the volumes of its image, unless it is bound to them. This
/// outlasts the earlier tasks of the slot.
pub(crate) fn slot_node(view: &View, task: &Task) -> Option<NodeId> {
    let service = view.service(&task.service_id)?;
    if service.spec.binds_image_volumes() || !task.spec.instructions().keeps_image_volumes() {
        return None;
    }

    let known: ServiceImages = view.state(service.id.as_str())?;
    let last_node_id = known.slot_nodes.get(&task.slot)?;
    let volumes = image_volumes::kept(view, service, &task.spec, task.slot);

    Some(present_node(view, &volumes.first()?.name, last_node_id).as_str().into())
}

/// Whether a task waits for room on the node with the volumes of its image. An autoscaled service does not: it
/// would stop growing at a slot that it has had long ago.
pub(crate) fn awaits_room_on(view: &View, task: &Task, node: &NodeId) -> bool {
    let service = view.service(&task.service_id);
    let is_autoscaled = service.is_some_and(|service| service.spec.is_autoscaled());

    !is_autoscaled && slot_node(view, task).as_ref() == Some(node)
}

/// Returns the ID of the node on which each slot of a project's service has the volumes of its image.
pub fn slot_nodes(view: &View, service: &Service) -> BTreeMap<u64, String> {
    let known: ServiceImages = view.state(service.id.as_str()).unwrap_or_default();
    let volumes = image_volumes::kept_by_service(view, service);
    let Some(volume) = volumes.first() else { return BTreeMap::new() };

    let mut node_ids = BTreeMap::new();
    for (slot, last_node_id) in &known.slot_nodes {
        let owner = VolumeOwner::new(service.name(), *slot, service.id.as_str());
        let name = known.volume_at(owner, &volume.path);
        node_ids.insert(*slot, present_node(view, &name, last_node_id));
    }
    node_ids
}

/// Returns the [`slot_nodes`] of the removed services in the record of a project, by their names.
pub fn slot_nodes_of_removed(
    view: &View,
    record: &ProjectData,
) -> BTreeMap<String, BTreeMap<u64, String>> {
    let mut by_service = BTreeMap::new();

    for (service, recorded) in &record.slot_nodes {
        let Some(service_id) = record.next_service_id(service) else { continue };
        let Some(image) = record.images.get(service) else { continue };
        if view.service_named(service).is_some() {
            continue;
        }

        let mut node_ids = recorded.node_ids.clone();
        for (slot, node_id) in &mut node_ids {
            let owner = VolumeOwner::new(service, *slot, service_id);
            for path in &image.paths {
                *node_id = present_node(view, &owner.volume_at(path), node_id);
            }
        }
        by_service.insert(service.clone(), node_ids);
    }
    by_service
}

/// Returns the node on which a slot has last run, unless its volume was bound and has been moved away since.
fn present_node(view: &View, volume: &str, last_node_id: &str) -> String {
    match binding(view, volume, MAIN) {
        Some(main) if copies::is_superseded(view, volume, last_node_id) => main.node_id,
        Some(_) | None => last_node_id.to_owned(),
    }
}
