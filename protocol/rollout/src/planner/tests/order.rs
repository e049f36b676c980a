//! When dependencies let a step be written, and how long a rollout waits for it.

use protocol::swarm::{
    DependencyCondition::{Completed, Healthy, Started, Unconditional},
    RolloutStep,
    rollout_options::Wait,
    rollout_step::Action,
};

use protocol::wire::{ReplicatedService, service_spec::Mode};

use super::*;
use crate::{
    convergence::Stage,
    planner::{Operation::Apply, goal},
};

/// The positions of the steps for `db` and `web`.
const DB: usize = 0;
const WEB: usize = 1;

/// Tells [`Planner::due`] that every service has come as far as `reached`.
pub(super) fn all_at(reached: Stage) -> impl Fn(&str, Stage) -> bool {
    move |_name, stage| reached >= stage
}

/// Returns a step whose dependent services wait for the condition `awaited`. `Unconditional` means that none waits.
fn step(action: Action, awaited: DependencyCondition) -> RolloutStep {
    RolloutStep { action: action.into(), awaited: awaited.into(), ..Default::default() }
}

#[test]
fn independent_services_are_due_together() {
    let planner = planner([spec("db", "v1"), spec("web", "v1")]);
    let steps = planner.steps(&Running::new(), prune_nothing);

    assert_eq!(planner.due(&steps, Wait::All, all_at(Stage::Written)), [Apply(DB), Apply(WEB)]);
}

#[test]
fn service_is_due_when_its_dependency_meets_the_condition() {
    for (condition, too_early, sufficient) in [
        (Started, Stage::Written, Stage::Started),
        (Healthy, Stage::Started, Stage::Running),
        (Completed, Stage::Running, Stage::Converged),
    ] {
        let planner = db_and_web(condition);
        let mut steps = planner.steps(&Running::new(), prune_nothing);
        steps[DB].is_done = true;
        let due_at = |stage| planner.due(&steps, Wait::Dependencies, all_at(stage));

        assert_eq!(due_at(too_early), [], "{condition:?}");
        assert_eq!(due_at(sufficient), [Apply(WEB)], "{condition:?}");
    }
}

#[test]
fn dependencies_only_order_the_writes_if_nothing_is_waited_for() {
    let planner = db_and_web(Healthy);
    let steps = planner.steps(&Running::new(), prune_nothing);

    for (wait, expected) in [
        (Wait::Nothing, vec![Apply(DB), Apply(WEB)]),
        (Wait::Dependencies, vec![Apply(DB)]),
        (Wait::All, vec![Apply(DB)]),
    ] {
        assert_eq!(planner.due(&steps, wait, all_at(Stage::Written)), expected, "{wait:?}");
    }
}

/// `web` depends on `db`, for which the rollout has no spec, as when a rollback leaves out a job.
#[test]
fn dependency_without_a_spec_delays_nothing() {
    let planner = Planner::new(vec![depending_on_db(spec("web", "v1"), Completed)]);

    for running_db in [None, Some(spec("db", "v1"))] {
        let steps = planner.steps(&running(running_db), prune_nothing);
        // A running `db` without a spec gets a step before that of `web`.
        let web = steps.len() - 1;
        assert_eq!(planner.due(&steps, Wait::All, all_at(Stage::Written)), [Apply(web)]);
    }
}

#[test]
fn goal_of_a_written_service_follows_the_wait_option() {
    for (wait, awaited, expected) in [
        (Wait::Nothing, Healthy, Stage::Written),
        (Wait::Dependencies, Unconditional, Stage::Written),
        (Wait::Dependencies, Healthy, Stage::Running),
        (Wait::All, Unconditional, Stage::Converged),
    ] {
        assert_eq!(goal(&step(Action::Update, awaited), wait), expected, "{wait:?}, {awaited:?}");
    }
}

#[test]
fn services_that_are_removed_or_left_are_not_waited_for() {
    for action in [Action::Remove, Action::Leave] {
        assert_eq!(goal(&step(action, Healthy), Wait::All), Stage::Written, "{action:?}");
    }
}

#[test]
fn unchanged_service_need_only_run_unless_it_must_complete() {
    let service = step(Action::Keep, Unconditional);
    let job = RolloutStep { is_job: true, ..service.clone() };
    let awaited_to_complete = step(Action::Keep, Completed);

    for (step, expected) in [
        (service, Stage::Running),
        (job, Stage::Converged),
        (awaited_to_complete, Stage::Converged),
    ] {
        assert_eq!(goal(&step, Wait::All), expected, "{step:?}");
    }
}

/// Returns what `web` awaits of `db`, on which it has a plain dependency in a project. Only `db` has a health check.
fn awaited_by_web(
    edit_web: impl Fn(&mut ServiceSpec),
    deployed: Option<ServiceSpec>,
) -> DependencyCondition {
    let mut db = spec("db", "v1");
    let check = protocol::wire::HealthConfig { test: vec!["CMD".into()], ..Default::default() };
    db.container_mut().unwrap().healthcheck = Some(check);

    let mut web = spec("web", "v2");
    web.edit_facts(|facts| facts.project = "shop".into());
    edit_web(&mut web);

    let planner = Planner::new(vec![independent(db), depending_on_db(web, Started)]);
    planner.steps(&running(deployed), prune_nothing)[DB].awaited()
}

#[test]
fn service_that_is_created_or_started_awaits_only_the_start_of_its_dependency() {
    let mut stopped = spec("web", "v1");
    stopped.mode = Some(Mode::Replicated(ReplicatedService { replicas: 1 }));
    stopped.stop();

    assert_eq!(awaited_by_web(|_| {}, None), Started);
    assert_eq!(awaited_by_web(|_| {}, Some(stopped)), Started);
}

#[test]
fn updates_and_jobs_await_the_health_of_a_plain_dependency() {
    let make_job =
        |spec: &mut ServiceSpec| spec.mode = Some(Mode::ReplicatedJob(Default::default()));

    assert_eq!(awaited_by_web(|_| {}, Some(spec("web", "v1"))), Healthy);
    assert_eq!(awaited_by_web(make_job, None), Healthy);
}
