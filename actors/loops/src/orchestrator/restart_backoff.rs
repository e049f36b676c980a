//! Slows down the restarts of a Compose project's tasks that fail again and again, as Docker does for containers.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use actors_runtime::supervision::ExponentialBackoff;
use protocol::objects::{Task, TaskState};

use super::{
    restart_policy::restart_delay,
    task::{creation_order, last_updated},
    time,
};

/// The longest delay that the back-off reaches.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// A task that ends later than this after its creation has worked, and resets the back-off. The time includes its
/// own delay.
const SHORT_LIFE_MAX: Duration = Duration::from_secs(120);

/// Returns the delay before the successor of `ended` starts. `earlier` are the other tasks of the instance, including
/// `ended`. The delay doubles with each quick failure in a row that the history still has, unless the user has set one.
pub(super) fn delay_after<'t>(
    ended: &Task,
    earlier: impl Iterator<Item = &'t Arc<Task>>,
) -> Duration {
    let first_delay = restart_delay(&ended.spec);
    let has_own_delay = ended.spec.restart.is_some_and(|restart| restart.delay.is_some());
    if has_own_delay || !ended.is_of_project() {
        return first_delay;
    }

    let mut newest_first = Vec::from_iter(earlier);
    newest_first.sort_by_key(|task| Reverse(creation_order(task)));
    let is_repeated =
        |task: &Task| task.spec_version == ended.spec_version && has_failed_quickly(task);
    let failures = newest_first.iter().take_while(|task| is_repeated(task)).count();

    let backoff = ExponentialBackoff { first: first_delay, max: DELAY_MAX };
    backoff.delay(failures.max(1).try_into().unwrap_or(u32::MAX))
}

fn has_failed_quickly(task: &Task) -> bool {
    let Some(created_at) = &task.meta.created_at else { return false };
    let life_nanos = last_updated(task).saturating_sub(time::nanos(created_at));

    task.status.state == TaskState::FAILED && life_nanos < SHORT_LIFE_MAX.as_nanos() as i128
}
