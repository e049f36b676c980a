//! After a restore of the managers, finds the directly mounted folders that a move has turned into volumes since the backup.
//! Such a volume is a newer copy of its folder. The same survey collects the notes for [`last_uses`].

use std::time::Duration;

use actors_placement::bindings::{
    copies, has_data_on, project_paths, record, unfinished_restores::path_key,
};
use actors_state::store::{self, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Node, unix_nanos},
    restore::RETURN_TIMEOUT,
    swarm::{
        BindVolumeRequest, CopyIdentity, CopyRecord, LocalVolume, ProjectData, ProjectPath,
        RestoredFolders, UnfinishedRestore,
    },
    wire::node_status::State,
};
use rand::Rng;

use super::{
    group::{Reach, VolumeGroup},
    last_uses, refused,
    relocation::{GroupMove, check_services_can_leave},
    requests::CopyChoice,
    survey::{Answers, SILENT_MAX, lists_copies},
};
use crate::control::Error;

/// Returns what a project waits for since a restore, if anything.
pub(crate) fn progress(view: &View, project: &str) -> Option<RestoredFolders> {
    view.project_data(project)?.restored_folders
}

/// Whether a node has yet to report.
pub(crate) fn lacks_report_of(progress: &RestoredFolders, node: &Node) -> bool {
    let is_silent = progress.silent_node_ids.iter().any(|silent| silent == node.id.as_str());
    lists_copies(node) && (progress.is_waiting || is_silent)
}

fn written_paths(view: &View, project: &str) -> Vec<ProjectPath> {
    let mut paths = project_paths::of_project(view, project);
    paths.retain(|path| path.is_written);
    paths
}

/// Returns the names of all volumes that moves of a project's folders would have made.
pub(crate) fn names_to_search(view: &View, project: &str) -> Vec<String> {
    let paths = written_paths(view, project);
    let mut names = Vec::from_iter(paths.iter().flat_map(|path| names_moved_with(view, path)));

    names.sort();
    names.dedup();
    names
}

/// Returns the name of a path, and those of the volumes and paths that a move takes along.
pub(crate) fn names_moved_with(view: &View, path: &ProjectPath) -> Vec<String> {
    match VolumeGroup::reaching(view, &path.name(), &path.node_id, Reach::Needs) {
        Ok(group) => group.volumes,
        Err(_too_large_to_move) => vec![path.name()],
    }
}

/// Stores what follows from the answers of the nodes, and adopts the newer copies.
pub(crate) fn record_answers(
    tx: &mut Transaction,
    project: &str,
    answers: &Answers,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), store::Error> {
    let Some(before) = progress(tx, project) else { return Ok(()) };

    let is_silent =
        |node: &Node| lacks_report_of(&before, node) && !answers.contains_key(node.id.as_str());
    let mut silent = Vec::from_iter(tx.nodes().filter(|node| is_silent(node)));
    silent.sort_by_key(|node| node.status.state() == State::Down);

    // A node that is ready and cannot list its copies gets as long as one that has not returned.
    let began_at = before.began_at_unix_nanos.unwrap_or_else(|| unix_nanos(&now));
    let waited_nanos = u64::try_from(unix_nanos(&now).saturating_sub(began_at)).unwrap_or_default();
    let is_awaited = Duration::from_nanos(waited_nanos) < RETURN_TIMEOUT
        && silent.first().is_some_and(|node| node.status.state() != State::Down);

    let mut after = RestoredFolders {
        is_waiting: before.is_waiting && is_awaited,
        silent_node_ids: silent.iter().take(SILENT_MAX).map(|node| node.id.to_string()).collect(),
        rival_node_ids: before.rival_node_ids,
        began_at_unix_nanos: Some(began_at),
        ..Default::default()
    };

    // An awaited node may have a still newer copy. After the wait, tasks have run on the folder, so it has changes too.
    let is_end_of_wait = before.is_waiting && !after.is_waiting;

    for path in written_paths(tx, project) {
        let has_moved_with_earlier_path = !written_paths(tx, project).contains(&path);
        let nodes = nodes_with_newer_copy(tx, &path, answers);
        let Some(node) = nodes.first().filter(|_| !has_moved_with_earlier_path) else { continue };

        let may_adopt = is_end_of_wait && nodes.len() == 1;
        if may_adopt && try_to_adopt(tx, &path, node, &answers[*node], now, random) {
            continue;
        }

        let is_new_rival = after.rival_node_ids.insert(path.name(), (*node).clone()).is_none();
        if is_new_rival {
            VolumeGroup::of_path(tx, path).replace_tasks(tx, now, random)?;
        }
    }

    // An adoption changes the places and decides on them, so these are read only now.
    let data = tx.project_data(project).unwrap_or_default();
    if let Some(stored) = &data.restored_folders {
        after.last_uses.clone_from(&stored.last_uses);
        after.chosen_volumes.clone_from(&stored.chosen_volumes);
    }
    last_uses::record_notes(tx, &data, answers, &mut after);

    store_progress(tx, project, after)?;

    // Only now are the verdicts final. A node that returns later stops no task, whose data may be the better one by then.
    if is_end_of_wait {
        last_uses::stop_outdated_tasks(tx, project, now, random)?;
    }
    Ok(())
}

/// Returns the nodes with a volume for a path that a move has completed, and that the restored store does not know.
fn nodes_with_newer_copy<'a>(
    view: &View,
    path: &ProjectPath,
    answers: &'a Answers,
) -> Vec<&'a String> {
    let name = path.name();
    let is_newer = |node: &str, copy: &LocalVolume| {
        let current = copy.identity.as_ref().filter(|identity| !identity.is_superseded);
        copy.name == name
            && current.is_some_and(|identity| !knows_copy(view, &name, node, identity))
    };

    let with_copy =
        answers.iter().filter(|(node, copies)| copies.iter().any(|copy| is_newer(node, copy)));
    with_copy.map(|(node, _)| node).collect()
}

/// Whether the store knows the copy with this identity. A node that the data has left may have got it again since, and
/// then has a later generation.
fn knows_copy(view: &View, volume: &str, node: &str, identity: &CopyIdentity) -> bool {
    if has_data_on(view, volume, node) {
        return true;
    }

    let stored = copies::stored(view, volume, node);
    if let Some(known) = stored.expected.as_ref().and_then(|expected| expected.identity.as_ref()) {
        return identity.generation <= known.generation;
    }

    // A release forgets a copy without marking it.
    let record = record(view, volume);
    let was_released = record.is_released && record.former_node_ids.iter().any(|id| id == node);
    was_released || stored != CopyRecord::default()
}

/// Adopts a copy, unless its tasks could not run on that node. Returns whether it has done so.
fn try_to_adopt(
    tx: &mut Transaction,
    path: &ProjectPath,
    node: &str,
    copies: &[LocalVolume],
    now: Timestamp,
    random: &mut impl Rng,
) -> bool {
    // A refusal can come after the first writes, so a draft is tried first.
    let mut draft = Transaction::begin(tx);
    if let Err(error) = adopt_copy(&mut draft, path, node, copies.to_vec(), now, random) {
        tracing::warn!(path = path.path, node_id = node, %error, "newer copy of a folder not adopted");
        return false;
    }

    tracing::info!(
        path = path.path,
        node_id = node,
        "newer copy of a folder found on another node"
    );
    adopt_copy(tx, path, node, copies.to_vec(), now, random).is_ok()
}

/// Changes the specs and the records as a move of a path to `target` does, but for the `copies` that are there already.
pub(crate) fn adopt_copy(
    tx: &mut Transaction,
    path: &ProjectPath,
    target: &str,
    mut copies: Vec<LocalVolume>,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    let group = VolumeGroup::reaching(tx, &path.name(), &path.node_id, Reach::Needs)?;
    group.check_free(tx)?;
    check_services_can_leave(tx, &group)?;
    copies.retain(|copy| group.volumes.contains(&copy.name));

    let mut found_paths = group.paths.clone();
    for found in &mut found_paths {
        let name = found.name();
        let Some(copy) = copies.iter().find(|copy| copy.name == name) else {
            let node = tx.node_name(target);
            return Err(refused(format!(
                "node {node} has no volume {name} for {}: import it there first",
                found.key
            )));
        };
        found.is_file = copy.has_single_file;
    }

    let is_adopted = |location: &str| found_paths.iter().any(|found| found.provides(location));
    last_uses::accept_locations(tx, &path.project, is_adopted)?;

    let names = Vec::from_iter(found_paths.iter().map(ProjectPath::name));
    GroupMove { group, found_paths }.relocate(tx, target, now, random)?;

    // The paths are volumes now, and still bound to their old node.
    for name in names {
        if !copies::is_bound(tx, &name, &path.node_id) {
            continue;
        }

        let request = BindVolumeRequest {
            name,
            node_id: target.to_owned(),
            from_node_id: path.node_id.clone(),
            ..Default::default()
        };
        let mut choice = CopyChoice::new(tx, &request)?;
        let listed = copies.iter().filter(|copy| choice.group.volumes.contains(&copy.name));
        choice.verify(tx, listed.cloned().collect())?;
        choice.write(tx, now, random)?;
    }
    Ok(())
}

/// Records that an admin has chosen the present folder of a path. Its project then waits for no node.
pub(crate) fn accept_folder(tx: &mut Transaction, path: &ProjectPath) -> Result<(), store::Error> {
    tx.remove_state::<UnfinishedRestore>(&path_key(path))?;
    last_uses::accept_locations(tx, &path.project, |location| path.provides(location))?;

    if let Some(mut record) = tx.project(&path.project) {
        // The project folder may be a new one, which must not count as a loss of this data.
        let accepted = record.places.values_mut().filter(|place| path.provides(&place.path));
        accepted.for_each(|place| place.folder_identity.clear());
        tx.put_project(&path.project, &record)?;
    }

    let Some(mut progress) = progress(tx, &path.project) else { return Ok(()) };
    progress.is_waiting = false;
    progress.rival_node_ids.remove(&path.name());
    store_progress(tx, &path.project, progress)
}

fn store_progress(
    tx: &mut Transaction,
    project: &str,
    mut progress: RestoredFolders,
) -> Result<(), store::Error> {
    let names = Vec::from_iter(written_paths(tx, project).iter().map(ProjectPath::name));
    progress.rival_node_ids.retain(|name, _| names.contains(name));

    let stored = tx.project_data(project).unwrap_or_default();
    let restored_folders = progress.remainder();
    if stored.restored_folders == restored_folders {
        return Ok(());
    }
    tx.put_project_data(project, Some(&ProjectData { restored_folders, ..stored }))
}
