//! Finds the folders and files that projects mount directly from their folders on nodes.

use std::collections::BTreeSet;

use actors_state::store::View;
use protocol::swarm::{ProjectData, ProjectPath, StackPlaces};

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

/// Returns the paths of a project on a node.
pub(super) fn on_node(
    view: &View,
    project: &str,
    places: &StackPlaces,
    node: &str,
) -> Vec<ProjectPath> {
    let record: ProjectData = view.state(project).unwrap_or_default();
    let deployed_spec = |name: &str| view.service_named(name).map(|service| &*service.spec);

    let mut paths = places.paths_on_node(project, node, &record, deployed_spec);
    paths.retain(|path| !is_mounted_volume(view, &path.name()));
    paths
}

/// Whether the name of a path is taken, as after `--reset-mounts` for only some services.
fn is_mounted_volume(view: &View, name: &str) -> bool {
    let mut users = of_volume(view, name).filter_map(|(user, _)| VolumeUser::named(view, user));
    users.any(|user| user.mounts(name))
}
