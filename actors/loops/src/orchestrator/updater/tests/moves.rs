//! Tasks that move to other nodes: off drained ones, alone and during updates, and those that the
//! rebalancer has marked.

use std::{sync::Arc, time::Duration};

use actors_runtime::{environment::Environment, supervision::RestartBudget};
use actors_state::reconciler::TransactionCapacity;
use protocol::{
    objects::{Node, Service, TaskState},
    reason::EVICTED,
    wire::{
        UpdateConfig, UpdateStatus,
        node_spec::Availability,
        node_status::State,
        restart_policy::RestartCondition,
        update_config::{FailureAction, UpdateOrder},
        update_status::UpdateState,
    },
};
use rand::{SeedableRng, rngs::StdRng};

use super::{
    Cluster, Fate, RUNS, RUNS_IF_PLACED, one_by_one, restarted, running, seconds, updated,
};
use crate::orchestrator::{
    instance::Instance,
    replicated::{Planned, plan},
    testing::{
        at, change, change_node, commit, run, served, service, set_availability, spec,
        starting_first,
    },
    updater::logic::{
        UpdatePhase,
        apply::apply,
        moves::{classify_move, is_moving},
        policy::{UpdateBasis, UpdatePolicy},
        service_update::{PlannedStep, UpdateStep},
    },
};

/// Two tasks are on the node `n2`, which the tests drain. New tasks run on `n1`.
const TASKS: &str = "1:running@n2 2:running@n2 3:running@n1";

/// Only the tasks on `n2` run.
const FAILS_ELSEWHERE: Fate =
    |task| if task.node_id.as_str() == "n2" { "running" } else { "failed" };

fn new_first(config: UpdateConfig) -> Service {
    updated(UpdateConfig { order: UpdateOrder::StartFirst.into(), ..config }, &restarted())
}

/// Marks tasks as the rebalancer does.
async fn mark(cluster: &Cluster, tasks: &'static [&'static str]) {
    cluster
        .write(move |tx| {
            tasks.iter().for_each(|id| change(tx, id, |task| task.must_move = true));
        })
        .await;
}

async fn set(cluster: &Cluster, node: &'static str, availability: Availability) {
    let change = move |node: &mut Node| set_availability(node, availability);
    cluster.write(move |tx| change_node(tx, node, change)).await;
}

/// Describes slot 1, whose tasks have run since the start of the test.
fn state(tasks: &str) -> &'static str {
    let service = new_first(one_by_one());
    let view = commit(&served(&service, tasks), 200, |tx| {
        let tasks: Vec<_> = tx.tasks().cloned().collect();
        for task in tasks.iter().filter(|task| task.status.state == TaskState::RUNNING) {
            change(tx, task.id.as_str(), |task| task.running_since = 1);
        }
    });
    let tasks = Instance::Slot(1).tasks(&view, &service.id);
    let state = classify_move(&view, &service, &UpdatePolicy::of_moves(&service), &tasks);
    match state.map(|state| state.phase) {
        Some(UpdatePhase::Outdated(_)) => "must leave",
        Some(UpdatePhase::Starting { .. }) => "starting",
        Some(UpdatePhase::Overlapping { .. }) => "overlapping",
        Some(UpdatePhase::Replaced) => "moved",
        None => "nothing to do",
    }
}

#[test]
fn states_of_an_instance_on_a_drained_node() {
    for (tasks, expected) in [
        ("1:running@n1", "nothing to do"),
        ("1:running@drained", "must leave"),
        // The restart supervisor replaces it at once.
        ("1:starting@drained", "nothing to do"),
        ("1:running@drained 1:new>ready", "starting"),
        ("1:running@drained 1:running@n1", "overlapping"),
        // The node of the new task is drained, too.
        ("1:running@drained 1:running@drained", "must leave"),
        ("1:running@drained 1:new>shutdown@drained", "must leave"),
        ("1:running@drained 1:failed>shutdown@n1", "must leave"),
        ("1:running>shutdown@drained 1#4294967295:running@n1", "moved"),
        ("1:running>shutdown@drained 1:running@n1", "nothing to do"),
        // The update has priority.
        ("1!:running@drained", "nothing to do"),
        ("1!:running@n1 1:running@drained", "nothing to do"),
    ] {
        assert_eq!(state(tasks), expected, "{tasks}");
    }
}

#[test]
fn a_marked_task_moves_again_if_the_node_of_the_new_one_no_longer_fits() {
    let service = new_first(one_by_one());
    for (message, expected) in [("preparing", false), (EVICTED, true)] {
        let tasks = "1:running@n1 1#4294967295:rejected>shutdown@n2";
        let view = commit(&served(&service, tasks), 200, |tx| {
            change(tx, "t1", |task| task.must_move = true);
            change(tx, "t2", |task| task.status.message = message.into());
        });
        let marked = view.task(&"t1".into()).unwrap();
        assert_eq!(is_moving(&view, &service, marked), expected, "{message}");
    }
}

#[test]
fn one_old_task_stays_until_the_new_one_runs() {
    for (tasks, expected) in [
        ("1:running@drained", "t1 new"),
        ("1:running@drained 1:running@drained", "t1 new"),
        ("1:running@drained 1:new>ready", "t1 t2"),
        ("1:running@drained 1:running@n1", "t2"),
        // The node was activated meanwhile.
        ("1:running@n1", "t1"),
    ] {
        let service = new_first(one_by_one());
        let step = UpdateStep::Move(vec![Instance::Slot(1)]);
        let planned = PlannedStep { basis: UpdateBasis::of(&service), step };
        let view = commit(&served(&service, tasks), 200, |tx| {
            let (mut capacity, mut random) = (TransactionCapacity::new(), StdRng::seed_from_u64(1));
            assert!(apply(tx, &"s".into(), &planned, &mut capacity, at(200), &mut random).unwrap());
        });
        let wanted = view.tasks().filter(|task| task.desired_state <= TaskState::RUNNING);
        let name = |id: &str| if id.len() == 2 { id.to_owned() } else { "new".to_owned() };
        let mut wanted: Vec<_> = wanted.map(|task| name(task.id.as_str())).collect();
        wanted.sort_by_key(|name| name == "new");
        assert_eq!(wanted.join(" "), expected, "{tasks}");
        assert_eq!(view.service(&"s".into()).unwrap().update_status, None, "{tasks}");
    }
}

#[test]
fn the_second_task_of_a_slot_stays_only_while_the_first_one_must_leave() {
    let service = starting_first(service(1, &restarted()));
    for (tasks, stopped) in [
        ("1:running@drained 1:new>ready", None),
        ("1:running@drained 1:running@n1", None),
        ("1:running@n1 1:new>ready", Some("t2")),
        ("1:running@n1 1:running@n2", Some("t2")),
    ] {
        let changes: Vec<_> = plan(&served(&service, tasks), &service.id)
            .map(|planned| planned.change().clone())
            .collect();
        let stopped = stopped.map(|id| Planned::Shutdown { slot: 1, task: id.into() });
        assert_eq!(changes, Vec::from_iter(stopped), "{tasks}");
    }
    let marked = commit(&served(&service, "1:running@n1 1:new>ready"), 0, |tx| {
        change(tx, "t1", |task| task.must_move = true);
    });
    assert_eq!(plan(&marked, &service.id).count(), 0);
}

#[test]
fn tasks_leave_a_drained_node_at_the_pace_of_updates() {
    let delayed = UpdateConfig { delay: Some(seconds(10)), ..one_by_one() };
    // The settings, when which slots get new tasks, and the lowest number of running tasks.
    let rows = [
        ("all at once", new_first(UpdateConfig::default()), "1: 1 2", 3),
        ("one by one", new_first(one_by_one()), "1: 1 2", 3),
        ("one by one with a delay", new_first(delayed), "1: 1, 11: 2", 3),
        // The drain is not paced, so the restart supervisor replaces them.
        ("old tasks first", updated(delayed, &restarted()), "", 1),
    ];
    for (name, service, timeline, lowest) in rows {
        run(async |tree| {
            let cluster = Cluster::start(tree, &service, TASKS).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(1, RUNS).await;
            set(&cluster, "n2", Availability::Drain).await;
            assert_eq!(cluster.act(20, RUNS).await, lowest, "{name}");
            assert_eq!((&*cluster.timeline(), &*cluster.status()), (timeline, "none"), "{name}");
            let view = cluster.store.view();
            let left = view.tasks_on_node(&"n2".into());
            let left = left.filter(|task| task.status.state == TaskState::RUNNING).count();
            assert_eq!((running(&view), left), (3, 0), "{name}");
        });
    }
}

#[test]
fn moves_after_a_rollback_keep_the_settings_for_updates() {
    run(async |tree| {
        let mut service = new_first(UpdateConfig { delay: Some(seconds(10)), ..one_by_one() });
        Arc::make_mut(&mut service.spec).rollback = Some(UpdateConfig::default());
        let state = UpdateState::RollbackCompleted.into();
        service.update_status = Some(UpdateStatus { state, ..Default::default() });
        let cluster = Cluster::start(tree, &service, TASKS).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        set(&cluster, "n2", Availability::Drain).await;
        assert_eq!((cluster.act(20, RUNS).await, &*cluster.timeline()), (3, "1: 1, 11: 2"));
    });
}

#[test]
fn a_new_leader_continues_in_the_middle_of_the_delay_between_two_moves() {
    run(async |tree| {
        let config = UpdateConfig { delay: Some(seconds(10)), ..one_by_one() };
        let cluster = Cluster::start(tree, &new_first(config), TASKS).await;
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let first = tree.subtree("first", budget);
        cluster.lead(&first, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        set(&cluster, "n2", Availability::Drain).await;
        cluster.act(3, RUNS).await;
        first.stop().await;
        let Environment { clock, entropy } = cluster.environment.clone();
        cluster.lead(tree, Environment { clock, entropy: entropy.branch("leader", 2) });
        cluster.act(15, RUNS).await;
        assert_eq!(cluster.timeline(), "1: 1, 11: 2");
    });
}

#[test]
fn tasks_keep_running_if_no_other_node_has_room() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &new_first(UpdateConfig::default()), TASKS).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        for node in ["n1", "n2"] {
            set(&cluster, node, Availability::Drain).await;
        }
        // The new tasks wait for a node.
        assert_eq!(cluster.act(60, |_| "new").await, 3);
        assert_eq!((&*cluster.timeline(), &*cluster.status()), ("1: 1 2 3", "none"));
    });
}

#[test]
fn new_tasks_that_fail_are_tried_again_as_the_restart_policy_allows() {
    for (max_attempts, tasks, timeline) in [
        (0, "1+:running@n2", "1: 1, 6: 1, 11: 1"),
        (1, "1+:running@n2", "1: 1"),
        // The restart before the move does not count.
        (2, "1+:failed>shutdown@n2 1:running@n2", "1: 1, 6: 1"),
    ] {
        run(async |tree| {
            let mut service = new_first(one_by_one());
            let task = spec(RestartCondition::Any, max_attempts);
            Arc::make_mut(&mut service.spec).task = Some(task);
            let cluster = Cluster::start(tree, &service, tasks).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(1, RUNS).await;
            set(&cluster, "n2", Availability::Drain).await;
            assert_eq!(cluster.act(14, FAILS_ELSEWHERE).await, 1, "the old task keeps running");
            assert_eq!((&*cluster.timeline(), &*cluster.status()), (timeline, "none"));
        });
    }
}

#[test]
fn a_paused_update_keeps_its_outdated_tasks_on_a_drained_node() {
    run(async |tree| {
        let mut service = new_first(one_by_one());
        let state = UpdateState::Paused.into();
        service.update_status = Some(UpdateStatus { state, ..Default::default() });
        let cluster = Cluster::start(tree, &service, "1!:running@n2 2:running@n2").await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        set(&cluster, "n2", Availability::Drain).await;
        assert_eq!(cluster.act(9, RUNS).await, 2);
        assert_eq!((&*cluster.timeline(), &*cluster.status()), ("1: 2", "Paused: "));
        cluster
            .change(|service| {
                let status = service.update_status.as_mut().expect("a status");
                status.state = UpdateState::Updating.into();
            })
            .await;
        assert_eq!(cluster.act(9, RUNS).await, 2);
        assert_eq!(cluster.timeline(), "1: 2, 10: 1");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn an_update_completes_although_a_task_cannot_leave_its_drained_node() {
    run(async |tree| {
        let tasks = "1:running@n2 2!:running@n1 3!:running@n1";
        let cluster = Cluster::start(tree, &new_first(one_by_one()), tasks).await;
        set(&cluster, "n2", Availability::Drain).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(9, |task| if task.slot == 1 { "new" } else { "running" }).await;
        assert_eq!(cluster.timeline(), "0: 1 2 3");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn a_new_spec_replaces_the_tasks_of_an_unfinished_move() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &new_first(one_by_one()), TASKS).await;
        cluster.lead(tree, cluster.environment.clone());
        set(&cluster, "n2", Availability::Drain).await;
        cluster.act(5, |_| "preparing").await;
        cluster
            .change(|service| {
                let spec = Arc::make_mut(&mut service.spec);
                spec.task.as_mut().expect("a task").force_update = 2;
                service.spec_version = Some(8);
                service.update_iteration += 1;
            })
            .await;
        assert_eq!(cluster.act(9, RUNS).await, 3);
        assert_eq!(cluster.timeline(), "0: 1, 5: 1 2 3");
        assert_eq!(cluster.status(), "Completed: update completed");
    });
}

#[test]
fn new_tasks_take_over_if_the_drained_node_goes_down() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &new_first(one_by_one()), TASKS).await;
        cluster.lead(tree, cluster.environment.clone());
        set(&cluster, "n2", Availability::Drain).await;
        cluster.act(1, |_| "preparing").await;
        cluster.write(|tx| change_node(tx, "n2", |node| node.status.set_state(State::Down))).await;
        cluster.act(9, RUNS).await;
        let view = cluster.store.view();
        // One had a successor already, and the restart supervisor has replaced the other one.
        assert_eq!((running(&view), view.tasks().count()), (3, 5));
        assert_eq!(cluster.timeline(), "0: 1");
    });
}

/// An update with these settings would return the service to its previous spec if a task failed.
fn rolling_back(order: UpdateOrder) -> UpdateConfig {
    let failure_action = FailureAction::Rollback.into();
    UpdateConfig { failure_action, order: order.into(), ..one_by_one() }
}

#[test]
fn marked_tasks_run_on_other_nodes_afterwards() {
    for (order, lowest) in [(UpdateOrder::StopFirst, 1), (UpdateOrder::StartFirst, 2)] {
        run(async |tree| {
            let service = updated(rolling_back(order), &restarted());
            let cluster = Cluster::start(tree, &service, "1:running@n1 2:running@n1").await;
            cluster.schedule(tree);
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(1, RUNS_IF_PLACED).await;
            mark(&cluster, &["t1"]).await;
            assert_eq!(cluster.act(5, RUNS_IF_PLACED).await, lowest, "{order:?}");
            let view = cluster.store.view();
            let tasks = view.tasks_of_service(&service.id);
            let running = tasks.filter(|task| task.status.state == TaskState::RUNNING);
            let places: Vec<_> = running.map(|task| (task.slot, task.node_id.as_str())).collect();
            assert_eq!(places, [(1, "n2"), (2, "n1")], "{order:?}");
            assert_eq!((&*cluster.timeline(), &*cluster.status()), ("1: 1", "none"), "{order:?}");
        });
    }
}

#[test]
fn marked_tasks_that_stop_first_move_one_after_the_other() {
    let new_fails: Fate = |task| if task.update_iteration == 0 { "running" } else { "failed" };
    // The restart supervisor replaces failed tasks after five seconds.
    for (fate, timeline) in [(RUNS, "1: 1 2"), (new_fails, "1: 1, 6: 2")] {
        run(async |tree| {
            let service = updated(rolling_back(UpdateOrder::StopFirst), &restarted());
            let cluster = Cluster::start(tree, &service, TASKS).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(1, RUNS).await;
            mark(&cluster, &["t1", "t2"]).await;
            assert_eq!(cluster.act(14, fate).await, 2, "{timeline}");
            assert_eq!((&*cluster.timeline(), &*cluster.status()), (timeline, "none"));
            assert_eq!(running(&cluster.store.view()), 3, "{timeline}");
        });
    }
}

#[test]
fn a_marked_task_that_cannot_move_stays_until_its_node_is_drained() {
    for (condition, max_attempts) in
        [(RestartCondition::Any, 0), (RestartCondition::Any, 1), (RestartCondition::None, 0)]
    {
        run(async |tree| {
            let config = rolling_back(UpdateOrder::StartFirst);
            let service = updated(config, &spec(condition, max_attempts));
            let cluster = Cluster::start(tree, &service, "1:running@n2 2:running@n2").await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(1, RUNS).await;
            mark(&cluster, &["t1"]).await;
            assert_eq!(cluster.act(9, FAILS_ELSEWHERE).await, 2, "{condition:?}");
            assert_eq!(cluster.store.view().tasks().count(), 3, "one attempt");
            set(&cluster, "n2", Availability::Drain).await;
            assert_eq!(cluster.act(9, RUNS).await, 2, "{condition:?}");
            let timeline = cluster.timeline();
            assert_eq!((&*timeline, &*cluster.status()), ("1: 1, 10: 1 2", "none"));
            assert_eq!(running(&cluster.store.view()), 2, "{condition:?}");
        });
    }
}
