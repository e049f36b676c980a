//! Which volumes the image of a slot declares, as far as the tasks of its service have reported them.

use actors_state::store::View;
use protocol::{
    id::ServiceId,
    image_volume::VolumeOwner,
    objects::{Service, Task, TaskState},
    swarm::{DeclaredVolumes, ServiceImages},
    wire::TaskSpec,
};

/// A volume that an image declares with `VOLUME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageVolume {
    pub name: String,
    /// Where the container has it.
    pub path: String,
}

/// Returns what the node of a task has reported about the volumes of its image.
pub fn report(task: &Task) -> Option<&DeclaredVolumes> {
    task.status.container.as_ref()?.image_volumes.as_deref()
}

/// Whether a spec of a service has local volumes: in its mounts, or because an image of the service has declared some.
pub fn has_local_volumes(view: &View, service: &ServiceId, spec: &TaskSpec) -> bool {
    let has_image_volumes = spec.instructions().keeps_image_volumes()
        && view.state_version::<ServiceImages>(service.as_str()).is_some();

    has_image_volumes || spec.binding_mounts().next().is_some()
}

/// Returns the volumes of the image that outlast a task with this spec, whether or not its slot is bound to them.
///
/// An image that has not run yet is taken to declare the same as the last one, so that its first task goes to the data.
pub fn kept(view: &View, service: &Service, spec: &TaskSpec, slot: u64) -> Vec<ImageVolume> {
    let Some(container) = spec.container() else { return Vec::new() };
    if !container.instructions().keeps_image_volumes() {
        return Vec::new();
    }

    let ServiceImages { images } = view.state(service.id.as_str()).unwrap_or_default();
    let own_image = images.iter().find(|image| image.name == container.image);
    let Some(image) = own_image.or(images.first()) else { return Vec::new() };

    let owner = VolumeOwner::new(service.name(), slot, service.id.as_str());
    let paths = image.paths.iter().filter(|path| !spec.has_mount_at(path));
    paths.map(|path| ImageVolume { name: owner.volume_at(path), path: path.clone() }).collect()
}

/// Returns the volumes of the image to which a slot is bound, as to named ones.
pub fn bound(view: &View, service: &Service, spec: &TaskSpec, slot: u64) -> Vec<ImageVolume> {
    let volumes = kept(view, service, spec, slot);
    if volumes.is_empty() || !service.spec.binds_image_volumes() {
        return Vec::new();
    }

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
