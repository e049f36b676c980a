//! The beginning of an update with canaries, and the changes of their phase.
//!
//! The stored phase is `Testing` during a trial, and `None` without one. A blue/green update also
//! passes through `Switched` (the canaries have all traffic) and `Retiring` (the old tasks stop).
//! Withdrawn canaries get no traffic, and are stopped.

pub(crate) mod judge;
mod requests;
pub(crate) mod steps;
mod survey;

use actors_state::store::View;
use prost_types::Timestamp;
use protocol::{
    objects::Service,
    swarm::{CanaryStatus, UpdateReason, canary_status::Phase, update_reason::Kind},
    wire::{UpdateStatus, update_status::UpdateState},
    workload::{Canary, DecisionEvent, RolloutPhase, TrialStage},
};

use super::{
    policy::is_rollback,
    stable::{has_same_tasks, rollback_target},
};

/// The message of the update status until all canaries run.
const STARTING: &str = "canaries are starting";

/// Applies `change` to the canary status of a service. Removes the status if it then has neither a
/// phase nor withdrawn canaries, because the updater treats a service with a status as unfinished.
fn change_status(service: &mut Service, change: impl FnOnce(&mut CanaryStatus)) {
    let workload = service.workload_mut();
    let status = workload.canary.get_or_insert_default();
    change(status);

    if status.phase() == Phase::None && status.withdrawn.is_empty() {
        workload.canary = None;
    }
}

/// Enters a phase with a new update status, so that the time in earlier phases does not count
/// towards the progress deadline.
fn begin_phase(service: &mut Service, phase: Phase, reason: UpdateReason, now: Timestamp) {
    change_status(service, |status| {
        status.set_phase(phase);
        status.is_ready = false;
    });

    service.update_status = Some(UpdateStatus::new(UpdateState::Updating, reason, Some(now)));
}

/// Begins, replaces or ends the canaries of a service whose spec a client has changed. A spec that is
/// rolled back to, or `is_restored` from an earlier revision of its stack, gets no trial, so that a way
/// back is not delayed.
pub fn follow_spec(old: &Service, new: &mut Service, is_restored: bool, now: Timestamp) {
    let rules = new.spec.canary_rules();
    let was_on_trial = old.is_on_trial();

    let continues_update = old.update_iteration == new.update_iteration;
    // A change such as scaling begins no new update. A trial goes on, unless canaries were turned off.
    if continues_update {
        if was_on_trial && rules.is_none() {
            end_trial(new, "the setting was removed", now);
        }
        return;
    }

    abandon_canaries(old, new);

    // A spec whose trial was cut short is still untried, even if the new spec has the same tasks.
    let is_untried = was_on_trial || !has_same_tasks(&old.spec, &new.spec);
    let goes_back = is_restored || is_rollback(new);
    // A trial needs a stable spec, which the regular tasks keep meanwhile.
    if let Some(rules) = rules
        && is_untried
        && !goes_back
        && rollback_target(new).is_some()
    {
        begin_trial(new, &rules, now);
    } else if was_on_trial {
        let detail = "an operator has replaced their spec".to_owned();
        new.record_decision(now.seconds, DecisionEvent::CanaryWithdrawn, detail);
    }
}

/// Clears the canary phase that `new` has inherited from `old`, because a new update begins. If `old`
/// was on trial, its canaries are listed as withdrawn, so that the updater stops them.
fn abandon_canaries(old: &Service, new: &mut Service) {
    if old.canary_status().is_none() {
        return;
    }

    change_status(new, |status| {
        status.set_phase(Phase::None);
        if old.is_on_trial() {
            status.withdrawn.push(old.update_iteration);
        }
    });
}

/// Puts the current spec on trial. The updater creates the canaries afterwards.
fn begin_trial(service: &mut Service, rules: &Canary, now: Timestamp) {
    begin_phase(service, Phase::Testing, UpdateReason::other(STARTING), now);

    let replicas = service.spec.replicas().unwrap_or_default();
    let detail = format!("{} beside {replicas} old tasks", rules.count(replicas));
    service.record_decision(now.seconds, DecisionEvent::CanaryStarted, detail);
}

/// Promotes canaries, all of which must run. Blue/green takes two promotions: the first switches
/// the traffic, and the second retires the old tasks.
pub fn promote(service: &mut Service, reason: &str, now: Timestamp) {
    let phase = service.rollout_phase();
    let is_blue_green = service.spec.canary_rules().is_some_and(|rules| rules.is_blue_green());
    if is_blue_green && phase == RolloutPhase::Trial(TrialStage::Testing) {
        begin_phase(service, Phase::Switched, UpdateReason::other("traffic is switched"), now);
        service.record_decision(now.seconds, DecisionEvent::CanarySwitched, reason.to_owned());
        return;
    }

    end_trial(service, reason, now);
    if phase == RolloutPhase::Trial(TrialStage::Switched) {
        // Every slot already serves with the new spec, so no rolling update has to prove it.
        service.mark_current_stable();
        change_status(service, |status| status.set_phase(Phase::Retiring));
    }
}

/// Accepts the new spec without checking the canaries. Outside a trial they count as regular tasks, so no
/// task has to be written, and the rolling update goes on to replace the old tasks.
pub fn end_trial(service: &mut Service, reason: &str, now: Timestamp) {
    begin_phase(service, Phase::None, Kind::Updating.into(), now);
    service.record_decision(now.seconds, DecisionEvent::CanaryPromoted, reason.to_owned());
}

/// Whether every canary of a service exists and runs.
pub fn are_ready(view: &View, service: &Service) -> bool {
    survey::CanarySurvey::of(view, service).is_ready()
}
