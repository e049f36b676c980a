//! The decisions that moves, exports and imports share. A *hold* keeps the tasks of a volume from starting meanwhile.

use std::{collections::BTreeSet, time::Duration};

use actors_placement::bindings::{
    VolumeHome, VolumeUser, copies, pinned::pinned_service, project_paths, record,
    remedies::use_command, unfinished_restores,
};
use actors_sessions::node_calls::SendMode;
use actors_state::store::{Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::Task,
    restore_plan::{PlaceAddress, address},
    swarm::{CopyExpectation, LocalVolume, PlaceUse, VolumeCatalog, VolumeRecord},
    wire::node_status::State,
};
use rand::Rng;

use super::{
    backup::uses,
    group::{RebindCause, VolumeGroup},
    refused,
    removal::end_hold,
    requests::node_or_main,
};
use crate::control::{Error, logic::docker_managers::check_no_docker_manager};

/// How far the tasks of a held group are from their end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum StopProgress {
    Ended,
    /// The leader cannot learn whether the tasks have ended.
    NodeDown,
    /// A task is within the time that its spec allows it to stop.
    InGracePeriod,
    Waiting,
}

/// Fails if a copy has no directory of its own, or must be sent exactly and has a user that no hold stops.
pub(crate) fn check_source(view: &View, copy: &LocalVolume, mode: SendMode) -> Result<(), Error> {
    let name = &copy.name;
    if copy.driver != "local" || !copy.options.is_empty() {
        return Err(refused(format!(
            "volume {name} has a driver or driver options: copy its data by other means"
        )));
    }

    if mode == SendMode::Exact
        && let Some(user) = unbound_user(view, copy)
    {
        return Err(refused(format!(
            "{user} uses volume {name} and is not bound to it: stop it first"
        )));
    }
    Ok(())
}

/// Returns the node whose copy an export means. `node` comes from the request, and may be empty.
pub(crate) fn exported_node(view: &View, name: &str, node: &str) -> Result<String, Error> {
    if let Some(node) = node_or_main(view, node, name) {
        return Ok(node);
    }

    Err(refused(match project_paths::describe_return(view, name) {
        Some(returned) => format!("{returned}: archive that path, or make a backup of the volumes"),
        None => format!(
            "no task is bound to volume {name}: look up its name in `swarmctl volume ls`, where \
             those of a project begin with PROJECT_, or name its node with --node"
        ),
    }))
}

/// Fails if the restore of a copy is unfinished. A move or a backup would pass its data off as complete.
pub(crate) fn check_restored(view: &View, copy: &LocalVolume) -> Result<(), Error> {
    unfinished_restores::describe_copy(view, copy).map_or(Ok(()), |why| Err(refused(why)))
}

/// Fails if an import on a node would fill a volume that no service mounts, although its name stands for data of one.
pub(crate) fn check_import(view: &View, name: &str, node: &str) -> Result<(), Error> {
    let present = uses::present(view);
    let no_backup = VolumeCatalog::default();
    let PlaceAddress::Mounted(mounted) = address(name, &no_backup, &present) else { return Ok(()) };
    let PlaceUse { service, target, place, project_path, .. } = mounted;

    let advice = match project_path {
        Some(path) if path.node_id == node || place != name => {
            format!("mounts {} directly: stop it, and unpack the archive there", path.path)
        }
        None if place != name => format!("now has volume {place} at {target}: import into that"),
        // `volume use` can replace a folder by a volume on another node.
        Some(_) | None => return Ok(()),
    };
    Err(refused(format!("no service would mount volume {name}, because {service} {advice}")))
}

/// Names a service or an outside container that uses a copy without being bound to it.
pub(super) fn unbound_user(view: &View, copy: &LocalVolume) -> Option<String> {
    for task in copy.task_ids.iter().filter_map(|id| view.task(&id.as_str().into())) {
        let Some(service) = view.service(&task.service_id) else { continue };
        let is_bound = match copy.project_path {
            Some(_) => pinned_service(view, service).is_some_and(|pinned| pinned.sees(&copy.name)),
            None => VolumeUser::of(view, task).is_some(),
        };
        if !is_bound {
            return Some(format!("service {}", task.service_annotations.name));
        }
    }
    copy.outside_containers.first().map(|container| format!("container {container}"))
}

/// Holds the volumes of a group for the transfer `id`, and replaces their tasks. The new tasks wait for the hold's end.
pub(crate) fn begin_hold(
    tx: &mut Transaction,
    group: &VolumeGroup,
    id: &str,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    check_no_docker_manager(tx, "would start the tasks too early")?;

    group.hold(tx, id)?;
    Ok(group.replace_tasks(tx, now, random)?)
}

/// Says how far the tasks of a group have come, `waited` after they were told to stop.
pub(crate) fn stop_progress(view: &View, group: &VolumeGroup, waited: Duration) -> StopProgress {
    let tasks = group.live_tasks(view);
    let node = view.node(&group.node.as_str().into());

    if tasks.is_empty() {
        StopProgress::Ended
    } else if node.is_none_or(|node| node.status.state() == State::Down) {
        StopProgress::NodeDown
    } else if tasks.iter().any(|task| grace_period(task).is_some_and(|period| waited < period)) {
        StopProgress::InGracePeriod
    } else {
        StopProgress::Waiting
    }
}

fn grace_period(task: &Task) -> Option<Duration> {
    Duration::try_from(task.spec.container()?.stop_grace_period?).ok()
}

/// Ends the hold of the transfer `id`. Fails if the hold has ended before, because tasks may have written since.
pub(crate) fn end_unbroken_hold(
    tx: &mut Transaction,
    group: &VolumeGroup,
    id: &str,
) -> Result<(), Error> {
    for volume in &group.volumes {
        if !end_hold(tx, volume, id)? {
            return Err(refused(format!(
                "the tasks of volume {volume} have started again before the copy was complete: try again"
            )));
        }
    }
    Ok(())
}

/// Records that an archive has filled the only volume of a group, and ends the hold of the import, if it has one.
/// Returns a clause for the operator about each copy that the import supersedes.
pub(crate) fn accept_import(
    tx: &mut Transaction,
    group: &VolumeGroup,
    hold_id: Option<&str>,
) -> Result<Vec<String>, Error> {
    if let Some(id) = hold_id {
        end_unbroken_hold(tx, group, id)?;
    }

    // A bound copy becomes the newest, as with `volume use`. It would otherwise count as recreated.
    let name = &group.volumes[0];
    if copies::is_bound(tx, name, &group.node) {
        let before = superseded_nodes(tx, name);
        group.rebind(tx, &group.node, RebindCause::Choice)?;

        let after = superseded_nodes(tx, name);
        let home = VolumeHome { volume: name.clone(), node_id: group.node.clone() };
        return Ok(after
            .difference(&before)
            .map(|node| describe_superseded(tx, &home, node))
            .collect());
    }

    // A released volume has data again, so it may no longer start empty.
    let stored = record(tx, name);
    if stored.is_released {
        tx.put_state(name, &VolumeRecord { is_released: false, ..stored })?;
    }
    Ok(Vec::new())
}

/// Returns the nodes whose copies of a volume the cluster has given up.
fn superseded_nodes(view: &View, volume: &str) -> BTreeSet<String> {
    copies::all(view, volume)
        .filter(|(_, copy)| copy.expected.as_ref().is_some_and(CopyExpectation::is_superseded))
        .map(|(node, _)| node.to_owned())
        .collect()
}

/// Names a copy that an import has superseded, and the way back to it while its node exists.
fn describe_superseded(view: &View, home: &VolumeHome, node_id: &str) -> String {
    let clause = format!("the copy on {} is now superseded", view.node_name(node_id));
    if view.node(&node_id.into()).is_none() {
        return clause;
    }
    format!("{clause}, but not deleted: return to it with {}", use_command(view, home, node_id))
}

/// Returns the name of the volume that takes the content which the transfer `id` replaces.
pub(crate) fn aside_name(volume: &str, id: &str) -> String {
    format!("{volume:.200}.before-{id:.8}")
}

/// Records that a copy of a volume gets other content, so that no container from before runs on that content. A volume
/// without a record has had no task.
pub(crate) fn record_fill(tx: &mut Transaction, volume: &str) -> Result<(), Error> {
    let Some(mut record) = tx.state::<VolumeRecord>(volume) else { return Ok(()) };

    record.filled_at_index = tx.index() + 1;
    Ok(tx.put_state(volume, &record)?)
}
