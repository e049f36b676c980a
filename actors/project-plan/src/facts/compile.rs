//! Makes the pin and the mounts of a spec agree with the record of its project, after data has moved.

use std::{mem, path::Path};

use protocol::{
    local_volume::is_system_path,
    swarm::{MountPlace, ProjectPath, ProjectRecord, Relocation, ServicePlaces},
    wire::{Mount, ServiceSpec, mount::Type},
};

use super::{
    lift::{lift_mounts, places_or_lifted},
    moves::{concerns, mounts_data_of, part_of_copy, past_moves, provider},
    returns::{follow_returns, mounts_returned_path},
    volume_mount::VolumePlace,
};
use crate::moved_paths::follow_moves;

/// Lets a spec follow all that has moved since it was planned. The spec then has its places. Compiling it again changes
/// nothing.
pub fn compile(spec: &mut ServiceSpec, project: &str, record: &ProjectRecord) {
    spec.set_places(places_or_lifted(spec, spec.name(), record));

    follow_project_folders(spec, record);
    if !has_followed_all_moves(spec, record) {
        follow_past_moves(spec, record);
    }
    follow_returns(spec, project, record);
    follow_places(spec, project, record);
    complete_places(spec, record);
}

/// Follows the project folders that have got another path on their node.
fn follow_project_folders(spec: &mut ServiceSpec, record: &ProjectRecord) {
    let Some(data) = &record.data else { return };

    for mount in mounts_mut(spec) {
        follow_moves(&mut mount.source, &data.moved_folders);
    }
}

/// A service can return to a node that it has left. Its present spec must not make the earlier moves again.
fn has_followed_all_moves(spec: &ServiceSpec, record: &ProjectRecord) -> bool {
    is_at_home(spec, record) && !past_moves(record).iter().any(|moved| sees_original(moved, spec))
}

/// Lets a spec make the recorded moves. A path that has returned is no longer listed in the move that took it away, so that
/// move changes the pin and leaves the mount. Such a mount still means the path on the first node of the spec.
fn follow_past_moves(spec: &mut ServiceSpec, record: &ProjectRecord) {
    let Some(first_node) = spec.pinned_node().map(str::to_owned) else { return };

    for moved in past_moves(record) {
        if moved.from_node_id == first_node && mounts_data_of(moved, spec) {
            spec.move_pin(&first_node);
        }
        follow_move(spec, moved, record);
    }

    if mounts_returned_path(spec, &first_node, record) {
        spec.move_pin(&first_node);
    }
}

/// Whether a spec sees the original of data that has moved, directly or through a read-only folder around it.
fn sees_original(moved: &Relocation, spec: &ServiceSpec) -> bool {
    let Some(container) = spec.container() else { return false };

    mounts_data_of(moved, spec) || !nested_data(&moved.paths, &container.mounts).is_empty()
}

/// Gives a spec the new home, and the volumes that its paths have become, if a move concerns it. The spec must have its
/// places.
pub fn follow_move(spec: &mut ServiceSpec, moved: &Relocation, record: &ProjectRecord) {
    if spec.pinned_node() != Some(moved.from_node_id.as_str()) || !concerns(moved, spec) {
        return;
    }
    spec.move_pin(&moved.to_node_id);

    let mut mounts = take_mounts(spec);
    mounts.extend(nested_data(&moved.paths, &mounts));

    for mount in mounts {
        match provider(&moved.paths, &mount) {
            Some(path) => {
                let subpath = &part_of_copy(path, &mount.source);
                let copy = VolumePlace { project: &path.project, key: &path.key, subpath };
                mount_volume(&copy, mount, spec);
            }
            None => push_mount(mount, spec),
        }
    }

    forbid_new_folders(spec);
    complete_places(spec, record);
}

/// Returns a mount for each written path inside a read-only folder, whose copy would not show later writes.
fn nested_data(paths: &[ProjectPath], mounts: &[Mount]) -> Vec<Mount> {
    let is_only_read = |mount: &&Mount| provider(paths, mount).is_some_and(|path| !path.is_written);

    let mut nested = Vec::<Mount>::new();
    for outer in mounts.iter().filter(is_only_read) {
        for written in paths.iter().filter(|path| path.is_written) {
            let Ok(rest) = Path::new(&written.path).strip_prefix(&outer.source) else { continue };
            let target = Path::new(&outer.target).join(rest);

            let hides_data = |other: &Mount| {
                target.starts_with(&other.target) && other.target.len() > outer.target.len()
            };
            if !mounts.iter().any(hides_data) {
                nested.push(Mount {
                    source: written.path.clone(),
                    target: target.display().to_string(),
                    ..outer.clone()
                });
            }
        }
    }
    nested
}

/// Gives each path with data the present key and location of its place, also if the record no longer lists the move.
fn follow_places(spec: &mut ServiceSpec, project: &str, record: &ProjectRecord) {
    let mut places = spec.places().cloned().unwrap_or_default();

    for mount in take_mounts(spec) {
        let followed = followed_place(&mount, &places, record);
        if let Some((key, _)) = followed
            && let Some(fact) = places.mounts.iter_mut().find(|fact| fact.target == mount.target)
        {
            fact.key.clone_from(key);
        }

        match followed {
            Some((key, place)) if place.path.is_empty() => {
                mount_volume(&VolumePlace::of(project, key, place), mount, spec);
            }
            Some((_, place)) => {
                follow_node(spec, place, record);

                if Path::new(&place.path) == Path::new(&mount.source) {
                    push_mount(mount, spec);
                } else {
                    push_mount(Mount { source: place.path.clone(), ..mount }, spec);
                }
            }
            None => push_mount(mount, spec),
        }
    }

    // Store only the new keys, because `follow_node` may have moved the pin.
    let present = spec.places().cloned().unwrap_or_default();
    spec.set_places(ServicePlaces { mounts: places.mounts, ..present });
}

/// Pins a spec to the node of a place, because the same path on another node has other data. A service that has left its
/// lost node before that path stays at its new home.
fn follow_node(spec: &mut ServiceSpec, place: &MountPlace, record: &ProjectRecord) {
    if !place.node_id.is_empty() && !is_at_home(spec, record) {
        spec.move_pin(&place.node_id);
    }
}

fn is_at_home(spec: &ServiceSpec, record: &ProjectRecord) -> bool {
    spec.pinned_node() == record.homes.get(spec.name()).map(String::as_str)
}

/// Returns the present key and the place of a bind mount, unless a deployment has chosen another place since. A renamed folder
/// keeps its ID under another key. A read-only mount follows only such a rename, after which its path may have other data.
fn followed_place<'r>(
    mount: &Mount,
    places: &ServicePlaces,
    record: &'r ProjectRecord,
) -> Option<(&'r String, &'r MountPlace)> {
    if mount.r#type() != Type::Bind {
        return None;
    }

    let fact = places.of_mount(mount).filter(|fact| !fact.place_id.is_empty())?;
    let has_id = |(_, place): &(&String, &MountPlace)| place.id == fact.place_id;

    match record.places.get_key_value(&fact.key).filter(has_id) {
        Some(_) if mount.readonly => None,
        Some(under_same_key) => Some(under_same_key),
        None => record.places.iter().find(has_id),
    }
}

/// Makes a task fail on a node that lacks a mounted folder. It would otherwise start with a new, empty one.
pub fn forbid_new_folders(spec: &mut ServiceSpec) {
    for mount in mounts_mut(spec).filter(|mount| !is_system_path(&mount.source)) {
        if let Some(options) = &mut mount.bind_options {
            options.createmountpoint = false;
        }
    }
}

/// Adds the facts of the mounts that have none yet, such as nested ones.
fn complete_places(spec: &mut ServiceSpec, record: &ProjectRecord) {
    let mut places = spec.places().cloned().unwrap_or_default();

    places.mounts = lift_mounts(spec, &places.mounts, record);
    spec.set_places(places);
}

fn mount_volume(place: &VolumePlace<'_>, bind: Mount, spec: &mut ServiceSpec) {
    // Only a name that no stack can have makes this fail, and the spec has its mount even then. No stored record may
    // make a leader panic.
    place.mount(bind, spec).ok();
}

fn mounts_mut(spec: &mut ServiceSpec) -> impl Iterator<Item = &mut Mount> {
    spec.container_mut().into_iter().flat_map(|container| &mut container.mounts)
}

fn take_mounts(spec: &mut ServiceSpec) -> Vec<Mount> {
    spec.container_mut().map(|container| mem::take(&mut container.mounts)).unwrap_or_default()
}

fn push_mount(mount: Mount, spec: &mut ServiceSpec) {
    if let Some(container) = spec.container_mut() {
        container.mounts.push(mount);
    }
}
