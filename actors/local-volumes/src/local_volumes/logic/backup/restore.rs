//! Where a group of a backup goes, which present data is in its way, and what its restore writes.
//!
//! The *home* of a saved volume is the node to which its users are bound now. That need not be the node in the backup.

use std::{collections::BTreeSet, sync::Arc};

use actors_placement::{
    bindings::{
        awaited_nodes, binding, copies, key, lost_switches, of_volume,
        pinned::pinned_service,
        project_paths, record,
        remedies::{node_argument, repair_listing},
        unfinished_restores::path_key,
    },
    node_remedies::forced_removal,
};
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    id::ServiceId,
    objects::Node,
    remedy,
    swarm::{
        CopyFault, CopyRecord, LocalVolume, ProjectPath, RestoreGroupRequest, SavedGroup,
        SavedVolume, UnfinishedRestore, VolumeBinding,
    },
    wire::node_status::State,
};
use rand::Rng;

use super::{paths, uses};
use crate::local_volumes::logic::restored_folders;
use crate::{
    control::{Error, logic::node},
    local_volumes::logic::{
        generations::present_fault,
        group::{RebindCause, VolumeGroup},
        refused,
        relocation::{PinChange, TargetKind},
        requests::check_name,
        transfer::{begin_hold, end_unbroken_hold},
    },
};

/// The restore of one group.
#[derive(Clone)]
pub(crate) struct GroupRestore {
    pub(crate) saved: SavedGroup,
    /// Each volume with its users, at its home. It is never empty.
    pub(crate) homes: Vec<VolumeGroup>,
}

impl GroupRestore {
    /// Checks a saved group, and finds the homes of its volumes.
    pub(crate) fn new(view: &View, mut saved: SavedGroup) -> Result<Self, Error> {
        if saved.volumes.is_empty() || saved.node_id.is_empty() {
            return Err(Error::incomplete());
        }
        view.check_upgraded().map_err(refused)?;
        saved.volumes.iter().try_for_each(|volume| check_name(&volume.name))?;
        paths::follow_places(view, &mut saved).map_err(refused)?;
        for awaited in saved.awaited_uses.iter().filter(|one| saved.names().contains(&one.place)) {
            uses::check_awaited(view, awaited).map_err(refused)?;
        }

        let mut draft = Transaction::begin(view);
        bind_unknown_volumes(&mut draft, &saved)?;

        let mut homes = Vec::new();
        for volume in &saved.volumes {
            if let Some(path) = volume.project_path() {
                homes.push(VolumeGroup::of_path(view, path.clone()));
                continue;
            }

            let home = home_of(&draft, volume).ok_or_else(Error::incomplete)?;
            homes.push(VolumeGroup::single(&draft, &volume.name, &home));
        }
        // Processes and containers can each have a volume with the name.
        homes.dedup_by(|one, other| one.volumes == other.volumes);
        Ok(Self { saved, homes })
    }

    /// Returns the home of the first volume, which stands for the group.
    pub(crate) fn home(&self) -> &str {
        &self.homes[0].node
    }

    pub(crate) fn paths(&self) -> Vec<ProjectPath> {
        self.saved.volumes.iter().filter_map(SavedVolume::project_path).cloned().collect()
    }

    /// Returns the pinned services that use the data of the group.
    fn pinned_users(&self, view: &View, change: &PinChange) -> BTreeSet<ServiceId> {
        let mut services = change.users(view, &self.saved.names());
        services.extend(self.homes.iter().flat_map(VolumeGroup::pinned_ids).cloned());
        services
    }

    /// Returns all services whose pins change. One with a path in another group follows that path.
    pub(crate) fn followers(&self, view: &View, change: &PinChange) -> BTreeSet<ServiceId> {
        let has_saved_path = |id: &ServiceId| {
            let pinned = view.service(id).and_then(|service| pinned_service(view, service));
            pinned.is_some_and(|pinned| {
                self.saved.paths_of_backup.iter().any(|name| pinned.sees(name))
            })
        };

        let mut services = change.companions(view, &self.saved.names(), &self.paths());
        services.retain(|id| !has_saved_path(id));
        services.extend(self.pinned_users(view, change));
        services
    }

    /// Whether the copies that the homes have listed are the saved ones, or were made from this backup. Tasks may have
    /// written to them since.
    pub(crate) fn is_present(&self, view: &View, listed: &[LocalVolume]) -> bool {
        self.saved.volumes.iter().all(|volume| {
            if volume.project_path().is_some() {
                return listed.iter().any(|copy| paths::has_data_of(view, copy, volume));
            }

            let saved_identity = volume.copy.as_ref().and_then(|copy| copy.identity.as_ref());
            let mut valid =
                listed.iter().filter(|copy| copy.name == volume.name && is_valid(view, copy));

            valid.any(|copy| {
                let has_survived =
                    saved_identity.is_some() && copy.identity.as_ref() == saved_identity;
                has_survived || self.has_made(view, copy)
            })
        })
    }

    /// Whether all volumes are in use with data that does not descend from the saved data, by services that have asked to start
    /// without their data.
    pub(crate) fn has_begun_anew(&self, view: &View, listed: &[LocalVolume]) -> bool {
        let has_new_copy = |volume: &SavedVolume| {
            let saved_id = volume.copy.as_ref().and_then(lineage_of);

            listed.iter().any(|copy| {
                let is_in_use = copy.name == volume.name && is_valid(view, copy);
                is_in_use && saved_id.is_some() && lineage_of(copy) != saved_id
            })
        };

        self.paths().is_empty()
            && self.saved.volumes.iter().all(has_new_copy)
            && self.homes.iter().all(VolumeGroup::has_only_preferring_users)
    }

    /// Whether an earlier restore of this backup has filled a copy.
    fn has_made(&self, view: &View, copy: &LocalVolume) -> bool {
        let archive_id = copies::stored(view, &copy.name, &copy.node_id).restored_archive_id;
        self.saved.volumes.iter().any(|volume| volume.archive_id == archive_id)
    }

    /// Fails if a listed copy may have data that the operator wants to keep in use.
    pub(crate) fn check_replaceable(
        &self,
        view: &View,
        listed: &[LocalVolume],
    ) -> Result<(), Error> {
        for copy in listed {
            let is_of_interrupted_restore = self.has_made(view, copy) && !is_valid(view, copy);
            let is_superseded =
                copy.identity.as_ref().is_some_and(|identity| identity.is_superseded);
            // On a bound copy, that mark shows that another node has newer data.
            let is_given_up = is_superseded && !copies::is_bound(view, &copy.name, &copy.node_id);
            let (place, is_dispensable) = match &copy.project_path {
                Some(found) => (found.path.clone(), found.is_empty),
                None => (format!("volume {}", copy.name), is_of_interrupted_restore || is_given_up),
            };

            if copy.is_open || !is_dispensable {
                return Err(refused(format!(
                    "{} has data in {place}, and it or another copy may be newer: {}",
                    view.node_name(&copy.node_id),
                    replace_advice(&copy.name, &self.saved)
                )));
            }
        }
        Ok(())
    }

    /// Fails if a copy without users, or a node that is away or silent, may have newer data than the backup.
    pub(crate) fn check_no_newer_copy(&self, view: &View) -> Result<(), Error> {
        for home in &self.homes {
            check_no_newer_copy(view, home, &replace_advice(&home.volumes[0], &self.saved))?;
        }
        Ok(())
    }

    /// Returns the nodes that may get the group, the best first.
    pub(crate) fn candidates<'v>(
        &self,
        view: &'v View,
        request: &RestoreGroupRequest,
    ) -> Result<Vec<&'v Arc<Node>>, Error> {
        if !request.node_id.is_empty() {
            return Ok(vec![node::get(view, &request.node_id)?]);
        }
        if is_ready(view, self.home()) {
            return Ok(vec![node::get(view, self.home())?]);
        }

        let is_namesake = |node: &Node| view.node_name(node.id.as_str()) == self.saved.node_name;
        let mut nodes: Vec<_> =
            view.nodes().filter(|node| node.status.state() == State::Ready).collect();
        nodes.sort_by_cached_key(|node| {
            let is_preferred = node.id.as_str() == request.preferred_node_id;
            (!is_namesake(node), !is_preferred, view.tasks_on_node(&node.id).count())
        });
        Ok(nodes)
    }

    /// Returns how pins change if the group goes to `target`. A pin to a node that still works stays.
    pub(crate) fn pin_change(&self, view: &View, target: &str) -> Option<PinChange> {
        let is_lost = !is_ready(view, self.home());
        is_lost.then(|| PinChange {
            lost: self.home().to_owned(),
            target: target.to_owned(),
            kind: TargetKind::OtherMachine,
        })
    }

    /// Fails if the users could not run on a node, even with changed pins, or would take the copy of other users.
    pub(crate) fn check_target(
        &self,
        view: &View,
        node: &Arc<Node>,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let target = node.id.as_str();
        let mut draft = Transaction::begin(view);
        bind_unknown_volumes(&mut draft, &self.saved)?;
        if let Some(change) = self.pin_change(view, target) {
            for service in self.pinned_users(&draft, &change) {
                change.apply(&mut draft, &service, now, random)?;
            }
        }

        for home in self.homes.iter().filter(|home| home.node != target) {
            let name = &home.volumes[0];
            let obstacle = if copies::is_bound(view, name, target) {
                Some(format!("other replicas have their own volume {name} there"))
            } else {
                home.as_in(&draft).obstacle(&draft, node)
            };
            if let Some(obstacle) = obstacle {
                return Err(refused(format!("node {}: {obstacle}", view.node_name(target))));
            }
        }
        Ok(())
    }

    /// Stops the tasks of all volumes, and keeps new ones from starting with a part of the data.
    pub(crate) fn hold(
        &self,
        tx: &mut Transaction,
        id: &str,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let current = Self::new(tx, self.saved.clone())?;
        if current
            .homes
            .iter()
            .zip(&self.homes)
            .any(|(current, checked)| current.node != checked.node)
        {
            return Err(refused("its tasks have just changed their node: try again"));
        }

        bind_unknown_volumes(tx, &self.saved)?;
        self.homes.iter().try_for_each(|home| begin_hold(tx, home, id, now, random))
    }

    /// Ends the hold, and makes the copies on `target` the newest, as `volume use` does. `listed` is what that node
    /// has now.
    pub(crate) fn commit(
        &self,
        tx: &mut Transaction,
        id: &str,
        target: &str,
        listed: &[LocalVolume],
    ) -> Result<(), Error> {
        for home in &self.homes {
            end_unbroken_hold(tx, home, id)?;
            if home.paths.is_empty() {
                home.rebind(tx, target, RebindCause::Choice)?;
            }
            for path in &home.paths {
                tx.remove_state::<UnfinishedRestore>(&path_key(path))?;
            }
        }

        for volume in &self.saved.volumes {
            let copy = listed.iter().find(|copy| copy.name == volume.name);
            match copy.and_then(|copy| copy.project_path.as_ref()) {
                Some(found) => paths::record_restore(tx, volume, found, target)?,
                None => record_origin(tx, volume, target)?,
            }
        }

        for awaited in &self.saved.awaited_uses {
            if self.saved.volumes.iter().any(|volume| volume.name == awaited.place) {
                uses::record_awaited(tx, awaited)?;
            }
        }
        Ok(())
    }
}

/// Notes from which archive the copy on a node was filled, so that a repeated restore recognises the copy.
pub(crate) fn record_origin(
    tx: &mut Transaction,
    volume: &SavedVolume,
    node: &str,
) -> Result<(), Error> {
    let stored = copies::stored(tx, &volume.name, node);
    let record = CopyRecord { restored_archive_id: volume.archive_id.clone(), ..stored };
    Ok(tx.put_state(&key(&volume.name, node), &record)?)
}

/// Returns the ID that a copy shares with those from which it was moved.
fn lineage_of(copy: &LocalVolume) -> Option<&str> {
    copy.identity.as_ref().map(|identity| identity.id.as_str())
}

/// Names the command that overrides a refusal. It has the volume and its node in the backup, because it would otherwise replace
/// all volumes, or be refused for a service with replicas.
pub(super) fn replace_advice(volume: &str, saved: &SavedGroup) -> String {
    let command = remedy::restore_over_volume_from(volume, &saved.node_name);

    format!("{command} goes back to the backup, and deletes nothing")
}

/// Fails if the first volume of a group may have newer data elsewhere, which an archive would supersede. `advice` says
/// how to go on all the same.
pub(crate) fn check_no_newer_copy(
    view: &View,
    home: &VolumeGroup,
    advice: &str,
) -> Result<(), Error> {
    let name = &home.volumes[0];
    let bound = copies::stored(view, name, &home.node);
    let rivals: Vec<_> = copies::all(view, name)
        .filter(|(node, other)| {
            !copies::is_bound(view, name, node) && copies::is_rival(other, &bound)
        })
        .map(|(node, _)| node.to_owned())
        .collect();

    if let Some(node) = rivals.iter().find(|node| is_ready(view, node)) {
        let node = node_argument(view, node);
        return Err(refused(format!(
            "{node} has a copy that may be newer: {} continues with it; {advice}",
            remedy::use_volume(name, node)
        )));
    }

    // After `swarmd restore`, the volume may have moved to any node that has not reported its copies.
    let silent = record(view, name).silent_node_ids;
    let mut holders = [&home.node].into_iter().chain(&rivals).chain(&silent);
    if let Some(node) = holders.find(|node| may_return(view, node)) {
        let removal = forced_removal(view, node);
        let node = node_argument(view, node);
        return Err(refused(format!(
            "node {node} may return with newer data: reconnect it, or if it is lost, run {removal} \
             and try again; {advice}"
        )));
    }

    match describe_due_report(view, name) {
        Some(reason) => Err(refused(format!("{reason}; {advice}"))),
        None => Ok(()),
    }
}

/// Says which ready node has yet to report its copy of a volume after `swarmd restore`, and what an operator can do.
pub(crate) fn describe_due_report(view: &View, volume: &str) -> Option<String> {
    if let Some(path) = project_paths::written_with_name(view, volume) {
        return describe_due_report_of_folder(view, &path);
    }

    // The nodes are never asked for a volume without bindings.
    of_volume(view, volume).next()?;

    let awaited = awaited_nodes(view, volume);
    if awaited.is_empty() && record(view, volume).is_restored {
        return Some("the nodes have not yet reported their copies: try again".to_owned());
    }

    let ready = awaited.iter().find(|node| node.status.state() == State::Ready)?;
    Some(format!(
        "node {} has not reported its copies, and may have newer data: {}, and try again",
        view.node_name(ready.id.as_str()),
        repair_listing(view, ready.id.as_str())
    ))
}

fn describe_due_report_of_folder(view: &View, path: &ProjectPath) -> Option<String> {
    let survey = restored_folders::progress(view, &path.project)?;
    let is_due = lost_switches::is_report_due(view, &survey);

    is_due.then(|| "the nodes have not yet reported their copies: try again".to_owned())
}

/// Whether a node is away, and not known to be lost. A younger node with its name shows the loss only after
/// `swarmd restore`, because running machines can share a name too.
fn may_return(view: &View, id: &str) -> bool {
    let Some(node) = view.node(&id.into()) else { return false };
    let joined_at = |node: &Node| node.meta.created_at.unwrap_or_default().seconds;
    let is_successor = |other: &Arc<Node>| {
        other.status.state() == State::Ready
            && other.hostname() == node.hostname()
            && joined_at(other) > joined_at(node)
    };

    let is_replaced = node.status.is_awaited_after_restore() && view.nodes().any(is_successor);
    !is_ready(view, id) && !is_replaced
}

/// Whether a node is in the cluster and connected.
pub(crate) fn is_ready(view: &View, node: &str) -> bool {
    view.node(&node.into()).is_some_and(|node| node.status.state() == State::Ready)
}

/// Whether tasks are bound to a listed copy, and would accept it.
fn is_valid(view: &View, copy: &LocalVolume) -> bool {
    copies::is_bound(view, &copy.name, &copy.node_id)
        && present_fault(view, copy) == CopyFault::None
}

fn home_of(view: &View, volume: &SavedVolume) -> Option<String> {
    let bound = volume.users.iter().find_map(|user| binding(view, &volume.name, user))?;
    Some(bound.node_id)
}

/// Gives volumes without a home the bindings of the backup. A restore into a new cluster is then like that of a
/// removed node.
fn bind_unknown_volumes(tx: &mut Transaction, saved: &SavedGroup) -> Result<(), Error> {
    let as_saved = VolumeBinding { node_id: saved.node_id.clone(), ..Default::default() };
    for volume in &saved.volumes {
        if volume.project_path().is_none() && home_of(tx, volume).is_none() {
            volume
                .users
                .iter()
                .try_for_each(|user| tx.put_state(&key(&volume.name, user), &as_saved))?;
        }
    }
    Ok(())
}
