//! The written paths of projects in a backup. They are saved like volumes, and restored at their present path.

use actors_placement::bindings::{project_paths, remedies::node_argument};
use actors_state::store::{Error, Transaction, View};
use project_plan::facts::{follow_saved_path, record_restored_path, restoration};
use protocol::{
    remedy,
    swarm::{
        BackupOmission, FolderState, LocalVolume, MountPlace, ProjectPath, SavedGroup, SavedVolume,
    },
    writers::{is_named_like_configuration, is_named_like_state},
};

use crate::{
    control::logic::docker_managers::docker_manager, local_volumes::logic::folder_users::has_server,
};

/// Whether a backup can get the paths on a node. A Docker manager would not hold their tasks.
pub(crate) fn are_savable(view: &View, node: &str) -> bool {
    view.node_program(node).has_extensions() && docker_manager(view).is_none()
}

/// Returns the paths that a backup can get.
pub(crate) fn savable(view: &View) -> Vec<ProjectPath> {
    let mut paths = project_paths::all(view);
    paths.retain(|path| path.is_written && are_savable(view, &path.node_id));
    paths
}

/// Reports a path whose node is down. Only `--require-complete` makes that a failure, as for any bind mount.
pub(super) fn unreachable(view: &View, path: &ProjectPath) -> BackupOmission {
    omission(view, path, "the node is down")
}

/// Reports a path that does not exist. The folder of a job, or of a removed project, may well be deleted.
pub(crate) fn missing(view: &View, path: &ProjectPath) -> BackupOmission {
    lost(view, path, "it does not exist")
}

/// Whether a listed path no longer leads to the data of its tasks. A running container keeps the folder or the file of its
/// start.
pub fn lacks_data(copy: &LocalVolume) -> bool {
    let Some(path) = &copy.project_path else { return false };
    let has_lost_files = matches!(
        path.state(),
        FolderState::Emptied | FolderState::Deleted | FolderState::Superseded
    );

    let counts_as_new = is_settings_file(path) || injected_bug!(ReplacedFileSaved) && path.is_file;

    has_lost_files || (path.state() == FolderState::Replaced && copy.is_open && !counts_as_new)
}

/// Whether a path is a file that only people write, such as `nginx.conf`. Editors replace such a file, and the new one counts.
fn is_settings_file(path: &ProjectPath) -> bool {
    path.is_file && is_named_like_configuration(&path.key) && !is_named_like_state(&path.key)
}

/// Says why the running tasks that mount the `written` paths must not stop: their containers have the only copy of some files,
/// or could not start again. `found` is what their node has listed for these paths.
pub(crate) fn obstacle_to_stop(
    view: &View,
    written: &[ProjectPath],
    found: &[LocalVolume],
) -> Option<String> {
    written.iter().find_map(|path| {
        let Some(copy) = found.iter().find(|copy| copy.name == path.name()) else {
            return Some(format!("{} does not exist: put it back", path.path));
        };

        let holds_tasks = copy.project_path.as_ref().is_some_and(|path| path.state().holds_tasks());
        (holds_tasks || lacks_data(copy)).then(|| describe_replacement(view, copy))
    })
}

/// Whether the restore of a group makes up for a lost path. It cannot set aside a replaced file, which only a container has.
pub(crate) fn is_mended_by(
    saved: &SavedGroup,
    lost: &ProjectPath,
    found: Option<&LocalVolume>,
) -> bool {
    let name = lost.name();
    let is_in_backup = saved.names().contains(&name) || saved.paths_of_backup.contains(&name);

    let present = found.and_then(|copy| copy.project_path.as_deref());
    let is_replaced_file =
        present.is_some_and(|path| path.is_file && path.state() == FolderState::Replaced);

    is_in_backup && !is_replaced_file
}

/// Says what to do about a listed path that lacks its data.
pub(crate) fn describe_replacement(view: &View, copy: &LocalVolume) -> String {
    format!("{} {}", copy.path, cause_of_replacement(view, copy))
}

/// Reports a listed path that lacks its data.
pub(crate) fn replaced(view: &View, copy: &LocalVolume) -> Option<BackupOmission> {
    let cause = format!("it {}", cause_of_replacement(view, copy));
    Some(lost(view, copy.project_path.as_ref()?, &cause))
}

fn cause_of_replacement(view: &View, copy: &LocalVolume) -> String {
    let is_file = copy.project_path.as_ref().is_some_and(|path| path.is_file);
    if is_file {
        return "was replaced since its tasks started, and they still use the earlier file: copy \
                what you need out of their containers with `cat`, and then restart them"
            .to_owned();
    }

    format!(
        "was replaced since its tasks started: put the earlier one back, or accept this one with \
         {} and restart them",
        remedy::use_volume(&copy.name, node_argument(view, &copy.node_id))
    )
}

pub(super) fn lost(view: &View, path: &ProjectPath, cause: &str) -> BackupOmission {
    let is_dispensable = !has_server(view, path);

    BackupOmission { is_dispensable, ..omission(view, path, cause) }
}

fn omission(view: &View, path: &ProjectPath, cause: &str) -> BackupOmission {
    let message = format!("{} on {}: {cause}", path.path, view.node_name(&path.node_id));
    BackupOmission {
        message,
        source: path.path.clone(),
        is_project_path: true,
        ..Default::default()
    }
}

/// Gives the paths of a saved group their present places. One that has become a volume is restored as that volume.
pub(super) fn follow_places(view: &View, saved: &mut SavedGroup) -> Result<(), String> {
    for copy in saved.volumes.iter_mut().filter_map(|volume| volume.copy.as_mut()) {
        let record = copy.project_path.as_ref().and_then(|path| view.project(&path.project));
        if let Some(record) = record {
            follow_saved_path(copy, &record)?;
        }
    }
    Ok(())
}

fn place_of(view: &View, path: &ProjectPath) -> Option<MountPlace> {
    view.project(&path.project)?.places.remove(&path.key)
}

/// Whether a listed path is the saved one, or was restored from its archive, and has not been emptied.
pub(super) fn has_data_of(view: &View, listed: &LocalVolume, volume: &SavedVolume) -> bool {
    let Some(found) = listed.project_path.as_deref().filter(|_| listed.name == volume.name) else {
        return false;
    };
    let Some(saved) = volume.project_path() else { return false };

    let has_survived = found.identity == saved.identity;
    let is_restored =
        place_of(view, saved).is_some_and(|place| place.restoration == restoration(volume, found));
    (has_survived || is_restored) && (saved.is_empty || !found.is_empty)
}

/// Records that the node `target` has made `found` from the archive of a volume.
pub(crate) fn record_restore(
    tx: &mut Transaction,
    volume: &SavedVolume,
    found: &ProjectPath,
    target: &str,
) -> Result<(), Error> {
    let mut record = tx.project(&found.project).unwrap_or_default();
    record_restored_path(&mut record, volume, found, target);

    for (name, home) in &mut record.homes {
        if *home == found.node_id && *home != target && tx.service_named(name).is_none() {
            home.clear();
        }
    }

    tx.put_project(&found.project, &record)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced_file(key: &str, is_open: bool) -> LocalVolume {
        let mut path = ProjectPath { key: key.into(), is_file: true, ..Default::default() };
        path.set_state(FolderState::Replaced);

        LocalVolume { project_path: Some(path.into()), is_open, ..Default::default() }
    }

    #[test]
    fn replaced_file_lacks_the_data_of_a_running_container() {
        assert!(lacks_data(&replaced_file("./shop.db", true)));
        assert!(lacks_data(&replaced_file("./orders.json", true)));
        assert!(!lacks_data(&replaced_file("./shop.db", false)));
    }

    #[test]
    fn restore_mends_a_missing_path_of_its_backup_but_no_replaced_file() {
        let replaced = replaced_file("./shop.db", true);
        let path = replaced.project_path.as_deref().unwrap();
        let saved = SavedGroup { paths_of_backup: vec![path.name()], ..Default::default() };

        assert!(is_mended_by(&saved, path, None));
        assert!(!is_mended_by(&saved, path, Some(&replaced)));
        assert!(!is_mended_by(&SavedGroup::default(), path, None));
    }

    #[test]
    fn settings_that_an_editor_has_replaced_are_saved() {
        assert!(!lacks_data(&replaced_file("./nginx.conf", true)));
    }
}
