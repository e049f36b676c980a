//! Chooses the ID of a new service of a project. The names of the volumes of its image contain that ID, and the volumes
//! can be older than the service: its `pre_start` hooks fill them, or it has left them when it was removed.

use actors_placement::bindings::{MAIN, binding};
use actors_state::store::{Error, Transaction};
use protocol::{
    id::ServiceId,
    image_volume::{VolumeOwner, is_generated_name},
    objects::{Task, TaskState},
    swarm::{AdoptedVolume, ProjectData, ReportedImage, ServiceImages},
    wire::ServiceSpec,
};
use rand::Rng;
use rollout::NAMESPACE_LABEL;

/// If a spec is that of a hook that shares these volumes, reserves an ID for its service, unless that has one.
pub(super) fn reserve_for_hook(
    tx: &mut Transaction,
    job: &ServiceSpec,
    random: &mut impl Rng,
) -> Result<(), Error> {
    let shares_volumes = job.compose.as_ref().is_some_and(|compose| compose.hook_volumes.is_some());
    let Some(service) = job.hook_owner().filter(|_| shares_volumes) else { return Ok(()) };
    let Some((project, mut record)) = record_of(tx, job) else { return Ok(()) };

    if tx.service_named(service).is_some() || record.reserved_service_ids.contains_key(service) {
        return Ok(());
    }
    record.reserved_service_ids.insert(service.to_owned(), ServiceId::random(random).to_string());
    tx.put_project_data(project, Some(&record))
}

/// Returns the ID for a new service, and ends its reservation. The service gets the volumes that it has left.
pub(super) fn take(
    tx: &mut Transaction,
    spec: &ServiceSpec,
    random: &mut impl Rng,
) -> Result<ServiceId, Error> {
    let Some((project, mut record)) = record_of(tx, spec) else {
        return Ok(ServiceId::random(random));
    };

    let reserved = record.reserved_service_ids.remove(spec.name());
    if reserved.is_some() {
        tx.put_project_data(project, Some(&record))?;
    }

    // An ID may come from the name of a volume on a node, and must not lead to the tasks of another service.
    let reserved = reserved.map(|id| ServiceId::from(id.as_str()));
    let unused = reserved.filter(|id| tx.service(id).is_none());
    let id = unused.unwrap_or_else(|| ServiceId::random(random));

    disown_earlier_tasks(tx, &id)?;
    if let Some(images) = left_volumes(tx, spec, &id, &record) {
        tx.put_state(id.as_str(), &images)?;
    }
    Ok(id)
}

/// Has the remaining tasks of a removed service deleted, before they could pass for those of the new one.
fn disown_earlier_tasks(tx: &mut Transaction, id: &ServiceId) -> Result<(), Error> {
    let remaining = tx.tasks_of_service(id).filter(|task| task.desired_state != TaskState::REMOVE);
    let removed = Vec::from_iter(
        remaining.map(|task| Task { desired_state: TaskState::REMOVE, ..Task::clone(task) }),
    );

    removed.into_iter().try_for_each(|task| tx.update(task))
}

/// Returns what no task of a new service has reported yet, so that its first one goes to the node with the data. `None`
/// if no volume of its image is bound or recorded, and no slot has a recorded node. A volume that a deployment has found on
/// a node is only recorded.
fn left_volumes(
    tx: &Transaction,
    spec: &ServiceSpec,
    id: &ServiceId,
    record: &ProjectData,
) -> Option<ServiceImages> {
    let container = spec.container()?;
    let paths = record.images.get(spec.name())?.paths.clone();

    let adopted = record.image_uses(spec.name()).filter(|one| is_generated_name(&one.location));
    let adopted_volumes = adopted
        .map(|one| AdoptedVolume { slot: 1, path: one.target.clone(), name: one.location.clone() })
        .collect();
    let image = ReportedImage { name: container.image.clone(), paths, task_index: 0 };
    let slot_nodes = record.slot_nodes.get(spec.name()).cloned().unwrap_or_default().node_ids;
    let known = ServiceImages { images: vec![image], adopted_volumes, slot_nodes };

    let owner = VolumeOwner::new(spec.name(), 1, id.as_str());
    let mut volumes = known.images[0].paths.iter().map(|path| known.volume_at(owner, path));
    let is_recorded = |volume: &str| record.uses.iter().any(|one| one.location == volume);
    let has_data =
        volumes.any(|volume| binding(tx, &volume, MAIN).is_some() || is_recorded(&volume));
    (has_data || !known.slot_nodes.is_empty()).then_some(known)
}

fn record_of<'s>(tx: &Transaction, spec: &'s ServiceSpec) -> Option<(&'s str, ProjectData)> {
    let project = spec.label(NAMESPACE_LABEL)?;
    Some((project, tx.project_data(project)?))
}
