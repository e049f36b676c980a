//! The rollout phase, the roles of tasks, and the specs that follow from them.
//!
//! `updated_service` is in its update number `ITERATION`, from the stable spec named `previous` to the
//! spec named `current`. Its stored canary phase is `Testing` or `Switched` during the trial, and
//! `None` or `Retiring` after the promotion.

use crate::{
    objects::{Service, Task},
    swarm::{JobRun, canary_status::Phase},
    wire::{self, ServiceSpec},
    workload::{RolloutPhase, TaskRole, TrialStage},
};

const OLDEST_VERSION: u64 = 10;
const PREVIOUS_VERSION: u64 = 20;
const CURRENT_VERSION: u64 = 30;
const ITERATION: u32 = 2;

fn spec_named(name: &str) -> ServiceSpec {
    let annotations = wire::Annotations { name: name.to_owned(), ..Default::default() };
    ServiceSpec { annotations: Some(annotations), ..Default::default() }
}

/// A service in an update from its stable spec `previous` to the spec `current`.
fn updated_service(canary_phase: Phase) -> Service {
    let mut service = Service::from(wire::Service {
        spec: Some(spec_named("current")),
        spec_version: Some(wire::Version { index: CURRENT_VERSION }),
        previous_spec: Some(spec_named("previous")),
        previous_spec_version: Some(wire::Version { index: PREVIOUS_VERSION }),
        update_iteration: ITERATION,
        ..Default::default()
    });

    service.set_stable(PREVIOUS_VERSION, None);
    service.workload_mut().canary.get_or_insert_default().set_phase(canary_phase);
    service
}

fn task_of(update_iteration: u32) -> Task {
    Task { update_iteration, ..Default::default() }
}

#[test]
fn rollout_phase_follows_the_stored_phase_for_managers_and_clients() {
    for (stored, expected) in [
        (Phase::None, RolloutPhase::Ordinary),
        (Phase::Testing, RolloutPhase::Trial(TrialStage::Testing)),
        (Phase::Switched, RolloutPhase::Trial(TrialStage::Switched)),
        (Phase::Retiring, RolloutPhase::Retiring),
    ] {
        let service = updated_service(stored);

        assert_eq!(service.rollout_phase(), expected);
        assert_eq!(service.to_wire_without_history().rollout_phase(), expected);
    }
}

#[test]
fn only_tasks_of_the_update_on_trial_are_canaries() {
    let service = updated_service(Phase::Testing);

    assert_eq!(service.role_of(&task_of(ITERATION)), TaskRole::Canary);
    assert_eq!(service.role_of(&task_of(ITERATION - 1)), TaskRole::Regular);
}

#[test]
fn promoted_canaries_are_regular_tasks() {
    for phase in [Phase::None, Phase::Retiring] {
        assert_eq!(updated_service(phase).role_of(&task_of(ITERATION)), TaskRole::Regular);
    }
}

/// If canaries fail and no rollback is possible, the service stays on trial, and lists its current update
/// as withdrawn.
#[test]
fn withdrawn_task_is_no_canary_although_its_trial_goes_on() {
    let mut service = updated_service(Phase::Testing);
    service.workload_mut().canary.as_mut().unwrap().withdrawn.push(ITERATION);

    assert_eq!(service.role_of(&task_of(ITERATION)), TaskRole::Withdrawn);
}

#[test]
fn only_canaries_get_the_current_spec_during_a_trial() {
    let service = updated_service(Phase::Testing);

    assert_eq!(service.spec_for(TaskRole::Canary).spec.name(), "current");
    assert_eq!(service.spec_for(TaskRole::Regular).spec.name(), "previous");
}

#[test]
fn regular_tasks_get_the_current_spec_after_the_promotion() {
    for phase in [Phase::None, Phase::Retiring] {
        let service = updated_service(phase);
        assert_eq!(service.spec_for(TaskRole::Regular).version, Some(CURRENT_VERSION));
    }
}

/// The run has started with the spec `previous`, and the job was updated during the run.
#[test]
fn active_run_keeps_the_stable_spec() {
    let mut job = updated_service(Phase::None);
    job.workload_mut().runs.get_or_insert_default().active = Some(JobRun::default());

    assert_eq!(job.rollout_phase(), RolloutPhase::Run);
    assert_eq!(job.spec_for(TaskRole::Regular).version, Some(PREVIOUS_VERSION));
}

#[test]
fn stable_spec_from_before_the_previous_one_comes_from_its_copy() {
    let mut service = updated_service(Phase::Testing);
    service.set_stable(OLDEST_VERSION, Some(spec_named("oldest")));

    let regular = service.spec_for(TaskRole::Regular);
    assert_eq!((regular.spec, regular.version), (&spec_named("oldest"), Some(OLDEST_VERSION)));
}

#[test]
fn current_spec_stands_in_for_a_stable_one_that_was_not_kept() {
    let mut service = updated_service(Phase::Testing);
    // The stable spec is older than the previous one, and `None` says that it was too large for a copy to
    // be stored.
    service.set_stable(OLDEST_VERSION, None);

    assert_eq!(service.spec_for(TaskRole::Regular).version, Some(CURRENT_VERSION));
}
