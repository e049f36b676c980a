//! Keeps services from the folders that a move of release 0.6 has left. No node has marked these originals, so a task
//! would start on their outdated files.

use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{FolderOriginal, MountPlace, ProjectPath, folder_original::Step},
    writers::is_named_like_configuration,
};
use rollout::NAMESPACE_LABEL;

use super::{key, of_volume};
use crate::spec::satisfies_constraints;

/// Fails if a service begins to mount such an original of another project, and may run on its node.
pub(super) fn check(
    view: &View,
    deployed: Option<&Service>,
    wanted: &Service,
) -> Result<(), String> {
    let was_mounted = |source: &str| {
        deployed.is_some_and(|old| old.spec.bind_mounts().any(|mount| mount.source == source))
    };
    let sources = wanted.spec.bind_mounts().map(|mount| mount.source.as_str());
    let new_sources = Vec::from_iter(sources.filter(|source| !was_mounted(source)));
    let Some(task) = wanted.task_spec().filter(|_| !new_sources.is_empty()) else { return Ok(()) };

    for path in moved_paths(view) {
        let is_mounted = new_sources.iter().any(|source| path.provides(source));
        let is_own = wanted.spec.label(NAMESPACE_LABEL) == Some(&path.project);
        let node = view.node(&path.node_id.as_str().into());
        let may_run_there = node.is_some_and(|node| satisfies_constraints(task, node));

        if is_mounted && !is_own && may_run_there && is_unmarked_original(view, &path) {
            return Err(format!(
                "{} on {} is outdated, because the project {} has moved that data to volume {}: \
                 mount that volume, or rename the folder if you need its old files",
                path.path,
                view.node_name(&path.node_id),
                path.project,
                path.name()
            ));
        }
    }
    Ok(())
}

/// Returns the paths that moves have turned into volumes. `down` clears the listed moves, and stores their originals first.
fn moved_paths(view: &View) -> Vec<ProjectPath> {
    let records = view.projects().filter_map(|(_, record)| record.data);
    let listed = records.flat_map(|data| data.relocations).flat_map(|moved| moved.paths);
    let stored = view.all_states::<FolderOriginal>().filter_map(|original| original.path);

    listed.chain(stored).collect()
}

/// Whether the newer data of a moved path still exists, and its node does not know that.
fn is_unmarked_original(view: &View, path: &ProjectPath) -> bool {
    let volume = path.name();
    let has_data = path.is_written && !(path.is_file && is_named_like_configuration(&path.path));

    let record = view.project(&path.project).unwrap_or_default();
    let is_in_volume = record.places.get(&path.key).is_none_or(MountPlace::is_volume)
        && of_volume(view, &volume).next().is_some();

    let stored: Option<FolderOriginal> = view.state(&key(&volume, &path.node_id));
    has_data && is_in_volume && stored.as_ref().is_none_or(is_unmarked)
}

/// Whether no node has answered for an original, and none will be asked.
fn is_unmarked(original: &FolderOriginal) -> bool {
    original.due() == Step::Done && original.kept_path.is_empty() && original.obstacle.is_empty()
}
