//! Which steps a rollout has.

use protocol::{
    swarm::{
        DependencyCondition::{Completed, Healthy, Started, Unconditional},
        rollout_step::Action,
    },
    wire::service_spec::Mode,
};

use super::*;

#[test]
fn action_follows_from_the_running_spec() {
    let planner = planner([spec("web", "v2")]);

    for (running_spec, expected) in [
        (None, Action::Create),
        (Some(spec("web", "v1")), Action::Update),
        (Some(spec("web", "v2")), Action::Keep),
    ] {
        let steps = planner.steps(&running(running_spec), prune_nothing);
        assert_eq!(steps[0].action(), expected);
    }
}

#[test]
fn service_without_a_spec_is_removed_only_if_it_is_pruned() {
    for (is_pruned, expected) in [(true, Action::Remove), (false, Action::Leave)] {
        let steps = planner([]).steps(&running([spec("old", "v1")]), |_| is_pruned);

        assert_eq!(steps[0].action(), expected);
        assert_eq!(steps[0].is_done, !is_pruned, "a service that is left needs no write");
    }
}

#[test]
fn services_without_a_spec_come_first_and_specs_keep_their_order() {
    let planner = planner([spec("web", "v1"), spec("api", "v1")]);

    let steps = planner.steps(&running([spec("api", "v1"), spec("worker", "v1")]), prune_nothing);

    let names: Vec<_> = steps.iter().map(|step| step.name.as_str()).collect();
    assert_eq!(names, ["worker", "web", "api"]);
}

#[test]
fn step_remembers_the_running_service() {
    let steps = planner([spec("web", "v2")]).steps(&running([spec("web", "v1")]), prune_nothing);

    // `running` gives each service the ID `id-NAME`.
    assert_eq!(steps[0].service_id, "id-web");
    assert_eq!(steps[0].spec_version, RUNNING_VERSION);
}

#[test]
fn step_says_whether_its_service_is_a_job() {
    for (mode, is_job) in [
        (Mode::Replicated(Default::default()), false),
        (Mode::ReplicatedJob(Default::default()), true),
        (Mode::GlobalJob(Default::default()), true),
    ] {
        let planner = planner([ServiceSpec { mode: Some(mode), ..spec("web", "v1") }]);
        assert_eq!(planner.steps(&Running::new(), prune_nothing)[0].is_job, is_job, "{mode:?}");
    }
}

#[test]
fn dependency_is_awaited_for_the_strictest_condition() {
    for (of_api, of_web, expected) in
        [(Started, Healthy, Healthy), (Healthy, Started, Healthy), (Completed, Healthy, Completed)]
    {
        let planner = Planner::new(vec![
            independent(spec("db", "v1")),
            depending_on_db(spec("api", "v1"), of_api),
            depending_on_db(spec("web", "v1"), of_web),
        ]);

        let db = &planner.steps(&Running::new(), prune_nothing)[0];
        assert_eq!(db.awaited(), expected, "{of_api:?} and {of_web:?}");
    }
}

/// `web` depends on `db`, but already runs its planned image `v1`. `Unconditional` means that no step waits for `db`.
#[test]
fn dependency_of_an_unchanged_service_is_not_awaited() {
    let db = &db_and_web(Healthy).steps(&running([spec("web", "v1")]), prune_nothing)[0];

    assert_eq!(db.awaited(), Unconditional);
}
