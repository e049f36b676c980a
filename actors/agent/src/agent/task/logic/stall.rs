//! Decides when a task has made no progress for so long that another node should try it.
//!
//! Only an attempt that ends without success can show a stall. A busy engine that answers within the timeouts of
//! its calls therefore stalls nothing.

use std::time::{Duration, Instant};

use protocol::{
    local_volume::is_system_path,
    wire::{self, mount},
};

use super::operations::{Operation, RuntimeStatus};
use crate::agent::traits::ExecutorError;

/// How long a task may make no progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Measures for how long the operation of a task has not advanced, across its attempts.
#[derive(Debug, Default)]
pub(crate) struct StallClock {
    watched: Option<WatchedOperation>,
    /// Whether an earlier daemon may have sent a start that the stored status does not show.
    pub(crate) is_adopted: bool,
}

#[derive(Debug)]
struct WatchedOperation {
    operation: Operation,
    advanced_at: Instant,
}

impl StallClock {
    /// Records that an attempt begins. Neither a retry nor a change of the assignment resets the clock.
    pub(crate) fn begin(&mut self, task: &wire::Task, operation: Operation, now: Instant) {
        let is_retry = self.watched.as_ref().is_some_and(|watched| watched.operation == operation);
        if is_retry || operation == Operation::Update {
            return;
        }

        let is_start = matches!(operation, Operation::Start | Operation::Restart);
        let can_stall = is_start || matches!(operation, Operation::Pull | Operation::Prepare);
        let may_have_started = self.is_adopted || is_start;
        let is_watched = can_stall && can_leave(task, may_have_started);
        self.watched = is_watched.then_some(WatchedOperation { operation, advanced_at: now });
    }

    /// Records progress of the operation.
    pub(crate) fn advance(&mut self, at: Instant) {
        if let Some(watched) = &mut self.watched {
            watched.advanced_at = watched.advanced_at.max(at);
        }
    }

    /// Whether the task is stalled after an attempt with this result.
    pub(crate) fn is_stalled(
        &self,
        result: &Result<(), ExecutorError>,
        runtime: &RuntimeStatus,
        now: Instant,
    ) -> bool {
        let Some(watched) = &self.watched else { return false };
        let is_held_up = match result {
            Err(ExecutorError::Temporary(_) | ExecutorError::TimedOut(_)) => true,
            // A start that is in progress waits on purpose.
            Err(ExecutorError::InProgress(_)) => {
                !matches!(watched.operation, Operation::Start | Operation::Restart)
            }
            Ok(()) | Err(_) => false,
        };
        let is_running = runtime.container.as_ref().is_some_and(|container| container.pid != 0);

        is_held_up && !is_running && now.duration_since(watched.advanced_at) >= STALL_TIMEOUT
    }
}

/// Whether the node could give a task up without an answer of its engine.
fn can_leave(task: &wire::Task, may_have_started: bool) -> bool {
    let may_wait_for_data =
        !task.copy_checks.is_empty() || !task.volumes.is_empty() || may_wait_for_disk(task);
    if may_wait_for_data {
        return false;
    }

    !may_have_started || can_run_twice(task) || injected_bug!(StartedTaskAbandoned)
}

/// Whether a task writes to a folder of its node that another node would create empty. It waits while the disk of that
/// folder is not mounted.
fn may_wait_for_disk(task: &wire::Task) -> bool {
    let mut mounts = task.container().into_iter().flat_map(|container| &container.mounts);
    mounts.any(|mount| {
        let is_created = mount.bind_options.is_some_and(|options| options.createmountpoint);
        is_created && !mount.readonly && !is_system_path(&mount.source)
    })
}

/// Whether it is harmless if the task runs beside its successor until the engine answers again.
fn can_run_twice(task: &wire::Task) -> bool {
    let Some(spec) = &task.spec else { return false };
    let runs_once = spec.is_never_restarted() || task.job_iteration.is_some();

    let mut mounts = spec.container().into_iter().flat_map(|container| &container.mounts);
    let writes_data = mounts.any(|mount| !mount.readonly && mount.r#type() != mount::Type::Tmpfs);

    !spec.is_singleton() && !runs_once && !writes_data
}
