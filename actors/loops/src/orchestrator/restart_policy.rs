//! Restart policies and their defaults: whether a task that has ended is replaced, and after which delay.

use std::{sync::Arc, time::Duration};

use protocol::{
    defaults,
    objects::{Task, TaskState},
    restart_policy::Ending,
    wire::TaskSpec,
};

use super::{
    attempts::{limited, restarts},
    task::{is_rejected_by_unfit_node, last_updated},
    time,
};

/// The delay before the replacement of a task starts.
pub(super) fn restart_delay(spec: &TaskSpec) -> Duration {
    let delay = spec.restart.as_ref().and_then(|restart| restart.delay.as_ref());
    time::duration(delay).unwrap_or(defaults::RESTART_DELAY)
}

/// How long a task may take to stop before its node kills it.
pub(super) fn stop_grace_period(spec: &TaskSpec) -> Duration {
    let configured = spec.container().and_then(|container| container.stop_grace_period.as_ref());
    time::duration(configured).unwrap_or(defaults::STOP_GRACE_PERIOD)
}

/// Whether a task that has ended is replaced. `instance` contains all tasks of its instance, including
/// itself.
pub(super) fn should_restart<'t>(
    task: &Task,
    instance: impl IntoIterator<Item = &'t Arc<Task>>,
) -> bool {
    should_restart_since(task, instance, None)
}

/// The same if only the attempts after a time count, in nanoseconds since 1970.
pub(super) fn should_restart_since<'t>(
    task: &Task,
    instance: impl IntoIterator<Item = &'t Arc<Task>>,
    since: Option<i128>,
) -> bool {
    // The task has done its part of a job.
    if task.job_iteration.is_some() && task.status.state == TaskState::COMPLETE {
        return false;
    }
    if is_rejected_by_unfit_node(task) {
        return true;
    }
    if task.has_failed_only_try() {
        return false;
    }

    let ending = Ending::of(task.status.state == TaskState::COMPLETE);
    if !task.spec.restart_policy().restarts_after(ending) {
        return false;
    }

    let restart = limited(&task.spec).filter(|_| !injected_bug!(AttemptsUnlimited));
    let Some(restart) = restart else { return true };
    let ended = last_updated(task);
    let counts = |created: i128| match restart.attempt_window() {
        Some(window) if ended != i128::MIN => {
            let began = ended.saturating_sub_unsigned(window.as_nanos());
            began < created && created < ended
        }
        Some(_) | None => true,
    };
    let is_later = |created: i128| since.is_none_or(|since| created > since);
    let counted = restarts(task, instance).into_iter();
    let counted = counted.filter(|(created, _)| is_later(*created) && counts(*created));
    restart.allows_attempt_after(counted.map(|(_, count)| count))
}
