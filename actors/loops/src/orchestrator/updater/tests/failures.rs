//! Failures of new tasks: which are tolerated, and what the others lead to.

use std::sync::Arc;

use protocol::{
    objects::{EarlierSpec, Service, Task, TaskState},
    reason::EVICTED,
    wire::{
        UpdateConfig,
        restart_policy::RestartCondition,
        update_config::{FailureAction, UpdateOrder},
    },
};

use super::{Cluster, Fate, RUNS, one_by_one, restarted, running, seconds, updated};
use crate::orchestrator::testing::{run, spec};

const FIVE: &str = "1!:running@n1 2!:running@n1 3!:running@n1 4!:running@n1 5!:running@n1";

/// The tasks of slot 2 fail with the new spec.
const NEW_FAILS: Fate =
    |task| if task.slot == 2 && task.spec.force_update == 0 { "failed" } else { "running" };

/// The tasks of slot 2 that the updater creates fail with any spec.
const ANY_FAILS: Fate =
    |task| if task.slot == 2 && task.update_iteration != 0 { "failed" } else { "running" };

fn on_failure(action: FailureAction, max_failure_ratio: f32) -> UpdateConfig {
    UpdateConfig { failure_action: action.into(), max_failure_ratio, ..one_by_one() }
}

/// Checks the status after an update.
fn check(name: &str, service: &Service, fate: Fate, expected: &str) {
    run(async |tree| {
        let cluster = Cluster::start(tree, service, FIVE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(20, fate).await;
        assert_eq!(cluster.status(), expected, "{name}");
    });
}

#[test]
fn a_failure_has_the_configured_effect() {
    use FailureAction::{Continue, Pause, Rollback};
    let service = |action, ratio| updated(on_failure(action, ratio), &restarted());
    let cause = "due to failure or early termination of task 2";
    let paused = format!("Paused: update paused {cause}");
    check("pause", &service(Pause, 0.0), NEW_FAILS, &paused);
    check("tolerated", &service(Pause, 0.2), NEW_FAILS, "Completed: update completed");
    check("too many", &service(Pause, 0.19), NEW_FAILS, &paused);
    check("continue", &service(Continue, 0.0), NEW_FAILS, "Completed: update completed");
    let completed = "RollbackCompleted: rollback completed";
    check("roll back", &service(Rollback, 0.0), NEW_FAILS, completed);
    let rollback_paused = format!("RollbackPaused: rollback paused {cause}");
    check("the rollback fails", &service(Rollback, 0.0), ANY_FAILS, &rollback_paused);
    let mut pauses = service(Rollback, 0.0);
    let previous = pauses.previous_spec.as_mut().expect("a previous spec");
    Arc::make_mut(previous).rollback = Some(on_failure(Pause, 0.0));
    let rollback_paused = format!("RollbackPaused: update paused {cause}");
    check("the rollback pauses", &pauses, ANY_FAILS, &rollback_paused);
    let first = Service { previous_spec: None, ..service(Rollback, 0.0) };
    check("nothing to roll back to", &first, NEW_FAILS, &paused);
}

#[test]
fn update_whose_tasks_all_fail_is_paused_unless_continue_was_chosen() {
    let all_fail: Fate = |task| if task.spec.force_update == 0 { "failed" } else { "running" };
    let at_once = |action, ratio| UpdateConfig { parallelism: 0, ..on_failure(action, ratio) };

    for (config, expected) in [
        (UpdateConfig::unchosen_continue(), "Paused"),
        (at_once(FailureAction::Pause, 1.0), "Paused"),
        (at_once(FailureAction::Continue, 0.0), "Completed"),
    ] {
        run(async |tree| {
            let cluster = Cluster::start(tree, &updated(config, &restarted()), FIVE).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(20, all_fail).await;
            assert!(cluster.status().starts_with(expected), "{config:?}: {}", cluster.status());
        });
    }
}

#[test]
fn a_paused_update_replaces_nothing_until_it_is_resumed() {
    run(async |tree| {
        let service = updated(on_failure(FailureAction::Pause, 0.0), &restarted());
        let cluster = Cluster::start(tree, &service, FIVE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(9, NEW_FAILS).await;
        assert_eq!(cluster.timeline(), "0: 1 2");
        cluster
            .change(|service| {
                service.update_iteration += 1;
                service.update_status.as_mut().expect("a status").state = 1;
            })
            .await;
        cluster.act(9, RUNS).await;
        assert_eq!(cluster.timeline(), "0: 1 2, 9: 3 4 5");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn a_rollback_restores_the_previous_spec() {
    run(async |tree| {
        let mut service = updated(on_failure(FailureAction::Rollback, 0.0), &restarted());
        let previous = service.previous_spec.clone().expect("a previous spec");
        let earlier = |version| EarlierSpec { spec: previous.clone(), version, replaced_at: None };
        service.history = [earlier(6), earlier(2)].into();
        let cluster = Cluster::start(tree, &service, FIVE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(20, NEW_FAILS).await;
        let view = cluster.store.view();
        let restored = view.service(&"s".into()).unwrap();
        assert_eq!((&restored.spec, restored.spec_version), (&previous, Some(6)));
        assert_eq!((&restored.previous_spec, restored.previous_spec_version), (&None, None));
        assert_eq!(restored.update_iteration, 4);
        let versions: Vec<_> = restored.history.iter().map(|earlier| earlier.version).collect();
        assert_eq!(versions, [7, 2], "the failed spec takes the place of the restored one");
        let running = view.tasks().filter(|task| task.status.state == TaskState::RUNNING);
        let specs: Vec<_> = running.map(|task| task.spec.force_update).collect();
        assert_eq!(specs, [1; 5]);
    });
}

#[test]
fn all_slots_run_after_a_rollback_although_failed_tasks_are_not_restarted() {
    run(async |tree| {
        let never = spec(RestartCondition::None, 0);
        let service = updated(on_failure(FailureAction::Rollback, 0.0), &never);
        let cluster = Cluster::start(tree, &service, FIVE).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(20, NEW_FAILS).await;
        assert_eq!(cluster.status(), "RollbackCompleted: rollback completed");
        assert_eq!(running(&cluster.store.view()), 5);
    });
}

#[test]
fn failures_count_for_the_monitor_period_or_the_longer_delay() {
    let failed = "Paused: update paused due to failure or early termination of task 1";
    let rows = [
        (1, 3, 4, TaskState::FAILED, failed),
        (1, 3, 4, TaskState::COMPLETE, failed),
        (1, 3, 7, TaskState::FAILED, "Updating: update in progress"),
        (1, 10, 7, TaskState::FAILED, failed),
        (0, 10, 7, TaskState::FAILED, failed),
        (1, 10, 12, TaskState::FAILED, "Updating: update in progress"),
    ];
    for (parallelism, delay, after, end, expected) in rows {
        run(async |tree| {
            let config = UpdateConfig { parallelism, delay: Some(seconds(delay)), ..one_by_one() };
            let cluster = Cluster::start(tree, &updated(config, &restarted()), FIVE).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(after, RUNS).await;
            cluster.report(1, end, |_| {}).await;
            cluster.act(1, RUNS).await;
            assert_eq!(cluster.status(), expected, "{end} after {after} s");
        });
    }
}

#[test]
fn only_tasks_that_nodes_reject_are_failures() {
    let paused = "Paused: update paused due to failure or early termination of task 1";
    for (message, timeline, status) in [
        ("preparing", "0: 1", paused),
        // The next slot follows when the restart supervisor has started another task.
        (EVICTED, "0: 1, 6: 2 3 4 5", "Completed: update completed"),
        (protocol::reason::DISK_REJECTION, "0: 1, 6: 2 3 4 5", "Completed: update completed"),
    ] {
        run(async |tree| {
            let cluster = Cluster::start(tree, &updated(one_by_one(), &restarted()), FIVE).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(1, |_| "preparing").await;
            let rejected = move |task: &mut Task| task.status.message = message.into();
            cluster.report(1, TaskState::REJECTED, rejected).await;
            cluster.act(15, RUNS).await;
            assert_eq!((&*cluster.timeline(), &*cluster.status()), (timeline, status));
        });
    }
}

#[test]
fn an_update_without_progress_fails_at_its_deadline() {
    for (action, expected) in [
        (FailureAction::Pause, "Paused: update paused due to no progress for 60s"),
        (FailureAction::Rollback, "RollbackStarted: update rolled back due to no progress for 60s"),
        (FailureAction::Continue, "Updating: update in progress"),
    ] {
        run(async |tree| {
            let progress_deadline = Some(seconds(60));
            let config = UpdateConfig { progress_deadline, ..on_failure(action, 0.0) };
            let cluster = Cluster::start(tree, &updated(config, &restarted()), FIVE).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(59, |_| "preparing").await;
            assert_eq!(cluster.status(), "Updating: update in progress");
            cluster.act(2, |_| "preparing").await;
            assert_eq!(cluster.status(), expected);
        });
    }
}

#[test]
fn the_delay_of_an_update_may_be_longer_than_its_progress_deadline() {
    run(async |tree| {
        let (delay, progress_deadline) = (Some(seconds(30)), Some(seconds(10)));
        let config = UpdateConfig { delay, progress_deadline, ..one_by_one() };
        let service = updated(config, &restarted());
        let cluster = Cluster::start(tree, &service, "1!:running@n1 2!:running@n1").await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(65, RUNS).await;
        assert_eq!(cluster.timeline(), "0: 1, 30: 2");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn new_tasks_that_keep_failing_beside_the_old_ones_are_no_progress() {
    let fails: Fate = |task| if task.update_iteration == 0 { "running" } else { "failed" };
    for delay in [0, 3] {
        run(async |tree| {
            let config = UpdateConfig {
                parallelism: 2,
                order: UpdateOrder::StartFirst.into(),
                delay: Some(seconds(delay)),
                progress_deadline: Some(seconds(20)),
                ..on_failure(FailureAction::Pause, 1.0)
            };
            let service = updated(config, &restarted());
            let cluster = Cluster::start(tree, &service, "1!:running@n1 2!:running@n1").await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(19, fails).await;
            assert_eq!(cluster.status(), "Updating: update in progress", "{delay}");
            assert_eq!(cluster.act(6, fails).await, 2, "{delay}");
            let paused = "Paused: update paused due to no progress for 20s";
            assert_eq!(cluster.status(), paused, "{delay}");
        });
    }
}
