//! Reads uses from the spec of a service. The leader does so for the present, and a client for an old backup.

use std::{collections::BTreeSet, path::Path};

use crate::{
    facts::labels::NAMESPACE_LABEL,
    project_path::FILE_NAME,
    swarm::{PlaceUse, ProjectPath},
    wire::{Mount, ServiceSpec},
};

/// Returns the project of a service; empty outside projects.
pub fn project_of(spec: &ServiceSpec) -> &str {
    spec.label(NAMESPACE_LABEL).filter(|_| spec.is_of_project()).unwrap_or_default()
}

/// Returns a use of a deployed service that lacks only its place.
fn deployed_use(spec: &ServiceSpec, slot: u64, target: &str) -> PlaceUse {
    PlaceUse {
        project: project_of(spec).to_owned(),
        service: spec.name().to_owned(),
        slot,
        target: target.to_owned(),
        is_deployed: true,
        ..Default::default()
    }
}

/// Returns the use of the volume `place`, which a slot gets through a mount of its spec.
pub fn volume_use(spec: &ServiceSpec, slot: u64, mount: &Mount, place: String) -> PlaceUse {
    let subpath = mount.volume_options.as_ref().map_or("", |options| options.subpath.as_str());

    PlaceUse {
        place,
        subpath: mounted_part(subpath),
        is_written: !mount.readonly,
        ..deployed_use(spec, slot, &mount.target)
    }
}

/// Returns the use of the volume `place`, which a slot keeps at a path that its image declares.
pub fn image_use(spec: &ServiceSpec, slot: u64, target: &str, place: String) -> PlaceUse {
    PlaceUse { place, is_written: true, is_of_image: true, ..deployed_use(spec, slot, target) }
}

/// Returns the uses of those `paths` that a service mounts directly.
pub fn path_uses(spec: &ServiceSpec, paths: &[ProjectPath]) -> Vec<PlaceUse> {
    let Some(node) = spec.required_node() else { return Vec::new() };
    let slot = u64::from(spec.replicas().is_some());
    let own = paths.iter().filter(|path| path.node_id == node && path.project == project_of(spec));

    let use_of = |mount: &Mount| {
        let path = own.clone().find(|path| path.provides(&mount.source))?;
        let base = deployed_use(spec, slot, &mount.target);

        in_path(path, &mount.source, PlaceUse { is_written: !mount.readonly, ..base })
    };
    spec.bind_mounts().filter_map(use_of).collect()
}

/// Completes a use whose `source` lies in a path of its project.
pub fn in_path(path: &ProjectPath, source: &str, base: PlaceUse) -> Option<PlaceUse> {
    let subpath = Path::new(source).strip_prefix(&path.path).ok()?.display().to_string();

    Some(PlaceUse { place: path.name(), project_path: Some(path.clone()), subpath, ..base })
}

/// The file in the volume of a single file counts as the whole place, as it does when it is mounted directly.
pub fn mounted_part(subpath: &str) -> String {
    if subpath == FILE_NAME { String::new() } else { subpath.trim_start_matches("./").to_owned() }
}

/// Returns the slots whose uses count, given those that have tasks. A service without tasks gets the one that it would start.
pub fn slots_of(spec: &ServiceSpec, filled: BTreeSet<u64>) -> BTreeSet<u64> {
    match spec.replicas() {
        None => BTreeSet::from([0]),
        Some(_) if filled.is_empty() => BTreeSet::from([1]),
        Some(_) => filled,
    }
}

/// Collects the uses of one service. If several slots mount the same name at a path, the first stands for all.
pub fn distinct(uses: impl Iterator<Item = PlaceUse>) -> Vec<PlaceUse> {
    let mut seen = BTreeSet::new();
    uses.filter(|one| seen.insert((one.target.clone(), one.place.clone()))).collect()
}
