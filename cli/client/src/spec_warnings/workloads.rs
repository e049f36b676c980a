//! Warns of schedules, canaries and autoscaling rules that are valid but rarely do what their user wants.

use protocol::wire::{ServiceSpec, restart_policy::RestartCondition};

use crate::writers::guarded_mounts;

pub(super) fn warnings(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let mut warnings = Vec::new();

    if spec.has_schedule() && can_restart_forever(spec) {
        warnings.push(
            "a run that fails is restarted without end, and holds up later ones: limit its \
             restarts, or give the schedule a timeout",
        );
    }

    if spec.uses_canaries() && guarded_mounts(spec).next().is_some() {
        warnings.push(
            "a canary has the volumes of its slot open beside the old task: do not use canaries \
             for a database",
        );
    }

    if let Some(scaling) = spec.autoscale_rules() {
        if scaling.memory.is_some() && scaling.cpu.is_none() && scaling.requests.is_none() {
            warnings.push(
                "few programs release memory, so a service that autoscales by memory may never \
                 shrink: prefer cpu or requests",
            );
        }
        if scaling.min == 0 && !spec.ports().is_empty() {
            warnings.push(
                "connections to published ports neither wake the service nor keep it awake: only \
                 its HTTP routes do",
            );
        }
    }
    warnings.into_iter().map(str::to_owned)
}

/// Whether neither the restart policy nor a timeout of the schedule ends a run that keeps failing. A `max_attempts`
/// of 0 means no limit.
fn can_restart_forever(spec: &ServiceSpec) -> bool {
    let restart = spec.task.as_ref().and_then(|task| task.restart).unwrap_or_default();
    restart.condition() != RestartCondition::None
        && restart.max_attempts == 0
        && spec.schedule_rules().timeout.is_none()
}
