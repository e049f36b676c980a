//! Counts the tasks of a service that end during a wait. The manager keeps only a few ended tasks, so the
//! client counts them from poll to poll.

use std::collections::{BTreeMap, BTreeSet};

use protocol::wire::{Task, TaskState};

use super::{
    snapshot::{ServiceSnapshot, end, is_to_go},
    update::is_rollback,
};
use crate::{
    health::{TaskCondition, runs_once},
    object::{
        mode::{is_global, is_job},
        task::{Instance, is_wanted, state},
    },
};

/// The tasks that have ended during a wait.
#[derive(Debug, Default)]
pub(super) struct TaskExits {
    /// The tasks of the last poll, by ID.
    tasks: BTreeMap<String, KnownTask>,
    instances: BTreeMap<Instance, InstanceExits>,
    has_polled: bool,
    /// The spec version to which the counts of `instances` belong.
    version: Option<u64>,
    /// The spec version that was written right before the wait, if any. Its tasks count even if they ended
    /// before the first poll.
    written: Option<u64>,
    /// Whether an exit with 0 is a success for a service that is no job, if its restart policy leaves it at that.
    pub(super) accepts_completion: bool,
    /// The IDs of the tasks that have had such a success, and are the newest of their instance.
    completed: BTreeSet<String>,
}

#[derive(Clone, Debug)]
struct KnownTask {
    instance: Instance,
    /// The task should run, and has not ended.
    is_wanted: bool,
    /// The task matches the current spec, or did when it ended.
    is_current: bool,
    /// The task ended before the wait.
    is_past: bool,
}

/// The ended tasks of one instance.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct InstanceExits {
    pub(super) count: usize,
    /// How the last of them ended.
    pub(super) why: String,
}

impl TaskExits {
    /// Begins a wait. `written` is the spec version that was written right before it, if any.
    pub(super) fn since(written: Option<u64>) -> Self {
        Self { written, ..Self::default() }
    }

    /// Returns the ended tasks of an instance, if there are any.
    pub(super) fn of(&self, instance: &Instance) -> Option<&InstanceExits> {
        self.instances.get(instance)
    }

    /// Whether the end of a task does not affect the result: it was before the wait, and the task is
    /// no part of a job, which needs all its completions.
    pub(super) fn is_ignored(&self, seen: &ServiceSnapshot, task: &Task) -> bool {
        !is_job(&seen.service) && self.tasks.get(&task.id).is_some_and(|known| known.is_past)
    }

    /// Whether a task matches the current spec, or did when it ended.
    pub(super) fn is_current(&self, task: &Task) -> bool {
        self.tasks.get(&task.id).is_some_and(|known| known.is_current)
    }

    /// Whether a task is what the wait is for: it serves with the current spec, or has done its work.
    pub(super) fn is_done(&self, seen: &ServiceSnapshot, task: &Task) -> bool {
        seen.is_done(task) || self.completed.contains(&task.id)
    }

    /// Whether a task has ended by itself although it should not have.
    pub(super) fn is_unexpected(&self, seen: &ServiceSnapshot, task: &Task) -> bool {
        let condition = seen.condition(task);
        if condition == TaskCondition::Completed {
            return !is_job(&seen.service) && !self.may_complete(seen);
        }
        condition == TaskCondition::Failed
    }

    /// Whether every instance of a service that runs once has done its work.
    pub(super) fn have_all_completed(&self, seen: &ServiceSnapshot) -> bool {
        let count = self.completed.len();
        count > 0 && count as u64 >= seen.desired && count == newest_tasks(seen).count()
    }

    fn may_complete(&self, seen: &ServiceSnapshot) -> bool {
        self.accepts_completion && seen.service.spec.as_ref().is_some_and(runs_once)
    }

    fn find_completed(&self, seen: &ServiceSnapshot) -> BTreeSet<String> {
        if !self.may_complete(seen) {
            return BTreeSet::new();
        }

        let completed =
            newest_tasks(seen).filter(|task| seen.has_completed(task) && self.is_current(task));
        completed.map(|task| task.id.clone()).collect()
    }

    /// Remembers the tasks of one poll (`seen`), and adds those that have failed since the last poll to the count of
    /// their replica, so that the caller can detect a crash loop. A new version of the service's spec resets the
    /// counts.
    ///
    /// A running task that has disappeared counts as failed: the manager has deleted it between two polls. A task
    /// does not count if it has an older spec, ended before the wait began, is marked for deletion, or was stopped by
    /// the cluster.
    pub(super) fn record_poll(&mut self, seen: &ServiceSnapshot) {
        let version = seen.service.spec_version.map(|version| version.index);
        let is_same_version = self.version == version;
        if !is_same_version {
            self.version = version;
            self.instances.clear();
        }
        // Tasks of the spec version that the command has just `written` count even if they ended before the first
        // poll. If the manager has already rolled that version back, they no longer matter.
        if !self.has_polled && is_rollback(&seen.service) {
            self.written = None;
        }

        let last_poll = std::mem::take(&mut self.tasks);
        for task in &seen.tasks {
            let previous = last_poll.get(&task.id);
            let previous_of_same_version = if is_same_version { previous } else { None };
            let mut record = self.known(task, seen, previous_of_same_version);
            if let Some(previous) = previous {
                // Only the first poll can tell that a task ended before the wait, so later polls keep its answer.
                record.is_past = previous.is_past;
            }

            // An end counts only once: at the first poll that shows it.
            let is_end_new = previous.is_none_or(|previous| previous.is_wanted);
            let has_failed = self.is_unexpected(seen, task) && !is_to_go(task);
            if has_failed && is_end_new && record.is_current && !record.is_past {
                self.add(record.instance.clone(), end(task));
            }
            self.tasks.insert(task.id.clone(), record);
        }
        if is_same_version {
            self.count_deleted(last_poll);
        }

        self.completed = self.find_completed(seen);
        self.has_polled = true;
    }

    /// Counts the current tasks that should have run at the last poll, and no longer exist.
    fn count_deleted(&mut self, last_poll: BTreeMap<String, KnownTask>) {
        for (id, known) in last_poll {
            if known.is_current && known.is_wanted && !self.tasks.contains_key(&id) {
                self.add(known.instance, "it is gone, and so is its state".to_owned());
            }
        }
    }

    /// Returns the record of a task. `before` is its record for the same spec version, if any.
    fn known(&self, task: &Task, seen: &ServiceSnapshot, before: Option<&KnownTask>) -> KnownTask {
        let made_for = task.spec_version.map(|version| version.index);
        let is_of = |version: Option<u64>| version.is_some() && version == made_for;
        let has_ended = state(task) > TaskState::Running;
        KnownTask {
            instance: Instance::of(task, is_global(&seen.service)),
            is_wanted: is_wanted(task) && !has_ended,
            is_current: seen.up_to_date.contains(&task.id)
                || is_of(self.version)
                || before.is_some_and(|known| known.is_current),
            is_past: !self.has_polled && has_ended && !is_of(self.written),
        }
    }

    fn add(&mut self, instance: Instance, why: String) {
        let exits = self.instances.entry(instance).or_default();
        *exits = InstanceExits { count: exits.count + 1, why };
    }
}

/// Returns the newest task of each instance, without those that are marked for deletion, as after scaling down.
fn newest_tasks(seen: &ServiceSnapshot) -> impl Iterator<Item = &Task> {
    let instances = seen.instances().into_values();
    instances.filter_map(|tasks| tasks.into_iter().find(|task| !is_to_go(task)))
}
