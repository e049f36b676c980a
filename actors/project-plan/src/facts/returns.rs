//! Makes a path of a volume again, after it has returned to the node on which it was a folder or file of its project.

use std::path::Path;

use protocol::{
    injected_bug,
    project_path::{FILE_NAME, volume_of},
    swarm::{MountPlace, ProjectPath, ProjectRecord, data_use::Kind},
    wire::{ContainerSpec, ServiceSpec, mount::Type},
};
use rollout::plan::data::normalized;

/// Records that the data of a volume was copied back to the path that it came from, such as `./data` on its first node. Later
/// deployments and rollbacks then mount that path in place of the volume. `users` names the services that mount the volume,
/// which are tied to that node from now on.
pub fn record_return(record: &mut ProjectRecord, returned: &ProjectPath, users: &[String]) {
    if injected_bug!(ReturnedFolderStaysVolume) {
        return;
    }

    // Point the source itself, and each source inside it such as `./data/db`, to the node. Specs refer to them by their IDs.
    for (key, place) in &mut record.places {
        if *key == returned.key || place.part_of == returned.key {
            let inner = Path::new(key).strip_prefix(&returned.key).unwrap_or(Path::new(""));
            *place = MountPlace {
                id: place.id.clone(),
                node_id: returned.node_id.clone(),
                path: path_of_part(&returned.path, inner),
                link_folder_identity: place.link_folder_identity.clone(),
                link_path: place.link_path.clone(),
                ..Default::default()
            };
        }
    }
    for name in users {
        record.homes.insert(name.clone(), returned.node_id.clone());
    }

    // Record that the data is at the path now, so that no deployment warns that it leaves the volume behind.
    let volume = returned.name();
    let data = record.data.get_or_insert_default();
    let uses = data.uses.iter_mut().chain(&mut data.read_only_uses);
    for data_use in uses.filter(|data_use| data_use.location == volume) {
        let subpath = data_use.subpath.replace(String::new()).unwrap_or_default();
        data_use.location = path_of_part(&returned.path, Path::new(&subpath));
        data_use.set_kind(Kind::NodePath);
    }

    // Forget the move into the volume: a rollback to a spec from before that move may mount the path as it did then.
    // `returned_keys` makes a rollback to a later spec replace the volume by the path.
    for moved in &mut data.relocations {
        moved.paths.retain(|path| path.key != returned.key);
    }
    if !data.returned_keys.contains(&returned.key) {
        data.returned_keys.push(returned.key.clone());
    }
}

/// Gives a spec the paths that its volumes have taken again, and pins it to their node.
pub fn follow_returns(spec: &mut ServiceSpec, project: &str, record: &ProjectRecord) {
    for key in record.data.iter().flat_map(|data| &data.returned_keys) {
        // The folder may have moved away again.
        let Some(place) = record.places.get(key).filter(|place| !place.is_volume()) else {
            continue;
        };
        let Some(container) = spec.container_mut() else { return };

        let volume = volume_of(project, key);
        if !container.mounts.iter().any(|mount| mount.source == volume) {
            continue;
        }
        mount_path(container, &volume, &place.path);

        if spec.pinned_node().is_some() {
            spec.move_pin(&place.node_id);
        } else {
            spec.add_pin(&place.node_id);
        }
    }
}

/// Whether a spec directly mounts a path that has returned to a node, or a part of it.
pub(super) fn mounts_returned_path(
    spec: &ServiceSpec,
    node_id: &str,
    record: &ProjectRecord,
) -> bool {
    let keys = record.data.iter().flat_map(|data| &data.returned_keys);
    let places = keys.filter_map(|key| record.places.get(key));

    places.filter(|place| place.node_id == node_id).any(|place| {
        spec.bind_mounts().any(|mount| Path::new(&mount.source).starts_with(&place.path))
    })
}

/// Replaces the mounts of a volume where they stand. The node creates no missing source for them.
fn mount_path(container: &mut ContainerSpec, volume: &str, path: &str) {
    for mount in container.mounts.iter_mut().filter(|mount| mount.source == volume) {
        let options = mount.volume_options.take().unwrap_or_default();
        mount.source = path_of_part(path, Path::new(&options.subpath));
        mount.set_type(Type::Bind);
    }
    container.remove_volume_fill(volume);
}

/// Returns where a part of a volume is once that volume is at `path`. The only part of a single file is that file.
fn path_of_part(path: &str, part: &Path) -> String {
    if part == Path::new(FILE_NAME) || part == Path::new("") {
        return path.to_owned();
    }
    normalized(&Path::new(path).join(part))
}
