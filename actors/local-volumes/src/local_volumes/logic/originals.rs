//! What becomes of a folder of a project after its data has moved into a volume. That folder is the *original*.
//!
//! The commit of a move only stores the step that is due. The node takes it afterwards, however long it is away.

use std::{collections::BTreeMap, path::Path};

use actors_placement::bindings::{copies, key, of_volume};
use actors_state::store::{Error, Transaction, View};
use project_plan::FormerFolder;
use protocol::{
    release::{NodeProgram, ReleaseAge},
    swarm::{
        FolderOriginal, FolderState, MountPlace, ProjectPath, ProjectRecord, folder_original::Step,
    },
    wire::node_status::State,
    writers::is_named_like_configuration,
};
use rollout::plan::{data::normalized, run_data::path_of_key};

/// How many originals a transaction changes.
const ORIGINALS_MAX: usize = 16;

/// Returns the original that a volume has on a node.
pub(crate) fn stored(view: &View, volume: &str, node: &str) -> Option<FolderOriginal> {
    view.state(&key(volume, node))
}

/// As [`stored`], but also finds the original of a move that release 0.6 has made.
pub(crate) fn find(view: &View, volume: &str, node: &str) -> Option<FolderOriginal> {
    let is_wanted =
        |original: &FolderOriginal| original.volume == volume && original.node_id() == node;

    stored(view, volume, node).or_else(|| {
        let mut listed = view.projects().flat_map(|(_, record)| of_listed_moves(record));
        listed.find(is_wanted)
    })
}

/// Returns the originals that the listed moves of a project have left, the newest first. Release 0.6 has recorded nothing else
/// about them. An upgrade renames no folder, so no step is due.
fn of_listed_moves(record: ProjectRecord) -> Vec<FolderOriginal> {
    let mut originals = Vec::new();

    for moved in record.data.unwrap_or_default().relocations.into_iter().rev() {
        for path in moved.paths.into_iter().filter(leaves_original) {
            originals.push(FolderOriginal {
                volume: path.name(),
                path: Some(path),
                suffix: moved.to_node_id.clone(),
                ..Default::default()
            });
        }
    }
    originals
}

/// Stores the originals that only the listed moves of a project tell of, because its removal clears that list.
pub fn keep_listed_originals(tx: &mut Transaction, project: &str) -> Result<(), Error> {
    let listed = of_listed_moves(tx.project(project).unwrap_or_default());

    for original in listed.into_iter().take(ORIGINALS_MAX) {
        let has_newer_data = of_volume(tx, &original.volume).next().is_some();
        if has_newer_data && stored(tx, &original.volume, original.node_id()).is_none() {
            tx.put_state(&key(&original.volume, original.node_id()), &original)?;
        }
    }
    Ok(())
}

/// Returns the folders and files of a project that moves have turned into volumes.
pub fn former_folders(view: &View, project: &str) -> Vec<FormerFolder> {
    let mut originals = BTreeMap::new();
    let listed = of_listed_moves(view.project(project).unwrap_or_default());

    for original in view.all_states::<FolderOriginal>().chain(listed) {
        originals.entry(key(&original.volume, original.node_id())).or_insert(original);
    }

    let mut folders = Vec::new();
    for original in originals.into_values() {
        let Some(path) = original.path.filter(|path| path.project == project) else { continue };
        if view.node(&path.node_id.as_str().into()).is_none() {
            continue;
        }

        folders.push(FormerFolder {
            is_back: copies::is_bound(view, &original.volume, &path.node_id),
            is_renamed: !original.kept_path.is_empty(),
            node_name: view.node_name(&path.node_id).to_owned(),
            volume: original.volume,
            key: path.key,
            node_id: path.node_id,
            path: path.path,
        });
    }
    folders
}

/// Returns the folders and files of the projects other than `project` whose live data is in volumes. Those that were sent
/// have no node, and their paths on the machine of the last deployment.
pub fn moved_paths_of_others(view: &View, project: &str) -> Vec<ProjectPath> {
    let mut paths = Vec::new();

    // `down` clears the listed moves, and release 0.6 has stored no originals.
    let mut stored = BTreeMap::<String, Vec<ProjectPath>>::new();
    for path in view.all_states::<FolderOriginal>().filter_map(|original| original.path) {
        stored.entry(path.project.clone()).or_default().push(path);
    }

    for (other, record) in view.projects().filter(|(other, _)| other != project) {
        let mut moved = stored.remove(&other).unwrap_or_default();
        let listed = of_listed_moves(record.clone());
        moved.extend(listed.into_iter().filter_map(|original| original.path));
        moved.retain(|path| record.places.get(&path.key).is_none_or(MountPlace::is_volume));

        paths.append(&mut moved);
        paths.extend(sent_paths(&other, &record));
    }

    paths.retain(|path| of_volume(view, &path.name()).next().is_some());
    paths
}

/// Returns the sources of a project that have volumes of their own. Those of a preview hold nothing that others could need.
fn sent_paths(project: &str, record: &ProjectRecord) -> Vec<ProjectPath> {
    let data = record.data.as_ref().filter(|data| !data.is_preview);
    let Some(origin) = data.and_then(|data| data.origin.as_ref()) else { return Vec::new() };

    let mut paths = Vec::new();
    for (key, place) in &record.places {
        if place.is_volume() && place.part_of.is_empty() {
            // The home folder of the client is unknown, so a key such as `~/data` stands for its path.
            let path = path_of_key(key, Path::new(&origin.folder)).unwrap_or_else(|| key.into());
            paths.push(ProjectPath {
                project: project.to_owned(),
                key: key.clone(),
                path: normalized(&path),
                is_written: true,
                ..Default::default()
            });
        }
    }
    paths
}

/// Whether a path is outdated after its move. A file with settings is no data, and stays in use as their source.
fn leaves_original(path: &ProjectPath) -> bool {
    let has_settings = path.is_file && is_named_like_configuration(&path.path);
    path.is_written && !has_settings
}

/// Has the node of a path supersede it.
pub(crate) fn record_departure(
    tx: &mut Transaction,
    path: &ProjectPath,
    suffix: impl FnOnce() -> String,
) -> Result<(), Error> {
    if !leaves_original(path) {
        return Ok(());
    }

    let original = FolderOriginal {
        volume: path.name(),
        path: Some(path.clone()),
        due: Step::Supersede.into(),
        suffix: suffix(),
        ..Default::default()
    };
    tx.put_state(&key(&original.volume, &path.node_id), &original)
}

/// Stores the answer of a node to the step that was `asked`, unless another step has become due since.
pub(crate) fn record_answer(
    tx: &mut Transaction,
    state_key: &str,
    asked: &FolderOriginal,
    answer: FolderOriginal,
) -> Result<(), Error> {
    if tx.state::<FolderOriginal>(state_key).as_ref() != Some(asked) {
        return Ok(());
    }
    if asked.due() != Step::Supersede {
        return tx.remove_state::<FolderOriginal>(state_key);
    }

    let FolderOriginal { kept_path, obstacle, .. } = answer;
    let settled = FolderOriginal { due: Step::Done.into(), kept_path, obstacle, ..asked.clone() };
    tx.put_state(state_key, &settled)
}

/// Frees the old paths of a volume that was deleted or released, because no newer data exists for them any more.
pub(crate) fn forget_if_unbound(tx: &mut Transaction, volume: &str) -> Result<(), Error> {
    if of_volume(tx, volume).next().is_some() {
        return Ok(());
    }

    let prefix = key(volume, "");
    let stored_keys = tx.states::<FolderOriginal>(&prefix).map(|(key, _)| key.to_owned());
    for state_key in Vec::from_iter(stored_keys.take(ORIGINALS_MAX)) {
        let original: FolderOriginal = tx.state(&state_key).unwrap_or_default();
        if original.due() != Step::Return {
            tx.put_state(&state_key, &FolderOriginal { due: Step::Forget.into(), ..original })?;
        }
    }
    Ok(())
}

/// Returns the state that each path gets from a step which its node has yet to take.
pub(crate) fn due_states(view: &View) -> Vec<(ProjectPath, FolderState)> {
    let mut states = Vec::new();

    for original in view.all_states::<FolderOriginal>() {
        let state = match original.due() {
            Step::Supersede => FolderState::Superseded,
            Step::Return => FolderState::Intact,
            Step::Done | Step::Forget | Step::Reinstate => continue,
        };
        states.push((original.path.unwrap_or_default(), state));
    }
    states
}

/// Whether a node is ready, and runs a release that knows originals.
pub(crate) fn can_take_steps(view: &View, node: &str) -> bool {
    let is_ready = view.node(&node.into()).is_some_and(|node| node.status.state() == State::Ready);
    is_ready && view.node_program(node) == NodeProgram::Swarmd(ReleaseAge::Current)
}

/// Whether the node has yet to take a step for a volume.
pub(crate) fn has_due_step(view: &View, volume: &str, node: &str) -> bool {
    stored(view, volume, node).is_some_and(|original| original.due() != Step::Done)
}

/// Tells the operator what has become of an original.
pub(crate) fn describe(original: &FolderOriginal, node_name: &str) -> String {
    let path = original.old_path();

    if original.due() != Step::Done {
        format!(
            "{path} on {node_name} is outdated, and is set aside as soon as that node can do so"
        )
    } else if !original.kept_path.is_empty() {
        format!("{node_name} keeps the old {path} as {} until you delete it", original.kept_path)
    } else if original.obstacle.is_empty() {
        format!("{path} on {node_name} no longer exists")
    } else {
        format!(
            "{path} on {node_name} is outdated, and keeps its name because {}: do not run Compose on it",
            original.obstacle
        )
    }
}

/// Whether a `volume use` means an original even if its node has no mark, as after a move of release 0.6. A listed move
/// outlasts that command, so it does not count on a node whose copy is in use.
pub(crate) fn is_expected(view: &View, volume: &str, node: &str) -> bool {
    if copies::is_bound(view, volume, node) {
        stored(view, volume, node).is_some()
    } else {
        find(view, volume, node).is_some()
    }
}

/// Tells the operator what `volume use` has done for an original. `answer` is `None` if the node had no mark.
pub(crate) fn describe_reinstatement(
    view: &View,
    volume: &str,
    node: &str,
    answer: Option<&FolderOriginal>,
) -> String {
    let node_name = view.node_name(node);
    let outcome = match answer {
        None => format!("tasks on {node_name} can mount whatever is at the old path of {volume}"),
        Some(answer) if answer.obstacle.is_empty() => {
            format!(
                "tasks on {node_name} can mount the files from before the move of {volume} again"
            )
        }
        Some(answer) => format!(
            "tasks on {node_name} can mount the old path of {volume} again, but the files from \
             before the move are not there, because {}",
            answer.obstacle
        ),
    };

    // A deployed service stays with its volumes even if its mounts are reset.
    let is_elsewhere = of_volume(view, volume).any(|(_, binding)| binding.node_id != node);
    let switch = if is_elsewhere {
        "move its named volumes to that node, and run `swarmctl down` and `swarmctl up --reset-mounts`"
    } else {
        "run `swarmctl up --reset-mounts`"
    };
    format!(
        "{outcome}; to switch the project to that path, and leave all later writes behind, {switch} \
         in its folder"
    )
}
