//! The stored phases of a move, and the transactions between them.
//!
//! ```text
//! CHECKING -> STOPPING -> COPYING -> MOVED
//!     '-----------'----------'-----> FAILED or CANCELLED
//! ```
//!
//! A move is *open* in the first three phases. Each transaction reads the phase again, so of a cancellation and a
//! commit only the first takes effect.

use actors_placement::{
    bindings::{VolumeHome, of_volume, project_paths, remedies},
    scheduler::move_target,
};
use actors_state::store::{self, Transaction, View};
use prost_types::Timestamp;
use protocol::swarm::{BindVolumeRequest, CancelMoveRequest, VolumeMove, volume_move::Phase};
use rand::Rng;

use super::{
    group::{Reach, RebindCause, VolumeGroup},
    move_reports, refused,
    relocation::{GroupMove, check_movable, commit_return, returnable},
    removal::end_hold,
    requests::node_or_main,
    transfer::end_unbroken_hold,
};
use crate::control::Error;

/// How many ended moves a new move leaves in the store.
pub(crate) const ENDED_MAX: usize = 64;

/// Returns all stored moves, in the order of their last change.
pub(crate) fn history(view: &View) -> Vec<VolumeMove> {
    let mut moves: Vec<VolumeMove> = view.all_states().collect();
    moves.sort_by_cached_key(|stored| view.state_version::<VolumeMove>(&stored.id));
    moves
}

/// Returns the last move of a volume. A volume has at most one open move, which is its last.
pub(crate) fn last_of<'m>(history: &'m [VolumeMove], volume: &str) -> Option<&'m VolumeMove> {
    history.iter().rfind(|stored| stored.volumes.iter().any(|moved| moved == volume))
}

/// Returns the move that a repeated request has begun earlier, if that move is open or its result still holds.
pub(crate) fn repeated_by(view: &View, request: &BindVolumeRequest) -> Option<VolumeMove> {
    let last = last_of(&history(view), &request.name)?.clone();
    let source = source_of(view, request)?;

    let is_repeated = if last.is_open() {
        let accepts_target = request.node_id.is_empty() || request.node_id == last.to_node_id;
        source == last.from_node_id && accepts_target
    } else {
        has_fulfilled(view, &last, request, &source)
    };
    is_repeated.then_some(last)
}

/// Whether an ended move has brought a volume to the requested node, and has left nothing to move from `source`.
fn has_fulfilled(
    view: &View,
    ended: &VolumeMove,
    request: &BindVolumeRequest,
    source: &str,
) -> bool {
    let target = &request.node_id;
    if ended.phase() != Phase::Moved || ended.to_node_id != *target {
        return false;
    }

    let is_bound_to =
        |node: &str| of_volume(view, &request.name).any(|(_, binding)| binding.node_id == node);
    let has_left_source = source == ended.from_node_id && !is_bound_to(source);
    is_bound_to(target) && (source == target || has_left_source)
}

/// Stores a new move. Fails while another transfer has one of its volumes.
pub(crate) fn create(
    tx: &mut Transaction,
    id: &str,
    request: &BindVolumeRequest,
) -> Result<VolumeMove, Error> {
    tx.check_upgraded().map_err(refused)?;

    let name = &request.name;
    let Some(source) = source_of(tx, request) else {
        return Err(refused(format!(
            "no task is bound to volume {name}: name its node with --from"
        )));
    };
    let group = VolumeGroup::reaching(tx, name, &source, reach_for(&request.node_id))?;

    let (open, ended): (Vec<_>, Vec<_>) = history(tx).into_iter().partition(VolumeMove::is_open);
    if let Some(other) = group.volumes.iter().find_map(|volume| last_of(&open, volume)) {
        return Err(refused(move_reports::summary(tx, other)));
    }
    group.check_free(tx)?;
    check_movable(tx, &group)?;
    // Until the nodes have reported after a restore, the source may be the old copy of a later move.
    // No node reports on a path.
    let is_volume = |home: &VolumeHome| group.paths.iter().all(|path| path.name() != home.volume);
    if let Some(reason) =
        homes(&group).filter(is_volume).find_map(|home| remedies::describe_restore(tx, &home))
    {
        return Err(refused(reason));
    }

    for old in ended.iter().rev().skip(ENDED_MAX) {
        tx.remove_state::<VolumeMove>(&old.id)?;
    }

    let created = VolumeMove {
        id: id.to_owned(),
        name: name.clone(),
        project_paths: group.paths.iter().map(|path| (path.name(), path.path.clone())).collect(),
        volumes: group.volumes,
        from_node_id: source,
        to_node_id: request.node_id.clone(),
        ..Default::default()
    };
    tx.put_state(id, &created)?;
    Ok(created)
}

/// Returns the node from which a request moves a volume, or the path of a project.
fn source_of(view: &View, request: &BindVolumeRequest) -> Option<String> {
    match project_paths::all(view).into_iter().find(|path| path.name() == request.name) {
        Some(path) if request.from_node_id.is_empty() => Some(path.node_id),
        Some(_) | None => node_or_main(view, &request.from_node_id, &request.name),
    }
}

/// A request without a target is from a drain.
fn reach_for(target: &str) -> Reach {
    if target.is_empty() { Reach::Project } else { Reach::Needs }
}

fn homes(group: &VolumeGroup) -> impl Iterator<Item = VolumeHome> {
    group
        .volumes
        .iter()
        .map(|volume| VolumeHome { volume: volume.clone(), node_id: group.node.clone() })
}

/// Says why a move must not replace the copies on `target`, if one of them may have writes that the source lacks.
pub(crate) fn newer_copy_on(view: &View, group: &VolumeGroup, target: &str) -> Option<String> {
    homes(group).find_map(|home| move_target::newer_copy_on(view, &home, target))
}

/// Returns the group that a move takes. Fails if the group no longer has the volumes of the move.
pub(crate) fn group_of(view: &View, stored: &VolumeMove) -> Result<VolumeGroup, Error> {
    let group = VolumeGroup::reaching(
        view,
        &stored.name,
        &stored.from_node_id,
        reach_for(&stored.to_node_id),
    )?;
    if group.volumes != stored.volumes {
        return Err(refused("the users of the volume have just changed: try again"));
    }
    Ok(group)
}

/// Changes a move. Fails if the move has ended, which discards the whole transaction.
pub(crate) fn update(
    tx: &mut Transaction,
    id: &str,
    change: impl FnOnce(&mut VolumeMove),
) -> Result<(), Error> {
    let Some(mut stored) = tx.state(id).filter(VolumeMove::is_open) else {
        return Err(refused("the move has ended"));
    };

    change(&mut stored);
    Ok(tx.put_state(id, &stored)?)
}

/// Binds a group to the target, which has complete copies, and lets its tasks start there (DATA-2).
pub(crate) fn commit(
    tx: &mut Transaction,
    id: &str,
    moved: &GroupMove,
    target: &str,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    // During a long copy, the target may have been drained, or the services may have changed.
    let group = &moved.group;
    if !group.pinned.is_empty() || !group.paths.is_empty() {
        group.check_current(tx)?;
        check_movable(tx, group)?;
    }

    let stored: VolumeMove = tx.state(id).unwrap_or_default();
    let mut originals = Vec::new();
    for volume in stored.returning_paths.keys() {
        let original = returnable(tx, volume, &group.node, target);
        originals.push(
            original
                .ok_or_else(|| refused("the users of the volume have just changed: try again"))?,
        );
    }
    moved.relocate(tx, target, now, random)?;

    update(tx, id, |stored| stored.set_phase(Phase::Moved))?;
    end_unbroken_hold(tx, group, id)?;
    group.rebind(tx, target, RebindCause::Move)?;

    for original in originals {
        commit_return(tx, original, &stored, now, random)?;
    }
    Ok(())
}

/// Records why a move has failed, unless it has ended. A commit whose outcome was unknown may have ended it.
pub(crate) fn fail(tx: &mut Transaction, id: &str, failure: String) -> Result<(), store::Error> {
    let Some(stored) = tx.state(id).filter(VolumeMove::is_open) else { return Ok(()) };

    abort(tx, &VolumeMove { phase: Phase::Failed.into(), failure, ..stored })
}

/// Cancels a move, and returns the message for the operator. A request with an ID can be repeated.
pub(crate) fn cancel(tx: &mut Transaction, request: &CancelMoveRequest) -> Result<String, Error> {
    let found = if request.move_id.is_empty() {
        last_of(&history(tx), &request.name).cloned().filter(VolumeMove::is_open)
    } else {
        tx.state(&request.move_id)
    };
    let Some(mut stored) = found else {
        return Err(refused(format!(
            "volume {} is not being moved: `swarmctl volume ls` shows where it is bound",
            request.name
        )));
    };

    if stored.phase() == Phase::Moved {
        return Err(refused(format!("too late to cancel: {}", move_reports::summary(tx, &stored))));
    }
    if stored.is_open() {
        stored.set_phase(Phase::Cancelled);
        abort(tx, &stored)?;
    }
    Ok(move_reports::summary(tx, &stored))
}

/// Stores a move that has ended without a commit, and lets its tasks start again at the source.
fn abort(tx: &mut Transaction, ended: &VolumeMove) -> Result<(), store::Error> {
    for volume in &ended.volumes {
        end_hold(tx, volume, &ended.id)?;
    }
    tx.put_state(&ended.id, ended)
}
