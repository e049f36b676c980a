//! Tells operators how the copies of a volume compare: in listings, and when a command switches or strands data.

use actors_placement::bindings::{
    VolumeHome,
    copies::{self, CopyAge},
    record,
    remedies::{node_argument, use_command},
};
use actors_state::store::View;
use protocol::{
    remedy,
    swarm::{CopyFault, CopyRecord, CopyReport, ListLocalVolumesResponse, LocalVolume},
};

use super::{generations::present_fault, group::VolumeGroup, listing::NOT_LISTED};
use crate::stacks::logic::data_record;

/// Fills in the standing of each copy in a listing.
pub(crate) fn fill(view: &View, listing: &mut ListLocalVolumesResponse) {
    let has_all_answers = listing.has_all_answers();

    for copy in &mut listing.volumes {
        let fault = if copy.binding == NOT_LISTED {
            of_unlisted(view, copy, has_all_answers)
        } else if !copy.is_of(&copies::stored(view, &copy.name, &copy.node_id).executor) {
            None
        } else if copies::is_bound(view, &copy.name, &copy.node_id) {
            Some(present_fault(view, copy))
        } else {
            of_unbound(view, copy)
        };
        copy.standing = fault.map(CopyFault::adjective).unwrap_or_default().to_owned();
    }
}

/// A bound copy that is not listed is missing only if its node has answered.
fn of_unlisted(view: &View, copy: &LocalVolume, has_all_answers: bool) -> Option<CopyFault> {
    let LocalVolume { name, node_id, .. } = copy;
    let fault = if has_all_answers && view.node(&node_id.as_str().into()).is_some() {
        copies::expectation(view, name, node_id).fault_of(&CopyReport::default())
    } else {
        copies::stored(view, name, node_id).fault()
    };
    (fault == CopyFault::Missing).then_some(fault)
}

/// Compares a copy without users with the bound copies. `None` means that it is related to none of them.
fn of_unbound(view: &View, copy: &LocalVolume) -> Option<CopyFault> {
    let LocalVolume { name, node_id, .. } = copy;
    let own = CopyRecord { report: Some(copy.report()), ..copies::stored(view, name, node_id) };
    if copy.identity.as_ref().is_some_and(|identity| identity.is_superseded) {
        return Some(CopyFault::Superseded);
    }

    for (_, bound) in copies::all(view, name).filter(|(node, _)| copies::is_bound(view, name, node))
    {
        if CopyAge::of(&own, &bound) == Some(CopyAge::Older) {
            return Some(CopyFault::Superseded);
        }
        if copies::is_rival(&own, &bound) {
            let is_conflict = bound.fault() == CopyFault::Conflicting;
            return Some(if is_conflict { CopyFault::Conflicting } else { CopyFault::None });
        }
    }
    None
}

/// Warns that a listed copy is an old one. A bound copy has a fault instead.
pub(crate) fn describe_old_copy(view: &View, copy: &LocalVolume) -> Option<String> {
    let LocalVolume { name, node_id, .. } = copy;
    if copies::is_bound(view, name, node_id) {
        return None;
    }

    let is_old = copies::is_superseded(view, name, node_id)
        || of_unbound(view, copy) == Some(CopyFault::Superseded);
    let node = view.node_name(node_id);
    is_old
        .then(|| format!("the copy of {name} on {node} is superseded, and lacks the later writes"))
}

/// Says what the users of the copy on `source` lose by getting the listed copy instead, if anything.
pub(crate) fn describe_switch(view: &View, source: &str, chosen: &LocalVolume) -> Option<String> {
    let LocalVolume { name, node_id, .. } = chosen;
    if source == node_id {
        return match present_fault(view, chosen) {
            CopyFault::None | CopyFault::Missing => None,
            CopyFault::Recreated => {
                Some(format!("{name} was recreated, and its earlier data is given up"))
            }
            CopyFault::Superseded => {
                Some(format!("{name} was superseded, and lacks the later writes"))
            }
            CopyFault::Conflicting => {
                Some(format!("the writes in other copies of {name} are given up"))
            }
        };
    }

    let left = copies::stored(view, name, source);
    let own = CopyRecord { report: Some(chosen.report()), ..copies::stored(view, name, node_id) };
    let from = view.node_name(source);
    Some(match CopyAge::of(&own, &left) {
        Some(CopyAge::Older) => {
            format!("this copy of {name} is older, and lacks the later writes on {from}")
        }
        Some(CopyAge::Newer | CopyAge::Same | CopyAge::Unknown) | None => {
            format!(
                "nothing was copied, so the data of {name} that exists only on {from} stays there"
            )
        }
    })
}

/// Says what the release of a bound copy means for its tasks, and how they can return to it.
pub(crate) fn describe_release(view: &View, volume: &str, node_id: &str) -> String {
    let node = node_argument(view, node_id);
    let consequence =
        format!("the data on {node} is given up, and its tasks may start with an empty volume");

    let is_missing = copies::stored(view, volume, node_id).fault() == CopyFault::Missing;
    if is_missing || view.node(&node_id.into()).is_none() {
        return consequence;
    }
    format!("{consequence}; {} returns to it", remedy::use_volume(volume, node))
}

/// Warns that tasks do not look for a listed copy of an unbound volume, if the volume was released.
pub(crate) fn describe_ignored_copy(view: &View, copy: &LocalVolume) -> Option<String> {
    let name = &copy.name;
    if !record(view, name).is_released {
        return None;
    }

    let node = node_argument(view, &copy.node_id);
    Some(format!(
        "volume {name} was released, so its tasks may start with an empty one on any node: {} \
         gives them the copy on {node}",
        remedy::use_volume(name, node)
    ))
}

/// Returns the warning for an admin who has deleted a copy: that its project is protected, and what becomes of its tasks.
pub(crate) fn describe_removal(view: &View, volume: &str, node_id: &str) -> Option<String> {
    let warnings = [describe_protection(view, volume), describe_lost_data(view, volume, node_id)];
    let warnings = Vec::from_iter(warnings.into_iter().flatten());

    (!warnings.is_empty()).then(|| warnings.join("; "))
}

/// Says that a deleted volume has belonged to a protected project, if it has.
pub(crate) fn describe_protection(view: &View, volume: &str) -> Option<String> {
    let project = data_record::protecting_projects(view, &[volume.to_owned()]).remove(volume)?;
    Some(format!("volume {volume} belonged to the protected project {project}"))
}

/// Says what the removal of a copy means for the next tasks; `None` if no user is bound to the copy.
fn describe_lost_data(view: &View, volume: &str, node_id: &str) -> Option<String> {
    if !copies::is_bound(view, volume, node_id) {
        return None;
    }
    let removed = format!("tasks had their data in {volume} on {}", view.node_name(node_id));

    let mut others = copies::all(view, volume).map(|(node, _)| node);
    let Some(other) = others.find(|node| !copies::is_bound(view, volume, node)) else {
        // Bindings outlive their services, so there may be no task to warn about.
        let has_users = VolumeGroup::single(view, volume, node_id).has_users();
        return has_users.then(|| format!("{removed}, and now start with an empty volume"));
    };

    let home = VolumeHome { volume: volume.to_owned(), node_id: node_id.to_owned() };
    Some(format!(
        "{removed}, and another copy remains: select it with {}, or remove it with {command} for \
         a fresh start",
        use_command(view, &home, other),
        command = remedy::remove_volume_on(volume, node_argument(view, other))
    ))
}
