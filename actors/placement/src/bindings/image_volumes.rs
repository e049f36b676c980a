//! Which volumes a slot keeps in place of anonymous ones, above all those that its image declares.
//!
//! The spec of a Compose project asks for that. For any other service the leader decides it, and tells the node in
//! the assignment of each task, so that no spec changes.

use std::collections::BTreeMap;

use actors_state::store::View;
use protocol::{
    id::ServiceId,
    image_volume::VolumeOwner,
    objects::{Service, Task, TaskState},
    swarm::{KeptVolumes, ServiceImages},
    wire::TaskSpec,
};

pub use super::reports::report;
use super::{keeping, reports};

/// A volume that an image declares with `VOLUME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageVolume {
    pub name: String,
    /// Where the container has it.
    pub path: String,
}

/// Whether a spec of a service has local volumes: in its mounts, or because an image of the service has declared some.
pub fn has_local_volumes(view: &View, id: &ServiceId, spec: &TaskSpec) -> bool {
    let has_image_volumes = keeping::has_begun(view, id)
        && view.service(id).is_some_and(|service| keeping::is_possible(service, spec));

    has_image_volumes || spec.binding_mounts().next().is_some()
}

/// Returns the volumes of the image that outlast a task with this spec, whether or not its slot is bound to them.
/// Outside a project, the anonymous volumes of the spec are among them.
///
/// An image that has not run yet is taken to declare the same as the last one, so that its first task goes to the data.
pub fn kept(view: &View, service: &Service, spec: &TaskSpec, slot: u64) -> Vec<ImageVolume> {
    let Some(container) = spec.container() else { return Vec::new() };
    if !keeping::is_possible(service, spec) {
        return Vec::new();
    }

    let known = reports::known(view, service, slot);
    let own_image = known.images.iter().find(|image| image.name == container.image);
    let Some(image) = own_image.or(known.images.first()) else { return Vec::new() };

    let mut paths = Vec::from_iter(image.paths.iter().filter(|path| !spec.has_mount_at(path)));
    if !spec.instructions().keeps_image_volumes() {
        paths.extend(spec.anonymous_targets());
    }

    let owner = VolumeOwner::new(service.name(), slot, service.id.as_str());
    let volume =
        |path: &String| ImageVolume { name: known.volume_at(owner, path), path: path.clone() };
    paths.into_iter().map(volume).collect()
}

/// Returns the volumes that the lowest slot of a service keeps. That slot stands for all.
pub fn kept_by_service(view: &View, service: &Service) -> Vec<ImageVolume> {
    let Some(spec) = service.task_spec() else { return Vec::new() };
    let mut tasks = view.tasks_of_service(&service.id);
    let first = tasks.find(|task| task.desired_state != TaskState::REMOVE);

    kept(view, service, spec, first.map_or(1, |task| task.slot))
}

/// Whether a task gets the volumes that earlier tasks of its slot may have had.
pub(crate) fn may_inherit(view: &View, task: &Task) -> bool {
    let has_volumes = |service: &Service| !kept(view, service, &task.spec, task.slot).is_empty();

    task.spec.instructions().keeps_image_volumes()
        || view.service(&task.service_id).is_some_and(|service| has_volumes(service))
}

/// Whether a service is updated stop-first, whatever its spec says, because its old and new tasks share these volumes.
pub fn forbids_overlap(view: &View, service: &Service) -> bool {
    service.spec.has_start_first_order()
        && !service.task_spec().is_some_and(TaskSpec::allows_overlap)
        && !kept_by_service(view, service).is_empty()
}

/// Returns the volumes of the image to which a slot is bound, as to named ones.
pub fn bound(view: &View, service: &Service, spec: &TaskSpec, slot: u64) -> Vec<ImageVolume> {
    if !service.spec.binds_image_volumes() {
        return Vec::new();
    }

    let volumes = kept(view, service, spec, slot);
    let has_sticky = service.task_spec().is_some_and(TaskSpec::has_chosen_sticky);
    if has_sticky || is_remaining_slot(view, service, slot) { volumes } else { Vec::new() }
}

/// Whether a slot is that of the single replica, and not one that scaling down removes. It is slot 1, unless an
/// earlier scaling has kept another one.
fn is_remaining_slot(view: &View, service: &Service, slot: u64) -> bool {
    let is_filled = |slot| {
        view.tasks_in_slot(&service.id, slot).any(|task| task.desired_state != TaskState::REMOVE)
    };

    slot == 1 || (is_filled(slot) && !is_filled(1))
}

/// Returns what the assignment of a task says about these volumes; `None` if its spec says all.
pub fn for_assignment(view: &View, task: &Task) -> Option<KeptVolumes> {
    let service = view.service(&task.service_id)?;
    let may_keep = service.spec.binds_image_volumes() || keeping::has_begun(view, &service.id);
    if !may_keep || !task.has_slot() {
        return None;
    }
    let is_in_spec = task.spec.instructions().keeps_image_volumes();

    let adopted_names = adopted_names(&reports::known(view, service, task.slot), task.slot);
    let is_adopted = |name: &String| adopted_names.values().any(|adopted| adopted == name);
    let own_names =
        Vec::from_iter(report(task).into_iter().flat_map(|report| report.generated_names.values()));

    // The anonymous volumes of an earlier task go with its container, unless the slot has adopted them.
    let is_kept = if !own_names.is_empty() {
        own_names.into_iter().any(is_adopted)
    } else if is_in_spec {
        !adopted_names.is_empty()
    } else {
        keeping::applies(view, service, &task.spec)
    };
    is_kept.then_some(KeptVolumes { adopted_names })
}

fn adopted_names(known: &ServiceImages, slot: u64) -> BTreeMap<String, String> {
    let of_slot = known.adopted_volumes.iter().filter(|volume| volume.slot == slot);
    of_slot.map(|volume| (volume.path.clone(), volume.name.clone())).collect()
}
