//! The settings and the state of the update of one service.

use std::time::Duration;

use actors_placement::bindings::image_volumes;
use actors_state::store::View;
use protocol::{
    defaults,
    objects::Service,
    swarm::canary_status::Phase,
    wire::{
        UpdateConfig,
        service_spec::Mode,
        update_config::{FailureAction, UpdateOrder},
        update_status::UpdateState,
    },
};

use crate::orchestrator::time;

/// How the outdated tasks of a service are replaced.
#[derive(Clone, Copy, Debug)]
pub struct UpdatePolicy {
    /// How many instances may be in transition at once.
    pub parallelism: usize,
    /// How long an instance counts as in transition after its new task runs. Zero if all are
    /// replaced at once.
    pub delay: Duration,
    /// How long after its start the end of a new task is a failure: the monitor period, or the
    /// configured delay if that is longer. The update watches its last task for as long.
    pub(crate) monitor: Duration,
    pub order: UpdateOrder,
    pub(crate) failure_action: FailureAction,
    /// The tolerated share of failures.
    pub(crate) max_failure_ratio: f32,
    /// How long the update may stand still; `None` for ever.
    pub(crate) progress_deadline: Option<Duration>,
}

impl UpdatePolicy {
    /// The settings of the spec for the current direction, or SwarmKit's defaults.
    pub fn of(service: &Service) -> Self {
        let spec = &service.spec;
        Self::with(if is_rollback(service) { spec.rollback } else { spec.update })
    }

    /// The settings that an update follows. Only the nodes learn that an image declares volumes, so the order in the
    /// spec cannot take them into account.
    pub fn in_effect(view: &View, service: &Service) -> Self {
        let mut policy = Self::of(service);
        if image_volumes::forbids_overlap(view, service) {
            policy.order = UpdateOrder::StopFirst;
        }
        policy
    }

    /// The settings for moves. They are those for updates, also after a rollback.
    pub(crate) fn of_moves(service: &Service) -> Self {
        Self::with(service.spec.update)
    }

    fn with(config: Option<UpdateConfig>) -> Self {
        let config = config.unwrap_or(UpdateConfig { parallelism: 1, ..UpdateConfig::default() });
        let config = config.in_effect();
        let delay = time::duration(config.delay.as_ref()).unwrap_or_default();
        Self {
            parallelism: match config.parallelism {
                0 => usize::MAX,
                parallelism => usize::try_from(parallelism).unwrap_or(usize::MAX),
            },
            delay: if config.parallelism > 0 { delay } else { Duration::ZERO },
            monitor: time::duration(config.monitor.as_ref())
                .unwrap_or(defaults::UPDATE_MONITOR)
                .max(delay),
            order: config.order(),
            failure_action: config.failure_action(),
            max_failure_ratio: config.max_failure_ratio,
            progress_deadline: time::duration(config.progress_deadline.as_ref())
                .filter(|deadline| !deadline.is_zero()),
        }
    }
}

/// What the next step of an update depends on, apart from the tasks. After a change, all instances
/// are examined again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UpdateBasis {
    iteration: u32,
    spec_version: Option<u64>,
    is_rollback: bool,
    is_paused: bool,
    /// `None` once no canary is left, not even a withdrawn one.
    canary_phase: Option<Phase>,
}

impl UpdateBasis {
    pub(crate) fn of(service: &Service) -> Self {
        Self {
            iteration: service.update_iteration,
            spec_version: service.spec_version,
            is_rollback: is_rollback(service),
            is_paused: is_paused(service),
            canary_phase: service.canary_status().map(|status| status.phase()),
        }
    }
}

/// The state of the update; UNKNOWN for a service that has not been updated.
pub(crate) fn update_state(service: &Service) -> UpdateState {
    service.update_status.as_ref().map_or(UpdateState::Unknown, |status| status.state())
}

/// Whether the last update was a rollback. Its settings then apply, also if tasks become outdated
/// later.
pub(crate) fn is_rollback(service: &Service) -> bool {
    match update_state(service) {
        UpdateState::RollbackStarted
        | UpdateState::RollbackPaused
        | UpdateState::RollbackCompleted => true,
        UpdateState::Unknown
        | UpdateState::Updating
        | UpdateState::Paused
        | UpdateState::Completed => false,
    }
}

/// Whether an update or a rollback has started and is neither paused nor completed.
pub fn is_in_progress(service: &Service) -> bool {
    matches!(update_state(service), UpdateState::Updating | UpdateState::RollbackStarted)
}

/// The update iteration that follows the current one. 0 is not used: it marks tasks that no update
/// has created.
pub fn next_iteration(service: &Service) -> u32 {
    service.update_iteration.wrapping_add(1).max(1)
}

/// Whether an update or a rollback is paused. It then creates no tasks, but still stops those that
/// new ones have replaced.
pub(crate) fn is_paused(service: &Service) -> bool {
    matches!(update_state(service), UpdateState::Paused | UpdateState::RollbackPaused)
}

/// Whether the tasks of a service are updated at all. Jobs have no updates.
pub(crate) fn has_updates(service: &Service) -> bool {
    !service.pending_delete
        && matches!(service.spec.mode, Some(Mode::Replicated(_) | Mode::Global(_)))
}
