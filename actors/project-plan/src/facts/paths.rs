//! Finds the paths of a project that its services mount directly from a node.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use protocol::{
    swarm::{ProjectPath, ProjectRecord},
    wire::{Mount, ServiceSpec},
};

use super::lift::places_or_lifted;

/// A bind mount of a path of the project.
struct MountedPath<'s> {
    key: String,
    mount: &'s Mount,
}

/// Returns the outermost written paths of a project on a node, and the paths outside of them that services read.
/// With `./data`, `./data/db` and `./site:ro`, these are `./data` and `./site`.
///
/// `deployed_spec` finds a service by its name.
pub fn paths_on_node<'s>(
    project: &str,
    node_id: &str,
    record: &ProjectRecord,
    deployed_spec: impl Fn(&str) -> Option<&'s ServiceSpec>,
) -> Vec<ProjectPath> {
    // The home of a service is the node to which its bind mounts tie it.
    let services_on_node = record.homes.iter().filter(|(_, home)| *home == node_id);
    let specs = services_on_node.filter_map(|(name, _)| deployed_spec(name));
    let mounted = Vec::from_iter(specs.flat_map(|spec| mounted_paths(spec, record)));

    // A key is the name of a path in the compose files, such as `./data`.
    let path_at = |key: &str, path: &str| ProjectPath {
        project: project.to_owned(),
        node_id: node_id.to_owned(),
        key: key.to_owned(),
        path: path.to_owned(),
        ..Default::default()
    };

    // Written paths come first, because `add_path` merges a path into a listed one that contains it.
    let mut paths = Vec::new();
    for key in written_keys(node_id, record, &mounted) {
        let written = ProjectPath { is_written: true, ..path_at(key, &record.places[key].path) };
        add_path(&mut paths, written);
    }
    for MountedPath { key, mount } in &mounted {
        if mount.readonly && is_in_project_folder(key) {
            add_path(&mut paths, path_at(key, &mount.source));
        }
    }
    paths
}

fn mounted_paths<'s>(spec: &'s ServiceSpec, record: &ProjectRecord) -> Vec<MountedPath<'s>> {
    let places = places_or_lifted(spec, spec.name(), record);

    let with_key = |mount: &'s Mount| {
        places.of_mount(mount).map(|fact| MountedPath { key: fact.key.clone(), mount })
    };
    spec.bind_mounts().filter_map(with_key).collect()
}

/// Returns the keys of the places on a node to which services write, or have written before their removal. An outer place
/// comes first.
fn written_keys<'r>(
    node_id: &str,
    record: &'r ProjectRecord,
    mounted: &[MountedPath<'_>],
) -> Vec<&'r String> {
    let writable = mounted.iter().filter(|path| !path.mount.readonly);
    let uses = record.data.iter().flat_map(|data| &data.uses);

    let mut used = BTreeSet::from_iter(writable.map(|path| Path::new(&path.mount.source)));
    used.extend(uses.map(|data_use| Path::new(&data_use.location)));

    let mut keys_by_path = BTreeMap::new();
    for (key, place) in &record.places {
        let path = Path::new(&place.path);

        if is_in_project_folder(key) && place.node_id == node_id && used.contains(path) {
            keys_by_path.insert(path, key);
        }
    }
    keys_by_path.into_values().collect()
}

fn is_in_project_folder(key: &str) -> bool {
    key.starts_with("./")
}

/// Adds a path, or notes it as a part of the listed path that contains it.
fn add_path(paths: &mut Vec<ProjectPath>, path: ProjectPath) {
    if let Some(outer) = paths.iter_mut().find(|outer| outer.provides(&path.path)) {
        if Path::new(&outer.path) != Path::new(&path.path) {
            outer.inner_paths.push(path.path);
        }
    } else if paths.iter().all(|other| other.key != path.key) {
        paths.push(path);
    }
}

/// Returns those of the paths of a project of which a service sees any files.
pub fn seen_paths(spec: &ServiceSpec, mut paths: Vec<ProjectPath>) -> Vec<ProjectPath> {
    let mut sources = Vec::from_iter(spec.node_paths());
    sources.retain(|source| paths.iter().any(|path| path.provides(source)));

    paths.retain(|path| {
        let lies_in = |source: &str| path.is_written && Path::new(&path.path).starts_with(source);
        sources.iter().any(|source| path.provides(source) || lies_in(source))
    });
    paths
}
