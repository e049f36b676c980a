//! Warns where the data in a volume that an image declares is not where an operator would expect it.

use std::sync::Arc;

use actors_loops::orchestrator::task::is_wanted;
use actors_placement::bindings::{
    MAIN, binding,
    image_volumes::{self, ImageVolume, report},
    remedies::node_argument,
    users_on,
};
use actors_state::store::View;
use protocol::{
    objects::{Service, Task},
    remedy,
    swarm::Sticky,
    wire::Mount,
};

/// Returns the warnings about the volumes of a service's image. The first slot stands for all.
pub(crate) fn of_service(view: &View, service: &Service) -> Vec<String> {
    let mut warnings = Vec::from_iter(changed_order(view, service));
    if service.spec.binds_image_volumes() {
        warnings.extend(dropped_by_update(view, service));
        warnings.extend(lost_with_task(view, service));
    } else {
        warnings.extend(unbound_by_scaling(view, service));
        warnings.extend(started_elsewhere(view, service));
    }
    warnings.extend(outdated_by_scaling(view, service));
    warnings
}

/// Names a replica of a project whose task has started on another node than the one before it, as after the loss of a node.
fn started_elsewhere(view: &View, service: &Service) -> Option<String> {
    let has_run = |task: &&Arc<Task>| {
        task.running_since != 0 && task.spec.instructions().keeps_image_volumes()
    };

    let wanted =
        view.tasks_of_service(&service.id).filter(|task| task.slot != 0 && is_wanted(task));
    for task in wanted.filter(has_run) {
        let in_slot = view.tasks_in_slot(&service.id, task.slot).filter(has_run);
        let earlier = in_slot.filter(|other| other.created_index < task.created_index);
        let Some(last) = earlier.max_by_key(|other| other.created_index) else { continue };

        if last.node_id != task.node_id
            && let Some(volume) = image_volumes::kept(view, service, &last.spec, last.slot).first()
        {
            return Some(format!(
                "replica {} has started without its data in {}, which stays on {} in volume {}: \
                 with `sticky: require` under x-swarm, replicas wait for the volumes of their image",
                task.slot,
                volume.path,
                view.node_name(last.node_id.as_str()),
                volume.name
            ));
        }
    }
    None
}

/// Warns if the last update has brought back a replica whose anonymous volume hides the files of the present image. Only
/// a deployment or a rollback of the project can renew that volume.
fn outdated_by_scaling(view: &View, service: &Service) -> Option<String> {
    let spec = &*service.spec;
    let previous = service.previous_spec.as_deref()?;
    if spec.mode == previous.mode || !spec.is_of_project() {
        return None;
    }

    let record = view.project_data(&spec.facts().project)?;
    let filled = record.filled_paths.get(spec.name())?;
    let is_outdated = |mount: &&Mount| {
        spec.volumes_in_slots(mount).iter().any(|volume| {
            record.first_images.contains_key(volume)
                && spec.is_outdated_for_new_replica(mount, volume, &record, Some(previous))
        })
    };

    let mounts = spec.renewable_mounts(&record).into_iter();
    let mount = mounts.filter(|mount| filled.paths.contains(&mount.target)).find(is_outdated)?;
    Some(format!(
        "a new replica has the files of an earlier image in {}: to get the present ones, run \
         `swarmctl up -V` with the name of the service",
        mount.target
    ))
}

/// Says why a service does not get the order start-first that its spec has.
fn changed_order(view: &View, service: &Service) -> Option<String> {
    if !image_volumes::forbids_overlap(view, service) {
        return None;
    }

    let volume = image_volumes::kept_by_service(view, service).into_iter().next()?;
    Some(format!(
        "it is updated stop-first, because with start-first two tasks would write to the volume \
         at {}; if that is safe, use --allow-overlap, or allow_overlap: true under x-swarm",
        volume.path
    ))
}

/// Warns if the last update has added replicas, and so has freed the first one from the volumes of its image.
fn unbound_by_scaling(view: &View, service: &Service) -> Option<String> {
    if !service.previous_spec.as_ref()?.binds_image_volumes() {
        return None;
    }

    let volumes = image_volumes::kept(view, service, service.task_spec()?, 1);
    let volume = volumes.iter().find(|volume| binding(view, &volume.name, MAIN).is_some())?;
    Some(format!(
        "each replica has separate data in {}, a volume of its image, and none waits for that \
         data any more: if it matters, return to one replica, or set `sticky: require`",
        volume.path
    ))
}

/// Warns of each volume that the last update has taken away, by another image or by a mount at the same path.
fn dropped_by_update(view: &View, service: &Service) -> Vec<String> {
    let previous = service.previous_spec.as_ref().and_then(|spec| spec.task.as_ref());
    let Some((previous, current)) = previous.zip(service.task_spec()) else { return Vec::new() };
    let slot = view.tasks_of_service(&service.id).next().map_or(1, |task| task.slot);

    let remaining = image_volumes::kept(view, service, current, slot);
    let mut dropped = image_volumes::kept(view, service, previous, slot);
    dropped.retain(|volume| !remaining.contains(volume));

    // A compose file that begins to declare the path mounts the same volume by its name.
    dropped.retain(|volume| {
        let mount = current.mount_around(&volume.path);
        let is_same = mount.is_some_and(|mount| mount.first_volume() == volume.name);
        !is_same || !current.has_mount_at(&volume.path)
    });

    let describe = |ImageVolume { name, path }| {
        let main = binding(view, &name, MAIN)?;
        Some(format!(
            "since the last update, {path} no longer has the data of volume {name}, which stays \
             on {}: unless you have copied that data, undo the update, or read it with {command}",
            view.node_name(&main.node_id),
            command = remedy::export_volume(&name)
        ))
    };
    dropped.into_iter().filter_map(describe).collect()
}

/// Warns if a task has anonymous volumes. With `sticky: prefer`, the operator has accepted empty volumes.
fn lost_with_task(view: &View, service: &Service) -> Option<String> {
    if service.task_spec()?.sticky() == Sticky::Prefer {
        return None;
    }

    let task = view.tasks_of_service(&service.id).find(|task| is_wanted(task))?;
    let paths = &report(task)?.anonymous_paths;
    let is_adopted = !image_volumes::kept(view, service, &task.spec, task.slot).is_empty();
    if paths.is_empty() || is_adopted {
        return None;
    }

    Some(format!(
        "the image declares {} as a volume, whose data the next task does not get: if it matters, \
         copy it out of the container, and name a volume for that path in the compose file",
        paths.join(" and ")
    ))
}

/// Names the paths that the archive of a copy lacks, because an image declares separate volumes below its mount.
pub(crate) fn of_export(view: &View, volume: &str, node: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for user in users_on(view, volume, node) {
        let Some(spec) = user.service.task_spec() else { continue };

        for ImageVolume { name, path } in image_volumes::kept(view, &user.service, spec, user.slot)
        {
            let outer = spec.mount_around(&path).and_then(|mount| user.source_of(mount));
            if outer.as_deref() == Some(volume) {
                warnings.push(format!(
                    "the archive lacks {path} of {}, which its image declares as a separate \
                     volume: also run {command}",
                    user.name,
                    command = remedy::export_volume_on(&name, node_argument(view, node))
                ));
            }
        }
    }
    warnings
}
