//! Lets the job of a `pre_start` hook share the volumes that the image of its service declares.

use actors_state::store::View;
use protocol::{
    image_volume::VolumeOwner,
    objects::{Service, Task, TaskState},
    swarm::HookVolumes,
};
use rollout::NAMESPACE_LABEL;

use super::{MAIN, binding, image_volumes};

/// Returns what the node of a hook needs to name the volumes. `None` for any other service.
pub fn of_hook(view: &View, job: &Service) -> Option<HookVolumes> {
    let in_spec = job.spec.compose.as_ref()?.hook_volumes.clone()?;
    let name = job.spec.hook_owner()?;
    let project = job.spec.label(NAMESPACE_LABEL)?;
    let mut record = view.project_data(project)?;
    let paths = record.images.remove(name).unwrap_or_default().paths;

    let Some(service) = view.service_named(name) else {
        let service_id = record.reserved_service_ids.remove(name)?;
        return Some(HookVolumes { service_id, slot: 1, paths, ..in_spec });
    };

    if service.spec.label(NAMESPACE_LABEL) != Some(project) {
        return None;
    }

    let tasks =
        view.tasks_of_service(&service.id).filter(|task| task.desired_state != TaskState::REMOVE);
    let slot = tasks.map(|task| task.slot).min().unwrap_or(1);
    Some(HookVolumes { service_id: service.id.to_string(), slot, paths, ..in_spec })
}

/// For the task of a hook, returns a volume of its service with the ID of the node that has it.
pub(super) fn bound_volume_of_service(view: &View, task: &Task) -> Option<(String, String)> {
    let name = task.hook_owner()?;
    let hook = of_hook(view, view.service(&task.service_id)?)?;
    let owner = VolumeOwner::new(name, hook.slot, &hook.service_id);

    let mut volumes = hook.paths.iter().map(|path| owner.volume_at(path));
    volumes.find_map(|volume| Some((volume.clone(), binding(view, &volume, MAIN)?.node_id)))
}

/// For the task of a service or of a later hook, returns a volume that the first hook has filled, with the ID of its node.
pub(super) fn volume_of_first_hook(view: &View, task: &Task) -> Option<(String, String)> {
    let service = task.hook_owner().unwrap_or(&task.service_annotations.name);
    let job = view.service_named(&format!("{service}-pre-start-1"))?;
    let hook = of_hook(view, job)?;

    let completed =
        view.tasks_of_service(&job.id).filter(|task| task.status.state == TaskState::COMPLETE);
    let last = completed.max_by_key(|task| task.created_index)?;
    let declared = image_volumes::report(last).into_iter().flat_map(|report| &report.paths);
    let path = hook.paths.iter().chain(declared).find(|path| !last.spec.has_mount_at(path))?;

    let volume = VolumeOwner::new(service, hook.slot, &hook.service_id).volume_at(path);
    Some((volume, last.node_id.to_string()))
}
