//! How long a task may take to stop. Nodes keep these limits, and every wait for a stop allows for their sum.
//!
//! A task first leaves the pools of all machines, then serves its open connections, and only then gets its signal.

use std::time::Duration;

use crate::{container_option::HookPhase, defaults, wire::TaskSpec};

/// How long a node waits until no machine gives the task new connections. The leader gives the machines two seconds.
pub const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest wait for open connections, such as WebSockets.
const DRAIN_TIMEOUT_MAX: Duration = Duration::from_secs(30);

const HOOKS_TIMEOUT_MIN: Duration = Duration::from_secs(60);

/// Returns how long a task with this grace period serves its open connections.
pub fn drain_timeout(grace_period: Duration) -> Duration {
    grace_period.min(DRAIN_TIMEOUT_MAX)
}

/// Returns how long the `pre_stop` hooks of a task with this grace period may take together.
pub fn hooks_timeout(grace_period: Duration) -> Duration {
    grace_period.max(HOOKS_TIMEOUT_MIN)
}

/// Returns after how long its node kills a task that should stop.
pub fn deadline(spec: &TaskSpec) -> Duration {
    let grace_period = match spec.container().and_then(|container| container.stop_grace_period) {
        Some(given) => Duration::try_from(given).unwrap_or_default(),
        None => defaults::STOP_GRACE_PERIOD,
    };

    let has_hooks =
        spec.container().is_some_and(|container| container.has_hooks(HookPhase::PreStop));
    let for_hooks = if has_hooks { hooks_timeout(grace_period) } else { Duration::ZERO };

    grace_period
        .saturating_add(WITHDRAWAL_TIMEOUT + drain_timeout(grace_period))
        .saturating_add(for_hooks)
}
