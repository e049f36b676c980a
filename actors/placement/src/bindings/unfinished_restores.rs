//! Keeps tasks from starting on places of which a restore has replaced only some.
//!
//! A hold ends with its client or its leader. The mark `UnfinishedRestore` stays until a restore completes, or an admin
//! chooses the data or gives it up.

use actors_state::store::View;
use protocol::{
    objects::Task,
    reason::{Sentence, StatusReason},
    remedy,
    swarm::{LocalVolume, ProjectPath, UnfinishedRestore},
    template::expand,
};

use super::{
    VolumeUser, binding, hook_volumes, key, pinned::pinned_service, record,
    remedies::node_argument, sharing::followed_copy, user::slot_context,
};

/// Returns the key of the mark for the copy of a volume on a node.
pub fn volume_key(volume: &str, node: &str) -> String {
    key(volume, node)
}

/// Returns the key of the mark for a path. It names no node, because the path may change its node during the restore.
pub fn path_key(path: &ProjectPath) -> String {
    path.name()
}

/// Returns the archives whose restore is unfinished.
pub fn archive_ids(view: &View) -> Vec<String> {
    view.all_states::<UnfinishedRestore>().map(|mark| mark.archive_id).collect()
}

/// Says why a listed copy or path must be neither saved nor moved; `None` if it has no mark.
pub fn describe_copy(view: &View, copy: &LocalVolume) -> Option<String> {
    match &copy.project_path {
        Some(path) => describe_path(view, path),
        None => describe_volume(view, &copy.name, &copy.node_id),
    }
}

/// Says why a task must wait; `None` if none of its places has a mark.
pub fn describe_wait(view: &View, task: &Task) -> Option<Sentence> {
    if injected_bug!(UnfinishedRestoreIgnored) {
        return None;
    }

    // Most clusters have no mark, and need no record to be decoded.
    view.states::<UnfinishedRestore>("").next()?;

    let why = describe_paths_of(view, task).or_else(|| describe_volumes_of(view, task))?;
    Some(Sentence::new(StatusReason::DataAwaited, why))
}

fn describe_paths_of(view: &View, task: &Task) -> Option<String> {
    let pinned = pinned_service(view, view.service(&task.service_id)?)?;
    pinned.paths.iter().find_map(|path| describe_path(view, path))
}

fn describe_volumes_of(view: &View, task: &Task) -> Option<String> {
    if let Some((volume, node)) = hook_volumes::bound_volume_of_service(view, task)
        && let Some(why) = describe_volume(view, &volume, &node)
    {
        return Some(why);
    }

    let Some(user) = VolumeUser::of(view, task) else { return describe_own_node(view, task) };
    user.volumes.iter().find_map(|volume| {
        let name = &volume.name;
        let own = binding(view, name, &user.name);
        let followed = followed_copy(view, &user, &task.spec, volume);

        // A job has no data of its own.
        let bound = if user.is_job() { followed.or(own) } else { own.or(followed) }?;
        describe_volume(view, name, &bound.node_id)
    })
}

/// A global task has no bindings. It mounts the copies on the node for which it was created.
fn describe_own_node(view: &View, task: &Task) -> Option<String> {
    let service = view.service(&task.service_id)?;
    let context = slot_context(service, &task.service_annotations, task.slot);

    task.spec.binding_mounts().find_map(|mount| {
        let volume = expand(&mount.source, &context).ok()?;
        describe_volume(view, &volume, task.node_id.as_str())
    })
}

fn describe_path(view: &View, path: &ProjectPath) -> Option<String> {
    view.state_version::<UnfinishedRestore>(&path_key(path))?;
    Some(describe(view, &path.key, &path.name(), &path.node_id))
}

fn describe_volume(view: &View, volume: &str, node: &str) -> Option<String> {
    view.state_version::<UnfinishedRestore>(&volume_key(volume, node))?;
    Some(describe(view, &format!("volume {volume}"), volume, node))
}

fn describe(view: &View, place: &str, name: &str, node: &str) -> String {
    if !record(view, name).hold_id.is_empty() {
        return format!("{place} is being restored");
    }

    format!(
        "the restore of {place} was interrupted, so it may not match the data that is mounted with \
         it: finish the restore with {}, or accept it as it is with {}",
        remedy::restore_volume(name),
        remedy::use_volume(name, node_argument(view, node))
    )
}
