//! Finds the folders and files that projects mount directly from their folders on nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use actors_state::store::View;
use protocol::{
    swarm::{ProjectData, ProjectPath, StackPlaces},
    wire::Mount,
};
use rollout::mounts::{bind_mounts, moves::folder_of};

use super::{VolumeUser, of_volume};

/// Returns the paths of all projects.
pub fn all(view: &View) -> Vec<ProjectPath> {
    let mut paths = Vec::new();
    for (project, _) in view.states::<StackPlaces>("") {
        let places: StackPlaces = view.state(project).unwrap_or_default();
        let of_paths = places.paths.values().map(|place| &place.node_id);
        let nodes = BTreeSet::from_iter(of_paths.chain(places.services.values()));

        for node in nodes.into_iter().filter(|node| !node.is_empty()) {
            paths.extend(on_node(view, project, &places, node));
        }
    }
    paths
}

/// Returns the outermost written paths of a project on a node, and those outside of them that services read.
pub(super) fn on_node(
    view: &View,
    project: &str,
    places: &StackPlaces,
    node: &str,
) -> Vec<ProjectPath> {
    let at_home = places.services.iter().filter(|(_, home)| *home == node);
    let services = at_home.filter_map(|(name, _)| view.service_named(name));
    let mounts = Vec::from_iter(services.flat_map(|service| bind_mounts(&service.spec)));

    let blank =
        ProjectPath { project: project.to_owned(), node_id: node.to_owned(), ..Default::default() };
    let mut paths = Vec::<ProjectPath>::new();
    for path in
        written(view, places, &mounts, &blank).into_iter().chain(read(places, &mounts, &blank))
    {
        if let Some(outer) = paths.iter_mut().find(|outer| outer.provides(&path.path)) {
            if Path::new(&outer.path) != Path::new(&path.path) {
                outer.inner_paths.push(path.path);
            }
        } else if paths.iter().all(|other| other.key != path.key) {
            paths.push(path);
        }
    }

    paths.retain(|path| !is_mounted_volume(view, &path.name()));
    paths
}

/// Returns the places in the project folder to which services write, or have written before their removal. An outer
/// one comes first.
fn written(
    view: &View,
    places: &StackPlaces,
    mounts: &[&Mount],
    blank: &ProjectPath,
) -> Vec<ProjectPath> {
    let record: ProjectData = view.state(&blank.project).unwrap_or_default();
    let of_services = mounts.iter().filter(|mount| !mount.readonly).map(|mount| &mount.source);
    let recorded = record.uses.iter().map(|one| &one.location);
    let used = BTreeSet::from_iter(of_services.chain(recorded).map(Path::new));

    let mut paths = BTreeMap::new();
    for (key, place) in places.paths.iter().filter(|(key, _)| key.starts_with("./")) {
        let path = Path::new(&place.path);
        if place.node_id == blank.node_id && used.contains(path) {
            paths.insert(
                path,
                ProjectPath {
                    key: key.clone(),
                    path: place.path.clone(),
                    is_written: true,
                    ..blank.clone()
                },
            );
        }
    }
    paths.into_values().collect()
}

/// Returns the read-only sources in the project folder.
fn read(places: &StackPlaces, mounts: &[&Mount], blank: &ProjectPath) -> Vec<ProjectPath> {
    // Release 0.4 has not recorded the folder, but its writable places show it.
    let mut folders = vec![places.folder.clone()];
    folders.extend(places.paths.iter().filter_map(|(key, place)| folder_of(key, place)));
    folders.retain(|folder| !folder.is_empty());

    let mut paths = Vec::new();
    for mount in mounts.iter().filter(|mount| mount.readonly) {
        let source = Path::new(&mount.source);
        if let Some(inner) = folders.iter().find_map(|folder| source.strip_prefix(folder).ok()) {
            paths.push(ProjectPath {
                key: format!("./{}", inner.display()),
                path: mount.source.clone(),
                ..blank.clone()
            });
        }
    }
    paths
}

/// Whether the name of a path is taken, as after `--reset-mounts` for only some services.
fn is_mounted_volume(view: &View, name: &str) -> bool {
    let mut users = of_volume(view, name).filter_map(|(user, _)| VolumeUser::named(view, user));
    users.any(|user| user.mounts(name))
}
