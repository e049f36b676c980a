//! Whether the restart policy of a task allows another start of its container, and after which delay.

use std::time::Duration;

use actors_runtime::supervision::ExponentialBackoff;
use protocol::{
    objects::unix_nanos,
    restart_policy::Ending,
    swarm::{ContainerExit, ContainerRestarts, container_exit::Cause},
    wire::{self, RestartPolicy, TaskSpec},
};

/// The delays of a policy that sets none.
const DEFAULT_BACKOFF: ExponentialBackoff =
    ExponentialBackoff { first: Duration::from_millis(100), max: Duration::from_secs(30) };

/// A container that was ready for this long has worked, and its next delay is the first one again.
const RECOVERY_TIME: Duration = Duration::from_secs(60);

/// How many times of attempts a status has. Later attempts count as made at the last of them.
const ATTEMPT_TIMES_MAX: usize = 100;

fn policy_of(task: &wire::Task) -> RestartPolicy {
    match &task.spec {
        Some(spec) => spec.restart_policy(),
        None => TaskSpec::default().restart_policy(),
    }
}

/// Returns the time after which attempts count, in nanoseconds since 1970. `None` if all do.
fn window_start(policy: &RestartPolicy, exit: &ContainerExit) -> Option<i64> {
    let window = policy.attempt_window()?;
    unix_nanos(&exit.at?).checked_sub(window.as_nanos().try_into().ok()?)
}

/// Whether a container is started again after an exit.
pub(super) fn allows(
    task: &wire::Task,
    restarts: &ContainerRestarts,
    exit: &ContainerExit,
) -> bool {
    let Some(permit) = &task.restart_permit else { return false };
    let policy = policy_of(task);

    // The operator who has stopped the container can start it under any policy.
    if exit.cause() == Cause::OutsideStop {
        return true;
    }
    if !policy.restarts_after(Ending::of(exit.error.is_empty())) {
        return false;
    }
    if exit.cause() != Cause::Crash {
        return true;
    }

    let start = window_start(&policy, exit);
    let attempts = permit.other_attempts.iter().chain(&restarts.attempts);
    let recent = attempts.filter(|(at, _)| start.is_none_or(|start| **at > start));
    policy.allows_attempt_after(recent.map(|(_, count)| *count))
}

/// Counts an exit that leads to a restart. Only a crash costs an attempt, and lengthens the delay.
pub(super) fn count(task: &wire::Task, restarts: &mut ContainerRestarts, exit: ContainerExit) {
    let is_crash = exit.cause() == Cause::Crash;
    if !is_crash || exit.ready_time() >= RECOVERY_TIME {
        restarts.quick_crashes = 0;
        restarts.crashing_since = None;
    }

    if is_crash {
        restarts.quick_crashes = restarts.quick_crashes.saturating_add(1);
        restarts.crashing_since = restarts.crashing_since.or(exit.at);
        restarts.first_crash.get_or_insert_with(|| exit.clone());
        count_attempt(&policy_of(task), restarts, &exit);
    }

    restarts.count += 1;
    restarts.last_exit = Some(exit);
}

fn count_attempt(policy: &RestartPolicy, restarts: &mut ContainerRestarts, exit: &ContainerExit) {
    let attempts = &mut restarts.attempts;
    let start = window_start(policy, exit);
    attempts.retain(|at, _| start.is_none_or(|start| *at > start));

    let needs_own_time = start.is_some() && attempts.len() < ATTEMPT_TIMES_MAX;
    let at = match attempts.last_key_value() {
        Some((last, _)) if !needs_own_time => *last,
        Some(_) | None => exit.at.as_ref().map_or(0, unix_nanos),
    };
    *attempts.entry(at).or_default() += 1;
}

/// Returns the delay before the next start.
pub(super) fn delay(task: &wire::Task, restarts: &ContainerRestarts) -> Duration {
    if restarts.quick_crashes == 0 {
        return Duration::ZERO;
    }

    let configured = policy_of(task).delay.and_then(|delay| delay.try_into().ok());
    configured.unwrap_or_else(|| DEFAULT_BACKOFF.delay(restarts.quick_crashes))
}
