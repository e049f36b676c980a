//! What a survey changes in the store for one volume: the records of its copies, its bindings, and its tasks.

use std::collections::{BTreeMap, BTreeSet};

use actors_loops::orchestrator::{replacement::replace, task::is_wanted};
use actors_placement::{
    bindings::{copies, key, of_volume, record, users_on},
    singleton::is_live,
};
use actors_state::store::{CHANGES_PER_TRANSACTION, Error, Transaction, View};
use prost_types::Timestamp;
use protocol::{
    objects::{Task, TaskState},
    reason::StatusReason,
    swarm::{CopyFault, CopyRecord, VolumeBinding, VolumeRecord, copy_expectation::Phase},
};
use rand::Rng;

use super::{KnownCopies, RestoreProgress, VolumeSurvey, due_mark};
use crate::local_volumes::logic::{
    generations::resend_waiting_tasks,
    relocation::{PinChange, TargetKind},
    user_mounting,
};

/// How many records one outcome writes. The next survey writes the others.
pub(crate) const WRITES_MAX: usize = CHANGES_PER_TRANSACTION;

/// The changes that follow from the survey of one volume.
pub(crate) struct SurveyOutcome {
    pub(crate) volume: String,
    /// Whether all nodes have answered, all marks are made, and no task needs a copy that has a fault.
    pub(crate) is_settled: bool,
    /// What the store had when the nodes were asked.
    basis: KnownCopies,
    /// The changed records by node. `None` removes a record.
    records: Vec<(String, Option<CopyRecord>)>,
    /// For each node whose users go to another copy, the node of that copy.
    pub(crate) successors: BTreeMap<String, String>,
    /// The bound nodes on which even running tasks must stop.
    outdated_nodes: BTreeSet<String>,
    /// The reports that a restored manager lacks, if they have changed.
    restore: Option<RestoreProgress>,
    /// Whether a task is assigned to a copy whose fault was already known.
    has_refused_task: bool,
}

impl VolumeSurvey<'_> {
    pub(super) fn into_outcome(self) -> SurveyOutcome {
        let nodes =
            BTreeSet::from_iter(self.before.records.keys().chain(self.after.records.keys()));
        let mut records: Vec<_> = nodes
            .into_iter()
            .map(|node| (node.clone(), self.after.records.get(node).cloned()))
            .filter(|(node, record)| record.as_ref() != self.before.records.get(node))
            .collect();
        let is_complete = records.len() <= WRITES_MAX;
        records.truncate(WRITES_MAX);

        // A node has reported only once the record of its copy is written.
        let has_restore_advanced = is_complete && self.after.restore != self.before.restore;

        let has_refused_task = self.before.bound_nodes.iter().any(|node| {
            tasks_on_faulty_copy(self.view, self.volume, node).iter().any(has_not_mounted)
        });

        SurveyOutcome {
            volume: self.volume.to_owned(),
            is_settled: self.is_settled(),
            records,
            restore: has_restore_advanced.then_some(self.after.restore),
            has_refused_task,
            successors: self.successors,
            outdated_nodes: self.outdated_nodes,
            basis: self.before,
        }
    }

    /// Whether only a change of the store can call for another survey.
    fn is_settled(&self) -> bool {
        if self.after.bound_nodes.is_empty() {
            return true;
        }

        let mut copies = self.answers.keys().flat_map(|node| self.copies_on(node));
        let is_mark_due = copies.any(|copy| due_mark(self.view, copy).is_some());
        let is_copy_awaited = self.after.bound_nodes.iter().any(|node| self.is_copy_awaited(node));

        !self.before.is_held && !is_mark_due && !is_copy_awaited && self.has_all_answers()
    }

    /// Whether tasks need the copy on a node to appear or to be repaired, which no change of the store announces.
    fn is_copy_awaited(&self, node: &str) -> bool {
        let Some(record) = self.after.records.get(node) else { return false };
        if record.fault() == CopyFault::None {
            let is_new =
                record.expected.as_ref().is_some_and(|expected| expected.phase() == Phase::New);
            return is_new && self.has_running_task(node);
        }

        // Tasks that have started with a warning wait for nothing.
        if record.fault() != CopyFault::Missing && self.has_running_task(node) {
            return false;
        }

        // A new service that waits for the main copy has no binding yet.
        let mut services = self.view.services().filter_map(|service| service.task_spec());
        users_on(self.view, self.volume, node).next().is_some()
            || services.any(|spec| spec.binding_mounts().any(|mount| mount.source == self.volume))
    }
}

impl SurveyOutcome {
    pub(crate) fn has_changes(&self) -> bool {
        !self.records.is_empty() || self.restore.is_some() || self.has_refused_task
    }

    /// Estimates how many objects the outcome writes.
    pub(crate) fn write_count(&self) -> usize {
        1 + self.records.len()
    }

    /// Writes the outcome, unless a move or a command has outdated the answers of the nodes.
    pub(crate) fn write(
        &self,
        tx: &mut Transaction,
        now: Timestamp,
        random: &mut impl Rng,
    ) -> Result<(), Error> {
        let volume = &self.volume;
        if KnownCopies::read(tx, volume) != self.basis {
            return Ok(());
        }

        self.write_records(tx)?;

        // A replacement waits without a node, where its status has the remedies and it keeps no command from the copy.
        for node in &self.basis.bound_nodes {
            let mut replaced = Vec::new();
            if let Some(successor) = self.successors.get(node) {
                follow_with_pins(tx, volume, node, successor, now, random)?;
                replaced.extend(wanted_tasks(tx, volume, node));
                move_bindings(tx, volume, node, successor)?;
            } else {
                let is_outdated = self.outdated_nodes.contains(node);
                let tasks = tasks_on_faulty_copy(tx, volume, node).into_iter();
                replaced.extend(tasks.filter(|task| is_outdated || has_not_mounted(task)));
            }
            replaced.iter().try_for_each(|task| replace(tx, task, now, random))?;
        }
        Ok(())
    }

    fn write_records(&self, tx: &mut Transaction) -> Result<(), Error> {
        let volume = &self.volume;
        for (node, copy) in &self.records {
            match copy {
                Some(copy) => tx.put_state(&key(volume, node), copy)?,
                None => tx.remove_state::<CopyRecord>(&key(volume, node))?,
            }
            resend_waiting_tasks(tx, volume, node)?;
        }

        let Some(progress) = self.restore.clone() else { return Ok(()) };
        let RestoreProgress { is_waiting: is_restored, silent_node_ids } = progress;
        tx.put_state(volume, &VolumeRecord { is_restored, silent_node_ids, ..record(tx, volume) })
    }
}

/// Returns the tasks that should use the copy of a volume on a node.
fn wanted_tasks(view: &View, volume: &str, node: &str) -> Vec<Task> {
    view.tasks_on_node(&node.into())
        .filter(|task| {
            is_wanted(task) && is_live(task) && user_mounting(view, task, volume).is_some()
        })
        .map(|task| Task::clone(task))
        .collect()
}

/// Returns the tasks on a node that require their data, if the copy there has a fault. The task of a scheduled or
/// one-off job is left out: it would get no replacement, so it waits on its node.
fn tasks_on_faulty_copy(view: &View, volume: &str, node: &str) -> Vec<Task> {
    if copies::stored(view, volume, node).fault() == CopyFault::None {
        return Vec::new();
    }

    let mut tasks = wanted_tasks(view, volume, node);
    tasks.retain(|task| {
        let Some(user) = user_mounting(view, task, volume) else { return false };
        let is_affected =
            user.volumes.iter().any(|used| copies::fault(view, &user, used, node).is_some());
        is_affected && user.is_required && user.service.runs().is_none()
    });
    tasks
}

fn has_not_mounted(task: &Task) -> bool {
    task.status.state < TaskState::STARTING || task.status.err.is(StatusReason::DataAwaited)
}

/// Pins the services that are pinned to the ID of a removed node to the node that now has their data. They could otherwise
/// run nowhere.
fn follow_with_pins(
    tx: &mut Transaction,
    volume: &str,
    node: &str,
    successor: &str,
    now: Timestamp,
    random: &mut impl Rng,
) -> Result<(), Error> {
    if tx.node(&node.into()).is_some() {
        return Ok(());
    }

    let change = PinChange {
        lost: node.to_owned(),
        target: successor.to_owned(),
        kind: TargetKind::SameMachine,
    };
    let volumes = [volume.to_owned()];
    let mut services = change.users(tx, &volumes);
    services.extend(change.companions(tx, &volumes, &[]));

    services.iter().try_for_each(|service| change.apply(tx, service, now, random))
}

/// Binds the users of the copy on `node` to the copy on `successor`.
fn move_bindings(
    tx: &mut Transaction,
    volume: &str,
    node: &str,
    successor: &str,
) -> Result<(), Error> {
    let moved: Vec<_> = of_volume(tx, volume)
        .filter(|(_, binding)| binding.node_id == node)
        .map(|(user, binding)| (key(volume, user), binding.left_node_ids))
        .collect();

    for (key, mut left_node_ids) in moved {
        left_node_ids.retain(|left| left != successor);
        let binding =
            VolumeBinding { node_id: successor.to_owned(), left_node_ids, ..Default::default() };
        tx.put_state(&key, &binding)?;
    }
    Ok(())
}
