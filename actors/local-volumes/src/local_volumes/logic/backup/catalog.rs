//! Which data a backup with volumes gets, and how it names the rest.

use std::collections::BTreeSet;

use actors_loops::orchestrator::task::is_global;
use actors_placement::bindings::{MAIN, copies, of_volume, record, users_on};
use actors_state::store::View;
use protocol::{
    objects::Service,
    swarm::{
        BackupOmission, CopyFault, LocalVolume, ProjectPath, SavedGroup, SavedVolume,
        VolumeBinding, VolumeCatalog, copy_expectation::Phase,
    },
    wire::node_status::State,
};

use super::{paths, unsaved};
use crate::local_volumes::logic::{
    generations,
    group::{MountIndex, Reach, VolumeGroup},
};

const ABSENT_NODE: &str = "the node is down or removed";

/// Returns the groups of all bound copies and of these paths, and the other mounts of services.
pub(crate) fn plan(view: &View, written: &[ProjectPath]) -> VolumeCatalog {
    let mut catalog = VolumeCatalog::default();

    for group in all_groups(view, written) {
        if is_present(view, &group.node_id) {
            catalog.groups.push(group);
            continue;
        }
        catalog.omissions.extend(group.volumes.iter().map(|volume| match volume.project_path() {
            Some(path) => paths::unreachable(view, path),
            None => absent(view, &volume.name, &group.node_id, ABSENT_NODE),
        }));
    }

    for service in view.services() {
        catalog.omissions.extend(unsaved_mounts(view, service, written));
    }
    catalog
}

/// Returns the groups of all bound copies and of these paths, whatever the state of their nodes.
pub(super) fn all_groups(view: &View, written: &[ProjectPath]) -> Vec<SavedGroup> {
    let mut groups = Vec::new();
    let mut planned = BTreeSet::new();
    let index = MountIndex::of(view);
    let nodes_with_paths = BTreeSet::from_iter(written.iter().map(|path| &path.node_id));

    let of_volumes = bound_copies(view).map(|(volume, node)| (volume.to_owned(), node));
    let of_paths = written.iter().map(|path| (path.name(), path.node_id.clone()));
    for (first, node) in of_volumes.chain(of_paths) {
        if planned.contains(&(first.clone(), node.clone())) {
            continue;
        }

        let reach = if nodes_with_paths.contains(&node) { Reach::Data } else { Reach::Volumes };
        let mut group = group_around(&index, &first, &node, reach);
        group.volumes.retain(|volume| planned.insert((volume.name.clone(), node.clone())));
        groups.push(group);
    }
    groups
}

/// Returns the mounts of a service that are neither bound volumes nor among these paths.
pub(super) fn unsaved_mounts(
    view: &View,
    service: &Service,
    written: &[ProjectPath],
) -> Vec<BackupOmission> {
    let of_its_node =
        written.iter().filter(|path| service.spec.required_node() == Some(&path.node_id));

    let mut omissions = unsaved::of_service(view, service);
    omissions.retain(|omitted| !of_its_node.clone().any(|path| path.provides(&omitted.source)));
    omissions
}

/// Returns an omission for each volume of a group whose node is down or removed, and `None` for any other group. Only the
/// data of deployed services counts as needed.
pub(crate) fn of_absent_node(view: &View, group: &SavedGroup) -> Option<Vec<BackupOmission>> {
    let omit = |volume: &SavedVolume| match volume.project_path() {
        Some(path) => paths::lost(view, path, ABSENT_NODE),
        None => absent(view, &volume.name, &group.node_id, ABSENT_NODE),
    };

    (!is_present(view, &group.node_id)).then(|| group.volumes.iter().map(omit).collect())
}

fn is_present(view: &View, node: &str) -> bool {
    view.node(&node.into()).is_some_and(|node| node.status.state() != State::Down)
}

fn group_around(index: &MountIndex<'_>, first: &str, node: &str, reach: Reach) -> SavedGroup {
    // A group that is too large to stop can still be read volume by volume.
    let group = VolumeGroup::reaching_in(index, first, node, reach);
    let names = group.map_or_else(|_| vec![first.to_owned()], |group| group.volumes);

    let planned = |name: String| {
        let path = index.path(&name, node).filter(|path| path.is_written && reach == Reach::Data);
        let copy = path.map(|path| LocalVolume {
            project_path: Some(path.clone().into()),
            ..Default::default()
        });
        SavedVolume { name, copy, ..Default::default() }
    };
    SavedGroup {
        node_id: node.to_owned(),
        node_name: index.view.node_name(node).to_owned(),
        volumes: names.into_iter().map(planned).collect(),
        with_project_paths: reach == Reach::Data,
        ..Default::default()
    }
}

/// Returns the volume and the node of each binding. The main copy of a volume comes first.
fn bound_copies(view: &View) -> impl Iterator<Item = (&str, String)> {
    let keys = view.states::<VolumeBinding>("").filter_map(|(key, _)| key.split_once('/'));
    let volumes: BTreeSet<_> = keys.map(|(volume, _user)| volume).collect();

    let local = volumes.into_iter().filter(|volume| !record(view, volume).is_remote);
    local.flat_map(|volume| of_volume(view, volume).map(move |(_, bound)| (volume, bound.node_id)))
}

/// Returns the copies of a volume to save, among those that its node has listed. Processes and containers can each
/// have one.
pub(crate) fn select_copies(
    view: &View,
    volume: &str,
    node: &str,
    listed: &[LocalVolume],
) -> Result<Vec<LocalVolume>, BackupOmission> {
    let failure = |cause: &str| omission(view, volume, node, cause);
    if !copies::is_bound(view, volume, node) {
        return Err(failure("it has just moved"));
    }

    let is_used = |copy: &&LocalVolume| {
        copy.is_of(&copies::executor(view, volume, node))
            || users_on(view, volume, node).any(|user| copy.is_of(user.executor()))
    };
    let selected: Vec<_> =
        listed.iter().filter(|copy| copy.name == volume).filter(is_used).cloned().collect();
    if selected.is_empty() {
        return Err(absent(view, volume, node, "the node does not have it"));
    }

    for copy in &selected {
        if copy.driver != "local" || !copy.options.is_empty() {
            let omitted = failure("it has a driver or driver options");
            return Err(BackupOmission { is_failure: false, ..omitted });
        }
        // A restore would make an empty or outdated copy the newest, as a move would.
        if let Some(fault) = generations::obstacle_to_move(view, copy) {
            return Err(failure(&fault));
        }
    }
    Ok(selected)
}

/// Returns the omission for a copy that a removed service has left bound, and that a global service mounts now. No
/// backup can stop that service, so the copy must not fail every backup that stops the others.
pub(crate) fn of_global_service(view: &View, copy: &LocalVolume) -> Option<BackupOmission> {
    let LocalVolume { name: volume, node_id: node, .. } = copy;
    let tasks = copy.task_ids.iter().filter_map(|id| view.task(&id.as_str().into()));
    let mut services = tasks.filter_map(|task| view.service(&task.service_id));
    if !services.any(|service| is_global(service)) || users_on(view, volume, node).next().is_some()
    {
        return None;
    }

    let omitted = omission(view, volume, node, "only a global service uses it");
    Some(BackupOmission { is_failure: false, ..omitted })
}

/// Names the data that the archive of a listed copy lacks, if the copy is bound and not the expected one.
pub(crate) fn describe_lost_data(view: &View, copy: &LocalVolume) -> Option<String> {
    let LocalVolume { name, node_id, .. } = copy;
    let is_bound =
        copies::is_bound(view, name, node_id) && copy.is_of(&copies::executor(view, name, node_id));
    let fault = generations::present_fault(view, copy);
    if !is_bound || fault == CopyFault::None {
        return None;
    }

    let node = view.node_name(node_id);
    Some(format!("some data of volume {name}: its copy on {node} is {}", fault.adjective()))
}

/// Returns the entry of the catalog for a copy.
pub(crate) fn entry(view: &View, copy: &LocalVolume, archive_id: String) -> SavedVolume {
    let users = users_of(view, &copy.name, &copy.node_id, copy.project_path.is_some());

    SavedVolume {
        name: copy.name.clone(),
        users,
        copy: Some(copy.clone()),
        archive_bytes: 0,
        archive_id,
    }
}

/// Returns the users that are bound to a volume on a node.
pub(super) fn users_of(view: &View, volume: &str, node: &str, is_path: bool) -> Vec<String> {
    // A path may have become a volume by the time of its restore.
    if is_path {
        return vec![MAIN.to_owned()];
    }

    let bound = of_volume(view, volume).filter(|(_, binding)| binding.node_id == node);
    bound.map(|(user, _)| user.to_owned()).collect()
}

/// Reports a bound copy that is out of reach. That fails the backup only if a service expects data in the copy, so that
/// the binding of a forgotten service cannot fail every backup.
fn absent(view: &View, volume: &str, node: &str, cause: &str) -> BackupOmission {
    let is_mounted = users_on(view, volume, node).next().is_some();
    let had_data = copies::expectation(view, volume, node).phase() != Phase::New;

    let is_failure = is_mounted && had_data;
    BackupOmission {
        is_failure,
        is_dispensable: !is_failure,
        ..omission(view, volume, node, cause)
    }
}

fn omission(view: &View, volume: &str, node: &str, cause: &str) -> BackupOmission {
    let message = format!("volume {volume} on {}: {cause}", view.node_name(node));
    BackupOmission { message, is_failure: true, source: volume.to_owned(), ..Default::default() }
}
