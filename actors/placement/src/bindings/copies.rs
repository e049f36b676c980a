//! What the store knows about each *copy* of a volume, which is its data on one node, and what a node has to check
//! before a task mounts that copy.

use actors_state::store::{Error, Transaction, View};
use protocol::{
    objects::{Task, TaskState},
    swarm::{CopyCheck, CopyExpectation, CopyFault, CopyRecord, copy_expectation::Phase},
};

use super::{UsedVolume, VolumeUser, external_volumes, key, of_volume, record, sharing, users_on};
use crate::lasting::is_project_server;

/// Returns the record of the copy on a node. Without one, as for the bindings of 0.3, the copy only has to exist.
pub fn stored(view: &View, volume: &str, node: &str) -> CopyRecord {
    view.state(&key(volume, node)).unwrap_or_default()
}

/// Returns the records of all copies of a volume, each with the ID of its node.
pub fn all<'v>(
    view: &'v View,
    volume: &str,
) -> impl Iterator<Item = (&'v str, CopyRecord)> + use<'v> {
    view.states::<CopyRecord>(&key(volume, "")).filter_map(|(key, _)| {
        let (_volume, node) = key.split_once('/')?;
        Some((node, view.state(key)?))
    })
}

/// Whether any binding of a volume names a node.
pub fn is_bound(view: &View, volume: &str, node: &str) -> bool {
    of_volume(view, volume).any(|(_, binding)| binding.node_id == node)
}

/// Whether a move or an admin has replaced the copy on a node by another one.
pub fn is_superseded(view: &View, volume: &str, node: &str) -> bool {
    stored(view, volume, node).expected.as_ref().is_some_and(CopyExpectation::is_superseded)
}

/// Returns what the users that are bound to a node expect there.
pub fn expectation(view: &View, volume: &str, node: &str) -> CopyExpectation {
    // Release 0.3 has stored bindings without these records, so a bound copy may have none, or an outdated one.
    match stored(view, volume, node).expected {
        Some(expected) if !expected.is_superseded() => expected,
        Some(_) | None if is_unused(view, volume, node) => new_copy(),
        Some(_) | None => CopyExpectation::default(),
    }
}

fn new_copy() -> CopyExpectation {
    CopyExpectation { phase: Phase::New.into(), identity: None }
}

/// Whether the bindings show that no user has data on a node yet.
fn is_unused(view: &View, volume: &str, node: &str) -> bool {
    let has_not_started = |task_id: &str| {
        view.task(&task_id.into()).is_some_and(|task| task.status.state < TaskState::RUNNING)
    };

    of_volume(view, volume).all(|(_, binding)| {
        if binding.node_id == node {
            return has_not_started(&binding.task_id);
        }
        binding.left_node_ids.iter().all(|left| left != node)
    })
}

/// Allows the first user of a volume on a node to create the copy. This must precede the write of its binding.
pub(super) fn allow_creation(tx: &mut Transaction, volume: &str, node: &str) -> Result<(), Error> {
    if is_bound(tx, volume, node) || !is_unused(tx, volume, node) {
        return Ok(());
    }

    let record = CopyRecord { expected: Some(new_copy()), ..Default::default() };
    tx.put_state(&key(volume, node), &record)
}

/// Returns the executor whose copy on a node has the identity; empty if that is unknown. Processes and containers can
/// each have a volume with the name, and the identity stays with the first for as long as that has users.
pub fn executor(view: &View, volume: &str, node: &str) -> String {
    let known = stored(view, volume, node).executor;
    let in_use = || users_on(view, volume, node).map(|user| user.executor());

    if !known.is_empty() && in_use().any(|executor| executor == known) {
        return known;
    }
    in_use().next().map_or(known, str::to_owned)
}

/// Whether the record of the copy on a node is about the data that a user mounts.
fn concerns(view: &View, user: &VolumeUser, volume: &UsedVolume, node: &str) -> bool {
    let known = stored(view, &volume.name, node).executor;
    let is_of_other_executor = !known.is_empty() && known != user.executor();
    let has_own_users =
        || users_on(view, &volume.name, node).any(|other| other.executor() == known);

    let belongs_to_others = is_of_other_executor && has_own_users();
    !volume.is_device && !belongs_to_others
}

/// Returns why the copy on a node may not have the data of a user, as far as the leader knows.
pub fn fault(view: &View, user: &VolumeUser, volume: &UsedVolume, node: &str) -> Option<CopyFault> {
    let fault = stored(view, &volume.name, node).fault();
    (fault != CopyFault::None && concerns(view, user, volume, node)).then_some(fault)
}

/// Returns what the node of a task checks before it mounts the task's volumes.
pub fn checks(view: &View, task: &Task) -> Vec<CopyCheck> {
    let may_restart = task.status.state == TaskState::RUNNING && is_project_server(view, task);
    if task.status.state >= TaskState::RUNNING && !may_restart {
        return Vec::new();
    }

    let mut checks = match VolumeUser::of(view, task) {
        Some(user) => checks_of_user(view, &user, task.node_id.as_str()),
        None => checks_of_global(view, task),
    };
    external_volumes::forbid_creation(view, task, &mut checks);
    checks
}

fn checks_of_user(view: &View, user: &VolumeUser, node: &str) -> Vec<CopyCheck> {
    let mut checks = Vec::new();
    for volume in user.volumes.iter().filter(|volume| concerns(view, user, volume, node)) {
        // After a restore, a node that has not answered yet may have the right copy.
        let is_fault_final =
            fault(view, user, volume, node).is_some() && !record(view, &volume.name).is_restored;
        let starts_with_warning = !user.is_required && is_fault_final;
        if !starts_with_warning {
            checks.push(CopyCheck {
                volume: volume.name.clone(),
                executor: user.executor().to_owned(),
                expected: Some(expectation(view, &volume.name, node)),
                is_required: user.is_required,
            });
        }
    }
    checks
}

/// A global task of a project must not create a volume that has the data of another service. No move or choice replaces
/// such a task, so its checks name no identity, which could become outdated.
fn checks_of_global(view: &View, task: &Task) -> Vec<CopyCheck> {
    let Some(service) = view.service(&task.service_id) else { return Vec::new() };

    let mut checks = Vec::new();
    for mount in sharing::mounts_of_global(service, &task.spec) {
        let volume = &mount.source;
        let Some(home) = sharing::node_of_used_copy(view, volume) else { continue };

        let is_new_here =
            home == task.node_id.as_str() && expectation(view, volume, &home).phase() == Phase::New;
        if !is_new_here {
            checks.push(CopyCheck {
                volume: volume.clone(),
                executor: executor(view, volume, &home),
                expected: Some(CopyExpectation::default()),
                is_required: true,
            });
        }
    }
    checks
}

/// How another copy compares with the copy that the users of a volume expect, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyAge {
    Newer,
    Same,
    /// The copy has no identity, or that of other data.
    Unknown,
    Older,
}

impl CopyAge {
    /// Compares the copy `other` with the copy `bound`. Returns `None` if `other` is not known to exist.
    pub fn of(other: &CopyRecord, bound: &CopyRecord) -> Option<Self> {
        let report = other.report.as_ref().filter(|report| report.exists)?;
        let expected = other.expected.clone().unwrap_or_default();
        let Some(identity) = expected.due_mark(report).or(report.identity.as_ref()) else {
            let is_old_source = !report.can_be_marked && expected.is_superseded();
            return Some(if is_old_source { Self::Older } else { Self::Unknown });
        };
        if identity.is_superseded {
            return Some(Self::Older);
        }

        // The mark of a superseded copy has the ID of its successor, which a restored store may not know.
        let bound_mark = bound.report.as_ref().and_then(|report| report.identity.as_ref());
        let references = [
            bound_mark.filter(|mark| mark.is_superseded),
            bound.expected.as_ref().and_then(|expected| expected.identity.as_ref()),
        ];
        let related = references.into_iter().flatten().filter(|own| own.id == identity.id);

        Some(match related.max_by_key(|own| (own.generation, own.is_superseded)) {
            None => Self::Unknown,
            Some(own) if identity.can_replace(Some(own)) => Self::Newer,
            Some(own) if identity == own => Self::Same,
            Some(_) => Self::Older,
        })
    }
}

/// Whether the copy `other`, to which no user is bound, may have writes that the copy `bound` lacks.
pub fn is_rival(other: &CopyRecord, bound: &CopyRecord) -> bool {
    match CopyAge::of(other, bound) {
        Some(CopyAge::Newer | CopyAge::Same) => true,
        Some(CopyAge::Unknown) => other.is_newer_than_backup,
        Some(CopyAge::Older) | None => false,
    }
}

/// Returns the generation that a node has reported for its copy; 0 for a copy without an identity.
pub fn reported_generation(record: &CopyRecord) -> u64 {
    let mark = record.report.as_ref().and_then(|report| report.identity.as_ref());
    mark.map_or(0, |mark| mark.generation)
}
