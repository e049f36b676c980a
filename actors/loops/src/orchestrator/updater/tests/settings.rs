//! Which tasks are replaced when, by the settings of the update.

use std::{sync::Arc, time::Duration};

use actors_runtime::supervision::Tree;
use actors_state::store::Transaction;
use protocol::http::readiness::SUCCESSOR_LABEL;
use protocol::wire::{
    ContainerSpec, Placement, ResourceRequirements, Resources, TaskSpec, UpdateConfig,
    node_spec::Availability,
    node_status::State,
    task_spec::Runtime,
    update_config::{FailureAction, UpdateOrder},
};

use super::{Cluster, RUNS, RUNS_IF_PLACED, one_by_one, restarted, seconds, updated};
use crate::orchestrator::{
    testing::{change, change_node, node, offer, run},
    updater::logic::policy::UpdatePolicy,
};

const FOUR: &str = "1!:running@n1 2!:running@n1 3!:running@n1 4!:running@n1";

#[test]
fn tasks_are_replaced_by_the_settings_of_the_update() {
    let two = UpdateConfig { parallelism: 2, ..one_by_one() };
    let start_first = UpdateConfig { order: UpdateOrder::StartFirst.into(), ..one_by_one() };
    let delayed = |config: UpdateConfig| UpdateConfig { delay: Some(seconds(10)), ..config };
    // The settings, when which slots get new tasks, and the lowest number of running tasks.
    let rows = [
        ("all at once", UpdateConfig::default(), "0: 1 2 3 4", 0),
        ("one by one", one_by_one(), "0: 1 2 3 4", 3),
        ("one by one with a delay", delayed(one_by_one()), "0: 1, 10: 2, 20: 3, 30: 4", 3),
        ("two at a time with a delay", delayed(two), "0: 1 2, 10: 3 4", 2),
        ("new tasks first", start_first, "0: 1 2 3 4", 4),
        ("new tasks first with a delay", delayed(start_first), "0: 1, 10: 2, 20: 3, 30: 4", 4),
    ];
    for (name, config, timeline, lowest) in rows {
        run(async |tree| {
            let cluster = Cluster::start(tree, &updated(config, &restarted()), FOUR).await;
            cluster.lead(tree, cluster.environment.clone());
            assert_eq!(cluster.act(45, RUNS).await, lowest, "{name}");
            assert_eq!(cluster.timeline(), timeline, "{name}");
            assert_eq!(cluster.status(), "Completed: update completed", "{name}");
        });
    }
}

#[test]
fn an_update_completes_when_the_last_task_has_run_for_the_monitor_period_and_the_delay() {
    for (parallelism, monitor, delay, until) in [
        (4, None, None, 5),
        (4, Some(seconds(9)), None, 9),
        (4, None, Some(seconds(8)), 8),
        (0, None, Some(seconds(8)), 8),
    ] {
        run(async |tree| {
            let config = UpdateConfig { parallelism, monitor, delay, ..UpdateConfig::default() };
            let cluster = Cluster::start(tree, &updated(config, &restarted()), FOUR).await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(until, RUNS).await;
            assert_eq!(cluster.status(), "Updating: update in progress", "{until}");
            cluster.act(1, RUNS).await;
            assert_eq!(cluster.status(), "Completed: update completed", "{until}");
        });
    }
}

#[test]
fn a_task_that_fits_nowhere_does_not_hold_up_the_others() {
    run(async |tree| {
        let tasks = "1!:pending 2!:running@n1 3!:running@n1";
        let cluster = Cluster::start(tree, &updated(one_by_one(), &restarted()), tasks).await;
        cluster
            .write(|tx| change(tx, "t1", |task| task.status.err = "no suitable node".into()))
            .await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(9, |task| if task.slot == 1 { "pending" } else { "running" }).await;
        assert_eq!(cluster.timeline(), "0: 1 2 3");
    });
}

#[test]
fn a_service_without_settings_has_the_defaults_of_swarmkit() {
    let mut service = updated(one_by_one(), &restarted());
    let spec = Arc::make_mut(&mut service.spec);
    (spec.update, spec.rollback) = (None, None);
    let policy = UpdatePolicy::of(&service);
    assert_eq!((policy.parallelism, policy.max_failure_ratio), (1, 0.0));
    assert_eq!((policy.delay, policy.monitor), (Duration::ZERO, Duration::from_secs(5)));
    assert_eq!(policy.order, UpdateOrder::StopFirst);
    assert_eq!(policy.failure_action, FailureAction::Pause);
    assert_eq!(policy.progress_deadline, None);
}

/// Updates one service with START_FIRST while the scheduler places the tasks. `prepare` changes the
/// nodes before that. Returns the status shortly after the last step, and the lowest number of
/// running tasks.
fn start_first(
    parallelism: u64,
    task: &TaskSpec,
    prepare: fn(&mut Transaction),
) -> (String, usize) {
    let order = UpdateOrder::StartFirst.into();
    let config = UpdateConfig { parallelism, order, ..one_by_one() };
    run(async |tree: &Tree| {
        let tasks = "1!:running@n1 2!:running@n2";
        let cluster = Cluster::start(tree, &updated(config, task), tasks).await;
        cluster.write(prepare).await;
        cluster.schedule(tree);
        cluster.lead(tree, cluster.environment.clone());
        let lowest = cluster.act(4, RUNS_IF_PLACED).await;
        (cluster.status(), lowest)
    })
}

#[test]
fn old_tasks_stop_first_if_no_node_has_room_for_the_new_ones() {
    let placed = |placement| TaskSpec { placement: Some(placement), ..restarted() };
    let single = placed(Placement { max_replicas: 1, ..Placement::default() });
    let message = "Updating: update in progress; 2 tasks stop first: no room beside the old ones";
    assert_eq!(start_first(1, &single, |_| {}).0, message);
    // Without the old task, this one would not fit either.
    let constraints = vec!["node.id == unknown".to_owned()];
    let nowhere = placed(Placement { constraints, ..Placement::default() });
    assert_eq!(start_first(1, &nowhere, |_| {}), ("Updating: update in progress".to_owned(), 2));
}

fn one_cpu() -> Resources {
    Resources { nano_cpus: 1_000_000_000, ..Default::default() }
}

#[test]
fn no_old_task_stops_first_while_another_one_is_about_to_leave_room() {
    let reservations = Some(one_cpu());
    let resources = Some(ResourceRequirements { reservations, ..Default::default() });
    // Both nodes are full, and a third one has room for one of the new tasks.
    let outcome = start_first(0, &TaskSpec { resources, ..restarted() }, |tx| {
        for id in ["n1", "n2"] {
            change_node(tx, id, |node| offer(node, one_cpu()));
        }
        let mut third = node("n3", State::Ready, Availability::Active);
        offer(&mut third, one_cpu());
        tx.create(third).unwrap();
    });
    assert_eq!(outcome, ("Updating: update in progress".to_owned(), 2));
}

#[test]
fn only_a_task_that_starts_beside_a_running_one_waits_for_its_route_without_a_limit() {
    let container = ContainerSpec { image: "app".to_owned(), ..Default::default() };
    let runtime = Some(Runtime::Container(container));
    let routed = TaskSpec { http_targets: vec![80], runtime, ..restarted() };

    for (order, expected) in [(UpdateOrder::StartFirst, true), (UpdateOrder::StopFirst, false)] {
        let service = updated(UpdateConfig { order: order.into(), ..one_by_one() }, &routed);
        run(async |tree| {
            let cluster = Cluster::start(tree, &service, "1!:running@n1").await;
            cluster.lead(tree, cluster.environment.clone());
            cluster.act(1, |_| "new").await;

            let view = cluster.store.view();
            let new = view.tasks().find(|task| task.update_iteration != 0).unwrap();
            assert_eq!(new.service_annotations.labels.contains_key(SUCCESSOR_LABEL), expected);
        });
    }
}
