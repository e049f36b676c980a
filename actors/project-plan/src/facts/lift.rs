//! Recovers the places of a spec from its constraints and mounts. Release 0.6 and Docker store specs without them, and a
//! change by hand does not state them.

use std::path::{Path, PathBuf};

use protocol::{
    project_path::{FILE_NAME, volume_of},
    swarm::{PlacedMount, ProjectPath, ProjectRecord, ServicePlaces},
    wire::{Mount, ServiceSpec, mount::Type},
};
use rollout::NAMESPACE_LABEL;

use super::moves::{concerns, past_moves};

/// Returns the places of a spec as far as the record shows them. A one-off run has the `service_name` of its source.
pub fn lift(spec: &ServiceSpec, service_name: &str, record: &ProjectRecord) -> ServicePlaces {
    ServicePlaces {
        pinned_node_id: generated_pin(spec, service_name, record).unwrap_or_default().to_owned(),
        mounts: lift_mounts(spec, &[], record),
    }
}

/// Returns the stored places of a spec, or lifts them if it has none.
pub fn places_or_lifted(
    spec: &ServiceSpec,
    service_name: &str,
    record: &ProjectRecord,
) -> ServicePlaces {
    spec.places().cloned().unwrap_or_else(|| lift(spec, service_name, record))
}

/// Users can write the same constraint. The generated one comes last, and names a node that has been the service's home.
fn generated_pin<'s>(
    spec: &'s ServiceSpec,
    service_name: &str,
    record: &ProjectRecord,
) -> Option<&'s str> {
    let node_id = spec.pins().last()?;

    let recorded_homes = [&record.homes, &record.former_homes];
    let is_recorded = recorded_homes
        .iter()
        .any(|homes| homes.get(service_name).is_some_and(|home| home == node_id));
    let has_left = past_moves(record)
        .iter()
        .any(|moved| moved.from_node_id == node_id && concerns(moved, spec));

    (is_recorded || has_left).then_some(node_id)
}

/// Returns the facts of those mounts of a spec that stand for paths of its project. Facts that are `known` already take
/// precedence.
pub fn lift_mounts(
    spec: &ServiceSpec,
    known: &[PlacedMount],
    record: &ProjectRecord,
) -> Vec<PlacedMount> {
    let path_volumes = spec.task.as_ref().map(|task| task.path_volumes(None)).unwrap_or_default();
    let mut placed = Vec::new();

    for mount in spec.container().into_iter().flat_map(|container| &container.mounts) {
        if let Some(fact) = known.iter().find(|fact| fact.target == mount.target) {
            placed.push(fact.clone());
        } else if path_volumes.contains(&mount) {
            placed.push(lift_volume(mount, record));
        } else if mount.r#type() == Type::Bind {
            placed.extend(lift_bind_mount(mount, spec, record));
        }
    }

    placed.sort_by(|one, other| one.target.cmp(&other.target));
    placed
}

/// The record has only the paths with data. Any other source counts as a path of the project if it lies in a folder from
/// which the project was deployed.
fn lift_bind_mount(
    mount: &Mount,
    spec: &ServiceSpec,
    record: &ProjectRecord,
) -> Option<PlacedMount> {
    let source = Path::new(&mount.source);
    let target = mount.target.clone();

    let mut places = record.places.iter().filter(|(_, place)| !place.path.is_empty());
    if let Some((key, place)) = places.find(|(_, place)| Path::new(&place.path) == source) {
        // The same path on another node has other data, which the spec must not follow.
        let is_on_other_node = !place.node_id.is_empty()
            && spec.required_node().is_some_and(|node_id| node_id != place.node_id);
        let place_id = if is_on_other_node { String::new() } else { place.id.clone() };

        return Some(PlacedMount { target, key: key.clone(), place_id });
    }

    let folders = project_folders(record);
    let inner = folders.iter().find_map(|folder| source.strip_prefix(folder).ok())?;
    Some(PlacedMount { target, key: format!("./{}", inner.display()), place_id: String::new() })
}

/// Returns the folders from which a project was deployed. Release 0.4 has recorded none, but its places show them.
fn project_folders(record: &ProjectRecord) -> Vec<String> {
    let mut folders = vec![record.folder.clone()];
    folders.extend(record.places.iter().filter_map(|(key, place)| place.project_folder(key)));

    folders.retain(|folder| !folder.is_empty());
    folders
}

/// The key stays empty if the record no longer knows the volume.
fn lift_volume(mount: &Mount, record: &ProjectRecord) -> PlacedMount {
    let key = key_of_volume(mount, record).unwrap_or_default();
    let place_id = record.places.get(&key).map(|place| place.id.clone()).unwrap_or_default();

    PlacedMount { target: mount.target.clone(), key, place_id }
}

/// Returns the key for which a volume stands, or the mounted part of it.
fn key_of_volume(mount: &Mount, record: &ProjectRecord) -> Option<String> {
    let options = mount.volume_options.as_ref()?;
    let project = options.labels.get(NAMESPACE_LABEL)?;

    // A move also makes volumes of read-only paths, which have no place.
    let moved_paths = past_moves(record).iter().flat_map(|moved| &moved.paths);
    let mut keys = record.places.keys().chain(moved_paths.map(|ProjectPath { key, .. }| key));
    let volume_key = keys.find(|key| volume_of(project, key) == mount.source)?;

    let is_whole_source = options.subpath.is_empty() || options.subpath == FILE_NAME;
    if is_whole_source {
        return Some(volume_key.clone());
    }
    Some(PathBuf::from(volume_key).join(&options.subpath).display().to_string())
}
