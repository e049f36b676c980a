//! Finds the folders and files that projects mount directly from their folders on nodes.

use std::collections::BTreeSet;

use actors_state::store::View;
use project_plan::facts::paths_on_node;
use protocol::{
    project_path::volume_of,
    remedy,
    swarm::{ProjectPath, ProjectRecord},
};

use super::{VolumeUser, of_volume, record, remedies::node_argument};

/// Returns the paths of all projects.
pub fn all(view: &View) -> Vec<ProjectPath> {
    view.projects().flat_map(|(project, record)| of_record(view, &project, &record)).collect()
}

/// Returns the paths of one project, on all nodes.
pub fn of_project(view: &View, project: &str) -> Vec<ProjectPath> {
    of_record(view, project, &view.shared_project(project).unwrap_or_default())
}

fn of_record(view: &View, project: &str, record: &ProjectRecord) -> Vec<ProjectPath> {
    let of_places = record.places.values().map(|place| &place.node_id);
    let nodes = BTreeSet::from_iter(of_places.chain(record.homes.values()));

    let named_nodes = nodes.into_iter().filter(|node| !node.is_empty());
    named_nodes.flat_map(|node| on_node(view, project, record, node)).collect()
}

/// Returns the path with data that has a name such as `shop_data-CHECKSUM`.
pub fn written_with_name(view: &View, name: &str) -> Option<ProjectPath> {
    let mut paths = projects_in_name(name).flat_map(|project| of_project(view, project));

    paths.find(|path| path.is_written && path.name() == name)
}

/// Says that a volume is a path of its project again, if it has returned there. Its name then leads to an old copy at best.
pub fn describe_return(view: &View, volume: &str) -> Option<String> {
    let has_moved = !record(view, volume).former_node_ids.is_empty();
    if !has_moved || of_volume(view, volume).next().is_some() {
        return None;
    }

    let path = written_with_name(view, volume)?;
    let node = view.node_name(&path.node_id);
    Some(format!("the data of volume {volume} has moved back to {} on {node}", path.path))
}

/// Returns the recorded place on a node that has this name, even if it lies within another, or no service mounts it.
pub fn place_with_name(view: &View, name: &str, node: &str) -> Option<ProjectPath> {
    for project in projects_in_name(name) {
        for (key, place) in view.project(project).unwrap_or_default().places {
            if place.node_id == node
                && volume_of(project, &key) == name
                && !is_mounted_volume(view, name)
            {
                return Some(ProjectPath {
                    project: project.to_owned(),
                    key,
                    node_id: place.node_id,
                    path: place.path,
                    is_written: true,
                    ..Default::default()
                });
            }
        }
    }
    None
}

/// Returns the projects that may have a path with this name: `my` and `my_shop` for `my_shop_data-CHECKSUM`.
fn projects_in_name(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('_').map(move |(position, _)| &name[..position])
}

/// Says why the tasks of a path wait after a restore of the managers, with the remedies. `None` if they do not.
pub(super) fn describe_restore(view: &View, path: &ProjectPath) -> Option<String> {
    let progress =
        view.project_data(&path.project)?.restored_folders.filter(|_| path.is_written)?;
    let name = path.name();
    let choice_of = |node: &str| remedy::use_volume(&name, node_argument(view, node)).to_string();

    if let Some(rival) = progress.rival_node_ids.get(&name) {
        return Some(format!(
            "{} has moved to {} since the backup; select that copy with {}, or the folder with {}",
            path.key,
            view.node_name(rival),
            choice_of(rival),
            choice_of(&path.node_id)
        ));
    }

    progress.is_waiting.then(|| {
        format!(
            "{} may have moved since the backup, so the nodes are asked for their copies; connect all \
             nodes to this manager and remove the lost ones, or accept the folder with {}",
            path.key,
            choice_of(&path.node_id)
        )
    })
}

/// Returns the paths of a project on a node.
pub(super) fn on_node(
    view: &View,
    project: &str,
    record: &ProjectRecord,
    node: &str,
) -> Vec<ProjectPath> {
    let deployed_spec = |name: &str| view.service_named(name).map(|service| &*service.spec);

    let mut paths = paths_on_node(project, node, record, deployed_spec);
    paths.retain(|path| !is_mounted_volume(view, &path.name()));
    paths
}

/// Whether the name of a path is taken, as after `--reset-mounts` for only some services.
fn is_mounted_volume(view: &View, name: &str) -> bool {
    let mut users = of_volume(view, name).filter_map(|(user, _)| VolumeUser::named(view, user));
    users.any(|user| user.mounts(name))
}
