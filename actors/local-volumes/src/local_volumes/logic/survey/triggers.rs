//! Which changes of the store call for a survey of the copies on the nodes.

use std::collections::BTreeSet;

use actors_placement::bindings::{VolumeUser, copies, of_volume, project_paths};
use actors_state::store::{Changes, View, state_key};
use protocol::{
    image_volume::VolumeOwner,
    objects::{Task, TaskState},
    reason::StatusReason,
    swarm::{CopyFault, CopyRecord, VolumeBinding, copy_expectation::Phase},
    wire::node_status::State,
};

/// Whether a node has returned, was upgraded or was removed. Any volume may have a copy on that node.
pub(crate) fn affects_all(view: &View, changes: &Changes) -> bool {
    has_node_changed(changes) && view.states::<VolumeBinding>("").next().is_some()
}

fn has_node_changed(changes: &Changes) -> bool {
    changes.nodes.values().any(|change| {
        let Some(after) = &change.after else { return true };
        let is_as_before = change.before.as_ref().is_some_and(|before| {
            before.status.state() == State::Ready && before.description == after.description
        });
        after.status.state() == State::Ready && !is_as_before
    })
}

/// Returns the volumes that are folders again. They have no bindings, so no scan finds a copy that their last node has yet
/// to mark as superseded.
fn returned_volumes(view: &View) -> Vec<String> {
    let keys = view.states::<CopyRecord>("").filter_map(|(key, _)| key.split_once('/'));
    let is_folder = |volume: &&str| {
        of_volume(view, volume).next().is_none()
            && project_paths::written_with_name(view, volume).is_some()
    };

    keys.map(|(volume, _node)| volume).filter(is_folder).map(str::to_owned).collect()
}

/// Returns the volumes of changed tasks that need a survey, and the volumes whose copies were just chosen.
pub(crate) fn affected(view: &View, changes: &Changes) -> BTreeSet<String> {
    let mut volumes = BTreeSet::new();
    for task in changes.tasks.values().filter_map(|change| change.after.as_ref()) {
        let Some(user) = VolumeUser::of(view, task) else { continue };
        let names = user.volumes.into_iter().map(|volume| volume.name);
        volumes.extend(names.filter(|volume| needs_survey(view, task, volume)));
    }

    let changed_copies = changes.resources.keys().filter_map(state_key::<CopyRecord>);
    for (volume, node) in changed_copies.filter_map(|key| key.split_once('/')) {
        let record = copies::stored(view, volume, node);
        let is_chosen = record.expected.is_some_and(|expected| expected.phase() == Phase::Chosen);
        if is_chosen && record.report.is_none() {
            volumes.insert(volume.to_owned());
        }
    }

    if has_node_changed(changes) {
        volumes.extend(returned_volumes(view));
    }

    // The volume of an image is bound only after its task has reported it, and that task may not change again.
    let changed_bindings = changes.resources.keys().filter_map(state_key::<VolumeBinding>);
    for (volume, _user) in changed_bindings.filter_map(|key| key.split_once('/')) {
        if VolumeOwner::of_volume(volume).is_some() {
            volumes.insert(volume.to_owned());
        }
    }
    volumes
}

/// Whether a task waits for a volume, or may have created a copy that the leader has not seen.
fn needs_survey(view: &View, task: &Task, volume: &str) -> bool {
    if task.status.err.is(StatusReason::DataAwaited) {
        return true;
    }
    if task.node_id.is_empty() || task.status.state < TaskState::STARTING {
        return false;
    }

    let record = copies::stored(view, volume, task.node_id.as_str());
    record.fault() != CopyFault::None || record.report.is_none_or(|report| !report.exists)
}
