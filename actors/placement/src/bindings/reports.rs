//! Combines what the store has about the volumes of a service's images with what its tasks have reported since.
//!
//! The binder stores the result, because tasks are deleted. Decisions do not wait for that write: the report of a
//! crash may be the first one, and the next task is placed at once.

use std::{cmp::Reverse, path::Path};

use actors_state::store::View;
use protocol::{
    image_volume::{PATHS_MAX, is_generated_name, is_usable_path},
    objects::{Service, Task},
    swarm::{AdoptedVolume, DeclaredVolumes, ReportedImage, ServiceImages},
};

use super::keeping;

/// How many images of a service are remembered, for rollbacks.
const IMAGES_MAX: usize = 8;

/// How many anonymous volumes the slots of one service can adopt.
const ADOPTED_MAX: usize = 256;

/// The highest slot whose node is remembered.
const SLOTS_MAX: u64 = 256;

/// Returns what the node of a task has reported about the volumes of its image.
pub fn report(task: &Task) -> Option<&DeclaredVolumes> {
    task.status.container.as_ref()?.image_volumes.as_deref()
}

/// Returns the images and the adopted volumes of a service, with the newest report from a slot.
pub fn known(view: &View, service: &Service, slot: u64) -> ServiceImages {
    let mut known: ServiceImages = view.state(service.id.as_str()).unwrap_or_default();

    let usable = view.tasks_in_slot(&service.id, slot).filter(|task| has_usable_report(task));
    let Some(task) = usable.max_by_key(|task| task.created_index) else { return known };
    let Some((declared, container)) = report(task).zip(task.spec.container()) else { return known };

    let has_volumes = !declared.paths.is_empty()
        || !declared.generated_names.is_empty()
        || task.spec.anonymous_targets().next().is_some();
    let is_kept = || {
        task.spec.instructions().keeps_image_volumes()
            || service.task_spec().is_some_and(|spec| keeping::applies(view, service, spec))
    };
    if (known.images.is_empty() && !has_volumes) || !is_kept() {
        return known;
    }

    let image = ReportedImage {
        name: container.image.clone(),
        // The limits are applied again, so that a faulty node cannot fill the store.
        paths: DeclaredVolumes::new(&declared.paths).paths,
        task_index: task.created_index,
    };
    let is_first_with_volumes = known.images.is_empty();
    add_image(&mut known, image);

    // Nothing is stored while no image has volumes. A rollback must still know that the earlier images lack them.
    if is_first_with_volumes {
        let tasks = view.tasks_in_slot(&service.id, slot);
        let earlier = tasks.filter(|other| other.created_index < task.created_index);
        for image in earlier.filter_map(|other| image_without_volumes(other)) {
            add_image(&mut known, image);
        }
    }

    adopt_volumes(&mut known, slot, declared);
    if has_written_to_image_volumes(task, declared) && (1..=SLOTS_MAX).contains(&slot) {
        known.slot_nodes.insert(slot, task.node_id.to_string());
    }
    known
}

/// Whether a task of a project has run with a volume of its image.
fn has_written_to_image_volumes(task: &Task, declared: &DeclaredVolumes) -> bool {
    task.running_since != 0
        && task.spec.instructions().keeps_image_volumes()
        && declared.paths.iter().any(|path| !task.spec.has_mount_at(path))
}

/// Returns the image of a task if the task has reported that it declares no volume.
fn image_without_volumes(task: &Task) -> Option<ReportedImage> {
    let container = task.spec.container()?;

    report(task)?.paths.is_empty().then(|| ReportedImage {
        name: container.image.clone(),
        paths: Vec::new(),
        task_index: task.created_index,
    })
}

/// Whether a task has reported volumes that the next one can mount. In a project, the spec must have asked for that.
fn has_usable_report(task: &Task) -> bool {
    let Some(declared) = report(task) else { return false };
    if task.spec.instructions().keeps_image_volumes() {
        return declared.anonymous_paths.is_empty();
    }

    // The statuses that earlier releases have stored lack the names.
    let has_name = |path: &String| declared.generated_name_at(path).is_some();
    !task.is_of_project() && declared.anonymous_paths.iter().all(has_name)
}

fn add_image(known: &mut ServiceImages, reported: ReportedImage) {
    let repeats =
        |image: &ReportedImage| image.name == reported.name && image.paths == reported.paths;
    // A tag can stand for other content in a later task.
    let outdates = |image: &ReportedImage| {
        image.name == reported.name && image.task_index >= reported.task_index
    };
    if known.images.first().is_some_and(repeats) || known.images.iter().any(outdates) {
        return;
    }

    known.images.retain(|image| image.name != reported.name);
    known.images.push(reported);
    known.images.sort_by_key(|image| Reverse(image.task_index));
    known.images.truncate(IMAGES_MAX);
}

/// Makes the anonymous volumes of a slot's newest container those of the slot.
fn adopt_volumes(known: &mut ServiceImages, slot: u64, declared: &DeclaredVolumes) {
    let names = declared.generated_names.iter();
    let valid = names.filter(|(path, name)| is_usable_path(path) && is_generated_name(name));

    for (path, name) in valid.take(PATHS_MAX) {
        let is_replaced =
            |old: &AdoptedVolume| old.slot == slot && Path::new(&old.path) == Path::new(path);

        if let Some(position) = known.adopted_volumes.iter().position(is_replaced) {
            known.adopted_volumes[position].name.clone_from(name);
        } else if known.adopted_volumes.len() < ADOPTED_MAX {
            known.adopted_volumes.push(AdoptedVolume {
                slot,
                path: path.clone(),
                name: name.clone(),
            });
        }
    }
}
