//! Drains of nodes with tasks of services that stop old tasks first.

use std::{sync::Arc, time::Duration};

use actors_runtime::{environment::Environment, supervision::RestartBudget};
use protocol::{
    objects::{Kind, Service, TaskState},
    wire::{
        UpdateConfig, UpdateStatus, node_spec::Availability, restart_policy::RestartCondition,
        update_status::UpdateState,
    },
};

use super::{Cluster, Fate, RUNS, RUNS_IF_PLACED, one_by_one, restarted, seconds, updated};
use crate::orchestrator::testing::{at, change_node, run, spec};

const TASKS: &str = "1:running@n2 2:running@n2 3:running@n2";

fn delayed(parallelism: u64) -> Service {
    let config = UpdateConfig { parallelism, delay: Some(seconds(10)), ..one_by_one() };
    updated(config, &restarted())
}

/// Drains a node as `swarmctl` does. The deadline is in seconds since the start of the test.
async fn drain(cluster: &Cluster, id: &'static str, deadline: Option<i64>) {
    cluster
        .write(move |tx| {
            change_node(tx, id, |node| {
                let spec = Arc::make_mut(&mut node.spec);
                spec.set_availability(Availability::Drain);
                (spec.paced_drain, spec.drain_deadline) = (true, deadline.map(at));
            });
        })
        .await;
}

fn left(cluster: &Cluster) -> usize {
    let view = cluster.store.view();
    view.tasks_on_node(&"n2".into()).filter(|task| task.status.state == TaskState::RUNNING).count()
}

/// Drains `n2` until it is empty. Returns when the updater has replaced which slots, and the lowest
/// number of running tasks.
fn drained(service: &Service, tasks: &str, deadline: Option<i64>, fate: Fate) -> (String, usize) {
    run(async |tree| {
        let cluster = Cluster::start(tree, service, tasks).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        let status = cluster.status();
        drain(&cluster, "n2", deadline).await;
        let lowest = cluster.act(45, fate).await;
        assert_eq!((left(&cluster), cluster.status()), (0, status));
        (cluster.timeline(), lowest)
    })
}

#[test]
fn tasks_stop_at_the_pace_of_updates_until_the_deadline() {
    let mut without_settings = delayed(1);
    Arc::make_mut(&mut without_settings.spec).update = None;
    let never_restarted = updated(one_by_one(), &spec(RestartCondition::None, 0));
    for (name, service, deadline, timeline, lowest) in [
        ("one by one", delayed(1), None, "1: 1, 11: 2, 21: 3", 2),
        ("two at a time", delayed(2), None, "1: 1 2, 11: 3", 1),
        // The restart supervisor stops the others.
        ("deadline", delayed(1), Some(5), "1: 1", 1),
        ("all at once", delayed(0), None, "", 0),
        ("no settings", without_settings, None, "", 0),
        ("never restarted", never_restarted, None, "", 0),
    ] {
        let expected = (timeline.to_owned(), lowest);
        assert_eq!(drained(&service, TASKS, deadline, RUNS), expected, "{name}");
    }
}

#[test]
fn a_drain_goes_on_if_new_tasks_fail_or_do_not_start() {
    let fails: Fate = |task| if task.node_id.as_str() == "n2" { "running" } else { "failed" };
    assert_eq!(drained(&delayed(1), TASKS, None, fails).0, "1: 1, 11: 2, 21: 3");
    let config = UpdateConfig { progress_deadline: Some(seconds(20)), ..one_by_one() };
    let service = updated(config, &restarted());
    assert_eq!(drained(&service, TASKS, None, |_| "preparing").0, "1: 1, 21: 2, 41: 3");
}

#[test]
fn a_paused_update_does_not_hold_up_a_drain() {
    let status = UpdateStatus { state: UpdateState::Paused.into(), ..UpdateStatus::default() };
    let service = Service { update_status: Some(status), ..delayed(1) };
    assert_eq!(drained(&service, "1!:running@n2 2!:running@n2", None, RUNS).0, "1: 1, 11: 2");
}

#[test]
fn a_drain_goes_on_if_no_node_has_room() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &delayed(1), TASKS).await;
        cluster.schedule(tree);
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, RUNS_IF_PLACED).await;
        drain(&cluster, "n1", None).await;
        drain(&cluster, "n2", None).await;
        cluster.act(25, RUNS_IF_PLACED).await;
        assert_eq!((left(&cluster), &*cluster.timeline()), (0, "1: 1, 11: 2, 21: 3"));
    });
}

#[test]
fn a_new_leader_continues_in_the_middle_of_the_delay() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &delayed(1), TASKS).await;
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let first = tree.subtree("first", budget);
        cluster.lead(&first, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        drain(&cluster, "n2", None).await;
        cluster.act(3, RUNS).await;
        first.stop().await;
        let Environment { clock, entropy } = cluster.environment.clone();
        cluster.lead(tree, Environment { clock, entropy: entropy.branch("leader", 2) });
        cluster.act(20, RUNS).await;
        assert_eq!(cluster.timeline(), "1: 1, 11: 2, 21: 3");
    });
}

#[test]
fn the_next_task_waits_if_the_new_one_loses_its_node_before_it_runs() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &updated(one_by_one(), &restarted()), TASKS).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        drain(&cluster, "n2", None).await;
        cluster.act(2, |_| "preparing").await;
        cluster.report(1, TaskState::PREPARING, |task| task.node_id = "drained".into()).await;
        cluster.act(20, |_| "preparing").await;
        assert_eq!(left(&cluster), 2);
        cluster.act(2, RUNS).await;
        assert_eq!(left(&cluster), 0);
    });
}

#[test]
fn the_delay_passes_also_if_the_reaper_deletes_the_new_task() {
    run(async |tree| {
        let cluster = Cluster::start(tree, &delayed(1), TASKS).await;
        cluster.lead(tree, cluster.environment.clone());
        cluster.act(1, RUNS).await;
        drain(&cluster, "n2", None).await;
        cluster.act(1, RUNS).await;
        cluster.report(1, TaskState::FAILED, |_| ()).await;
        cluster.act(1, RUNS).await;
        let reaped = cluster.write(|tx| {
            let moved = tx.tasks().find(|task| task.update_iteration != 0).unwrap().id.clone();
            tx.remove(Kind::Task, moved.as_id()).unwrap();
        });
        reaped.await;
        cluster.act(7, RUNS).await;
        assert_eq!(left(&cluster), 2);
        cluster.act(2, RUNS).await;
        assert_eq!(left(&cluster), 1);
    });
}
