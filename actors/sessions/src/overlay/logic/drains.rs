//! When no machine gives new connections to a task that is about to stop.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use protocol::id::TaskId;

/// How long a drain waits for machines that do not answer.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The tasks that have left their pools.
#[derive(Debug, Default)]
pub(super) struct TaskDrains {
    /// The drains by the version in which they began.
    pending: BTreeMap<u64, PendingDrain>,
    /// Whether the drain of each task is complete.
    tasks: BTreeMap<TaskId, bool>,
}

/// The tasks that left their pools in one version.
#[derive(Debug)]
struct PendingDrain {
    tasks: Vec<TaskId>,
    /// The machines that have yet to apply that version.
    hosts: BTreeSet<u32>,
    deadline: Instant,
}

impl TaskDrains {
    /// Whether the drain of a task is complete; `None` if it has not begun.
    pub(super) fn is_drained(&self, task: &TaskId) -> Option<bool> {
        self.tasks.get(task).copied()
    }

    /// Begins the drain of tasks, which `hosts` take out of their pools in `version`.
    pub(super) fn begin(
        &mut self,
        tasks: Vec<TaskId>,
        hosts: BTreeSet<u32>,
        version: u64,
        now: Instant,
    ) {
        self.tasks.extend(tasks.iter().map(|task| (task.clone(), false)));
        self.pending.insert(version, PendingDrain { tasks, hosts, deadline: now + DRAIN_TIMEOUT });
    }

    /// Forgets a task that has ended.
    pub(super) fn forget(&mut self, task: &TaskId) {
        self.tasks.remove(task);
    }

    /// Ends the drain of a task that serves again. A later drain must wait for the machines once more.
    pub(super) fn cancel(&mut self, task: &TaskId) {
        if self.tasks.remove(task).is_some() {
            for drain in self.pending.values_mut() {
                drain.tasks.retain(|other| other != task);
            }
        }
    }

    /// Records that a machine has applied a version. Returns whether that was the last one for a drain.
    pub(super) fn record_applied(&mut self, host: u32, version: u64) -> bool {
        let mut is_last = false;
        for (_, drain) in self.pending.range_mut(..=version) {
            is_last |= drain.hosts.remove(&host) && drain.hosts.is_empty();
        }
        is_last
    }

    /// Completes the drains that wait for no machine or have timed out, and returns their tasks.
    pub(super) fn complete(&mut self, now: Instant) -> Vec<TaskId> {
        let is_over = |_: &u64, drain: &mut PendingDrain| {
            drain.hosts.is_empty() || drain.deadline <= now || injected_bug!(DrainNotAwaited)
        };
        let mut tasks: Vec<_> =
            self.pending.extract_if(.., is_over).flat_map(|(_, drain)| drain.tasks).collect();
        tasks
            .retain(|task| self.tasks.get_mut(task).map(|is_drained| *is_drained = true).is_some());
        tasks
    }

    /// When the next drain times out.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.pending.values().next().map(|drain| drain.deadline)
    }
}
