//! Keeps new tasks from starting on a place that their service has left since the backup of restored managers.
//!
//! The survey after a restore or a repair stores the notes of the nodes in the record of each project. A deployment or
//! `volume use` ends the wait.

use std::path::Path;

use actors_state::store::View;
use protocol::{
    image_volume::VolumeOwner,
    objects::{Service, Task},
    reason::{Sentence, StatusReason},
    remedy,
    swarm::{CopyFault, DataUse, ProjectData, RestoredFolders, UsedPlace, data_use::Kind},
    wire::node_status::State,
};

use super::{
    copies, of_volume, project_paths,
    remedies::{node_argument, repair_listing},
};
use crate::recorded_service::RecordedService;

/// Returns the volume or the folder that a service has at the path of a note, if that is not the noted place.
pub fn other_location(view: &View, data: &ProjectData, note: &UsedPlace) -> Option<String> {
    let is_at_path = |one: &&DataUse| one.service == note.service && one.target == note.target;
    let recorded = data.uses.iter().find(is_at_path).filter(|one| one.location != note.location);

    // The spec has precedence over the record, which misses failed rollouts and the changes of other clients.
    let Some(service) = view.service_named(&note.service) else {
        return recorded.map(|one| one.location.clone());
    };
    let mut mounts = service.spec.container().into_iter().flat_map(|container| &container.mounts);

    if let Some(mount) = mounts.find(|mount| Path::new(&mount.target) == Path::new(&note.target)) {
        let is_noted_place = note.is_source_of(mount) && !note.is_away_from(&service.spec);
        let holds_data = !mount.readonly && !mount.source.is_empty();
        return (holds_data && !is_noted_place).then(|| mount.first_volume().to_owned());
    }

    if note.kind() == Kind::ImageVolume {
        return other_image_volume(service, note);
    }
    recorded.filter(|one| one.kind() == Kind::ImageVolume).map(|one| one.location.clone())
}

/// Returns the volume that a service gets from its image, if the noted one is of a later service with its name.
fn other_image_volume(service: &Service, note: &UsedPlace) -> Option<String> {
    let noted = VolumeOwner::of_volume(&note.location)?;
    let own = VolumeOwner { service_id: service.id.as_str(), ..noted };

    let keeps_volumes = service.spec.binds_image_volumes() || keeps_unbound_volumes(service);
    (own != noted && keeps_volumes).then(|| own.volume_at(&note.target))
}

/// Whether the tasks of a service return to the volumes of their image without a binding, as several replicas do.
fn keeps_unbound_volumes(service: &Service) -> bool {
    !service.spec.binds_image_volumes()
        && service.task_spec().is_some_and(|spec| spec.instructions().keeps_image_volumes())
}

/// Returns a use without a location for each path at which a task gets such a volume. The record lists none of them.
fn unbound_uses(service: &Service, task: &Task, data: &ProjectData) -> Vec<DataUse> {
    let image = data.images.get(service.name()).filter(|_| keeps_unbound_volumes(service));
    let declared = image.into_iter().flat_map(|image| &image.paths);
    let unmounted = declared.filter(|path| !task.spec.has_mount_at(path));

    unmounted.map(|path| DataUse { target: path.clone(), ..Default::default() }).collect()
}

/// Whether the survey of a project has yet to begin, or to hear from a node that can answer.
pub fn is_report_due(view: &View, survey: &RestoredFolders) -> bool {
    let has_not_begun = survey.silent_node_ids.is_empty();
    let awaits_ready_node = survey.silent_node_ids.iter().any(|id| is_ready(view, id));

    survey.is_waiting && (has_not_begun || awaits_ready_node)
}

/// Says why a task must wait; `None` if nothing suggests that its service has newer data elsewhere.
pub fn describe_wait(view: &View, task: &Task) -> Option<Sentence> {
    let service = view.service(&task.service_id)?;
    let RecordedService { project, name, record } = RecordedService::of(view, service)?;
    let data = record.data.as_ref()?;
    let survey = data.restored_folders.as_ref()?;

    // A task whose node is away cannot start anyway, and has other remedies.
    let pinned_node = service.spec.required_node();
    if pinned_node.is_some_and(|node| !is_ready(view, node)) {
        return None;
    }

    let mut lost = data.lost_places().filter(|place| place.service == name);
    if let Some(why) = lost.find_map(|place| describe_switch(view, &project, data, place)) {
        return Some(Sentence::new(StatusReason::DataAwaited, why));
    }

    let own_node = pinned_node.unwrap_or(task.node_id.as_str());
    let unbound = unbound_uses(service, task, data);
    let mut uses = data.uses.iter().filter(|one| one.service == name).chain(&unbound);
    let why = uses.find_map(|one| describe_due_report(view, survey, one, own_node))?;
    Some(Sentence::new(StatusReason::DataAwaited, why))
}

/// Says which report a task awaits before it may mount the place of `data_use`, with the remedies. Only ready nodes count:
/// a task that requires the volume or the folder of an absent node has another wait.
fn describe_due_report(
    view: &View,
    survey: &RestoredFolders,
    data_use: &DataUse,
    own_node: &str,
) -> Option<String> {
    let DataUse { location, target, .. } = data_use;

    if survey.chosen_volumes.contains(location) {
        return None;
    }

    // Once the survey has stopped waiting, a node that returns holds only the tasks that would start on it.
    let holds_task = |node: &str| {
        survey.is_waiting || node == own_node || copies::is_bound(view, location, node)
    };
    let mut silent_nodes = survey.silent_node_ids.iter().map(String::as_str);

    let advice = match silent_nodes.find(|&node| is_ready(view, node) && holds_task(node)) {
        Some(node) => {
            let name = view.node_name(node);
            format!("{name} has not answered: wait, or {}", repair_listing(view, node))
        }
        None if is_report_due(view, survey) => "wait".to_owned(),
        None => return None,
    };

    let why = format!(
        "{target} may have newer data than the restored managers know, so the nodes are asked; {advice}"
    );
    Some(match command_to_use_volume(view, location) {
        Some(command) => format!("{why}, or accept the volume with {command}"),
        None => why,
    })
}

/// Names the newer data of a path, with the remedies.
fn describe_switch(
    view: &View,
    project: &str,
    data: &ProjectData,
    newer: &UsedPlace,
) -> Option<String> {
    // The removal of a node gives its data up.
    view.node(&newer.node_id.as_str().into())?;
    let outdated = other_location(view, data, newer)?;

    // A superseded copy holds the task by itself, and its remedies know about the move.
    if copies::all(view, &outdated).any(|(_, copy)| copy.fault() == CopyFault::Superseded) {
        return None;
    }

    let is_unbound =
        view.service_named(&newer.service).is_some_and(|one| keeps_unbound_volumes(one));
    let repetition = match newer.kind() {
        Kind::Volume => "run `swarmctl up` with the compose file that mounts it",
        Kind::NodePath | Kind::SentFolder => {
            "run `swarmctl up` with the compose file that mounts it, and add --reset-mounts if the \
             project has changed its folder or node"
        }
        Kind::ImageVolume if is_unbound => "run `swarmctl down` without -v, and then `swarmctl up`",
        Kind::ImageVolume => "mount that volume there by its `name:`, and run `swarmctl up`",
    };
    let acceptance = command_to_use_volume(view, &outdated)
        .or_else(|| command_to_use_folder(view, project, &outdated))
        .unwrap_or_else(|| remedy::up_leaving_data(&newer.service).to_string());

    Some(format!(
        "{} has newer data in {} than in {outdated}, because the managers have lost a change; to use \
         the newer data, {repetition}; or accept the older data with {acceptance}",
        newer.target,
        newer.describe()
    ))
}

fn command_to_use_volume(view: &View, volume: &str) -> Option<String> {
    let (_, binding) = of_volume(view, volume).next()?;
    let exists = copies::stored(view, volume, &binding.node_id).fault() != CopyFault::Missing;

    exists.then(|| remedy::use_volume(volume, node_argument(view, &binding.node_id)).to_string())
}

fn command_to_use_folder(view: &View, project: &str, folder: &str) -> Option<String> {
    let paths = project_paths::of_project(view, project);
    let path = paths.iter().find(|path| path.is_written && path.provides(folder))?;

    Some(remedy::use_volume(path.name(), node_argument(view, &path.node_id)).to_string())
}

fn is_ready(view: &View, node: &str) -> bool {
    view.node(&node.into()).is_some_and(|node| node.status.state() == State::Ready)
}
