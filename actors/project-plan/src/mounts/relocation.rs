//! Changes the specs and records of a project whose services get another home. The *pin* of a spec is the constraint
//! `node.id==ID`, which names its home.

use std::{mem, path::Path};

use protocol::{
    local_volume::is_system_path,
    project_path::FILE_NAME,
    swarm::{MountPlace, ProjectData, ProjectPath, Relocation, StackPlaces, data_use::Kind},
    wire::{Mount, ServiceSpec, mount::Type},
};

use super::volume_mount::VolumePlace;

/// How many relocations a record keeps for rollbacks.
const RELOCATIONS_MAX: usize = 64;

/// A larger read-only folder may not fit a secret, so it stays a volume in later deployments.
const SENDABLE_BYTES_MAX: u64 = 500 << 10;

/// Returns the ID of the node to which a spec is pinned.
pub fn pinned_node(spec: &ServiceSpec) -> Option<&str> {
    spec.pins().next()
}

/// Moves the generated pin from the node `lost` to the node `target`, on which its volumes were restored.
pub fn move_pin(spec: &mut ServiceSpec, lost: &str, target: &str) {
    spec.change_last_pin(lost, target);

    // The backup may lack a mounted path, so a task must fail rather than start with a new, empty folder.
    for mount in spec.container_mut().into_iter().flat_map(|container| &mut container.mounts) {
        if let Some(options) = &mut mount.bind_options {
            options.createmountpoint = false;
        }
    }
}

/// Gives a spec the new home, and the volumes that its paths have become, if a relocation concerns it.
pub fn apply(relocation: &Relocation, spec: &mut ServiceSpec) {
    let paths = &relocation.paths;

    // In an earlier revision, a service may have had another name.
    let is_named = relocation.services.iter().any(|name| name == spec.name());
    let has_data =
        spec.bind_mounts().any(|mount| provider(paths, mount).is_some_and(|path| path.is_written));
    if !(is_named || has_data)
        || !change_home(spec, &relocation.from_node_id, &relocation.to_node_id)
    {
        return;
    }

    let Some(container) = spec.container_mut() else { return };
    let mut mounts = mem::take(&mut container.mounts);
    mounts.extend(nested_data(paths, &mounts));

    for mount in mounts {
        match provider(paths, &mount) {
            Some(path) => mount_copy(path, mount, spec),
            None => keep_mount(mount, spec),
        }
    }
}

/// Changes the pin that `swarmctl up` has added after the user's own constraints. Returns whether there was one.
pub fn change_home(spec: &mut ServiceSpec, from: &str, to: &str) -> bool {
    spec.change_last_pin(from, to)
}

fn provider<'p>(paths: &'p [ProjectPath], mount: &Mount) -> Option<&'p ProjectPath> {
    paths.iter().find(|path| mount.r#type() == Type::Bind && path.provides(&mount.source))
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

fn mount_copy(original: &ProjectPath, mount: Mount, spec: &mut ServiceSpec) {
    let subpath = &part_of_copy(original, &mount.source);

    // Only a name that no stack can have makes this fail.
    VolumePlace { project: &original.project, key: &original.key, subpath }.mount(mount, spec).ok();
}

/// Returns where a source is within the volume that a path has become.
fn part_of_copy(original: &ProjectPath, source: &str) -> String {
    if original.is_file {
        return FILE_NAME.to_owned();
    }

    let inner = Path::new(source).strip_prefix(&original.path);
    inner.map(|inner| inner.display().to_string()).unwrap_or_default()
}

/// Keeps a mount that was not copied. The new node must not create an empty folder for it.
fn keep_mount(mut mount: Mount, spec: &mut ServiceSpec) {
    if let Some(options) = &mut mount.bind_options
        && !is_system_path(&mount.source)
    {
        options.createmountpoint = false;
    }
    if let Some(container) = spec.container_mut() {
        container.mounts.push(mount);
    }
}

/// Makes later deployments choose the new home and the volumes.
pub fn record_places(relocation: &Relocation, places: &mut StackPlaces) {
    for (service, home) in &mut places.services {
        if relocation.services.contains(service) && *home == relocation.from_node_id {
            home.clone_from(&relocation.to_node_id);
        }
    }

    for moved in &relocation.paths {
        let part = MountPlace { part_of: moved.key.clone(), ..Default::default() };
        for place in places.paths.values_mut() {
            if place.node_id == moved.node_id && moved.provides(&place.path) {
                place.clone_from(&part);
            }
        }

        // A reader must not get the outdated original either.
        for inner in
            moved.inner_paths.iter().flat_map(|inner| Path::new(inner).strip_prefix(&moved.path))
        {
            let key = Path::new(&moved.key).join(inner).display().to_string();
            places.paths.entry(key).or_insert_with(|| part.clone());
        }

        if moved.is_written || moved.disk_bytes > SENDABLE_BYTES_MAX {
            places.paths.insert(
                moved.key.clone(),
                MountPlace { is_file: moved.is_file, ..Default::default() },
            );
        } else {
            places.paths.remove(&moved.key);
        }
    }
}

/// Records that the data is in volumes now, so that no deployment takes it for left behind.
pub fn record_data(relocation: &Relocation, record: &mut ProjectData) {
    for moved in &relocation.paths {
        for data_use in record.uses.iter_mut().filter(|one| moved.provides(&one.location)) {
            data_use.set_kind(Kind::SentFolder);
            data_use.subpath = Some(part_of_copy(moved, &data_use.location));
            data_use.location = moved.name();
        }
        record.own_volumes.push(moved.name());
    }

    record.relocations.push(relocation.clone());
    if record.relocations.len() > RELOCATIONS_MAX {
        record.relocations.remove(0);
    }
}
