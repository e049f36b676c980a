//! Lets a volume take its old path again when it moves to the node on which it was a folder of a project.

use std::sync::Arc;

use actors_loops::orchestrator::task::is_global;
use actors_placement::bindings::{key, of_volume};
use actors_state::store::{Transaction, View};
use project_plan::facts::{follow_returns, record_return};
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    swarm::{CopyRecord, FolderOriginal, VolumeBinding, VolumeMove, folder_original::Step},
    wire::Mount,
};
use rand::Rng;
use rollout::NAMESPACE_LABEL;

use super::{moved_group::check_no_rollout, services::rewrite};
use crate::{control::Error, local_volumes::logic::originals};

/// Returns the original whose path a volume can take on `target`, as far as the store knows. All users of the volume must
/// belong to its project, and share the copy on `source`.
pub(crate) fn returnable(
    view: &View,
    volume: &str,
    source: &str,
    target: &str,
) -> Option<FolderOriginal> {
    let original = originals::find(view, volume, target)?;
    let path = original.path.as_ref()?;
    let place = view.project(&path.project)?.places.remove(&path.key)?;

    let is_superseded = matches!(original.due(), Step::Done | Step::Supersede);
    let is_whole_place =
        place.is_volume() && place.part_of.is_empty() && place.is_file == path.is_file;
    let has_one_copy = of_volume(view, volume).all(|(_, binding)| binding.node_id == source);

    let can_mount_path = |user: &Arc<Service>| {
        user.spec.label(NAMESPACE_LABEL) == Some(path.project.as_str())
            && !is_global(user)
            && mounts_of(user, volume).all(Mount::stands_for_project_path)
    };
    let can_all_follow = users_of(view, volume).iter().all(can_mount_path);

    (is_superseded && is_whole_place && has_one_copy && can_all_follow).then_some(original)
}

/// Whether a volume can take its old path on the target of a move, before that node is asked.
pub(crate) enum ReturnOutlook {
    Possible(Box<FolderOriginal>),
    /// It moves as any volume does, for this reason.
    StaysVolume(&'static str),
}

/// Judges a return before its tasks stop. Fails during a rollout, which the commit would refuse only after the copy.
pub(crate) fn check_return(
    view: &View,
    volume: &str,
    source: &str,
    target: &str,
) -> Result<ReturnOutlook, Error> {
    let Some(original) = returnable(view, volume, source, target) else {
        return Ok(ReturnOutlook::StaysVolume("not all its users can mount that path"));
    };
    if !originals::can_take_steps(view, target) {
        return Ok(ReturnOutlook::StaysVolume("the swarmd of that node is too old"));
    }

    if let Some(path) = &original.path {
        check_no_rollout(view, &path.project)?;
    }
    Ok(ReturnOutlook::Possible(Box::new(original)))
}

/// Makes the services mount the path of an `original` again, once the move has bound its volume to that node. The node
/// starts no task there until it has given the path to the copy that has arrived.
pub(crate) fn commit_return(
    tx: &mut Transaction,
    original: FolderOriginal,
    moved: &VolumeMove,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    let volume = original.volume.clone();
    let path = original.path.clone().unwrap_or_default();
    let project = &path.project;
    check_no_rollout(tx, project)?;

    let users = users_of(tx, &volume);
    let names = Vec::from_iter(users.iter().map(|user| user.name().to_owned()));
    let mut record = tx.project(project).unwrap_or_default();
    record_return(&mut record, &path, &names);
    for user in &users {
        rewrite(tx, user, |spec| follow_returns(spec, project, &record), now, random)?;
    }

    // A removed service gets its next home from the places of its mounts.
    for (name, home) in &mut record.homes {
        if *home == moved.from_node_id && tx.service_named(name).is_none() {
            home.clear();
        }
    }
    tx.put_project(project, &record)?;

    // A path has no bindings. The record of the volume stays, so that its old copy is still listed.
    for binding_key in Vec::from_iter(of_volume(tx, &volume).map(|(user, _)| key(&volume, user))) {
        tx.remove_state::<VolumeBinding>(&binding_key)?;
    }
    let on_target = key(&volume, &path.node_id);
    tx.remove_state::<CopyRecord>(&on_target)?;

    let due = FolderOriginal { due: Step::Return.into(), suffix: moved.id.clone(), ..original };
    Ok(tx.put_state(&on_target, &due)?)
}

/// Returns the services that mount a volume. A one-off run has ended before the move, and never starts again.
fn users_of(view: &View, volume: &str) -> Vec<Arc<Service>> {
    let is_one_off = |service: &Service| service.runs().is_some_and(|runs| runs.is_one_off());

    view.services()
        .filter(|service| !is_one_off(service) && mounts_of(service, volume).next().is_some())
        .cloned()
        .collect()
}

fn mounts_of<'s>(service: &'s Service, volume: &'s str) -> impl Iterator<Item = &'s Mount> {
    let mounts = service.spec.container().into_iter().flat_map(|container| &container.mounts);
    mounts.filter(move |mount| mount.source == volume)
}
