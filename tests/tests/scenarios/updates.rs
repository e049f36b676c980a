//! Rolling updates, and drains that follow the update settings.

use std::sync::Arc;

use actors::store::{Error, Transaction};
use protocol::{
    objects::{Node, Service, Task, TaskState},
    wire::node_spec::Availability,
};
use tests::{
    application::running,
    cluster::Cluster,
    run::{ClusterSetup, RunPlan, simulate},
    world::{Crash, World},
};
use tokio::time::sleep;

use super::SECOND;

const REPLICAS: usize = 4;

/// The pause of an update after each replica.
const DELAY_SECONDS: i64 = 4;

/// Starts three managers and six workers, and deploys the service `a_web`. Its updates replace one
/// replica at a time, with the `order` `stop-first` or `start-first`.
async fn with_web(order: &str, seed: u64) -> World {
    let mut world = World::with_agents(3, 6, seed).await;
    // All agents register first, so that the replicas are spread.
    world.watch(5 * SECOND).await;

    let update = format!("{{order: {order}, delay: {DELAY_SECONDS}s}}");
    let deploy = format!("{{replicas: {REPLICAS}, update_config: {update}}}");
    world.deploy("a", &format!("services: {{web: {{image: host, deploy: {deploy}}}}}")).await;
    assert_eq!(world.rolled_out("a").await, Ok(()));
    world
}

/// Returns how many seconds the update of `a_web` has taken, once it has ended.
fn update_seconds(cluster: &Cluster) -> Option<i64> {
    let status = cluster.newest_view()?.service_named("a_web")?.update_status.clone()?;
    Some(status.completed_at?.seconds - status.started_at?.seconds)
}

#[test]
fn delayed_update_keeps_its_pace_although_leaders_crash() {
    simulate(async || {
        let mut world = with_web("stop-first", 81).await;
        world.update("a_web", |spec| spec.task.get_or_insert_default().force_update += 1).await;

        for _ in 0..2 {
            world.watch(4 * SECOND).await;
            let leader = world.leader().await;
            world.crash([leader], Crash::Power);
            world.watch(3 * SECOND).await;
            world.start([leader]).await;
        }

        let has_ended = |cluster: &Cluster| update_seconds(cluster).is_some();
        world.watch_until("the update does not end", has_ended).await;
        let took = update_seconds(&world.cluster).unwrap();
        assert!(took >= REPLICAS as i64 * DELAY_SECONDS, "the update took {took} seconds");
        world.end().await;
    });
}

/// Drains three nodes with tasks at once. Checks that at least `fewest` replicas run all the time,
/// both in the store and on the agents.
async fn assert_drain_keeps(mut world: World, fewest: usize) {
    world.add_checker(move |view| assert!(running(view, "a_web") >= fewest));

    let drained =
        Vec::from_iter(world.cluster.fleet().running().into_iter().map(|(_, node)| node).take(3));
    for node in &drained {
        world.drain(node.as_str()).await;
    }

    let are_empty = |cluster: &Cluster| {
        let running = cluster.fleet().running();
        assert!(running.len() >= fewest, "{running:?}");
        running.iter().all(|(_, node)| !drained.contains(node))
    };
    world.watch_until("tasks stay on a drained node", are_empty).await;
    world.end().await;
}

/// A drain follows the order of updates: with `start-first`, a task stops only once its replacement
/// runs.
#[test]
fn drain_with_start_first_keeps_every_replica_available() {
    simulate(async || assert_drain_keeps(with_web("start-first", 82).await, REPLICAS).await);
}

#[test]
fn drain_with_stop_first_stops_one_replica_at_a_time() {
    simulate(async || assert_drain_keeps(with_web("stop-first", 84).await, REPLICAS - 1).await);
}

/// The injected bug is a transaction that stops the task of a drained node at once.
#[test]
#[should_panic(expected = "moves: ")]
fn drained_task_that_stops_before_its_successor_runs_is_found() {
    simulate(async || {
        let mut world = with_web("start-first", 83).await;

        let stop_first = |tx: &mut Transaction| {
            let task = tx.tasks().next().cloned().ok_or(Error::NotExist)?;
            let mut node = Node::clone(tx.node(&task.node_id).ok_or(Error::NotExist)?);
            Arc::make_mut(&mut node.spec).set_availability(Availability::Drain);
            tx.update(node)?;

            tx.update(Task { desired_state: TaskState::SHUTDOWN, ..(*task).clone() })
        };
        world.transact(stop_first).await;
        world.watch(SECOND).await;
    });
}

/// Found by this seed: a task that had started before the faults ended failed after them, and the update with
/// it.
#[test]
fn tasks_from_before_the_end_of_the_faults_do_not_fail_after_it() {
    RunPlan::drawn(ClusterSetup::Swarm, 883_376_747_056, 60 * SECOND, &[]).hold();
}

/// Another service waits for a node at the same time.
#[test]
#[should_panic(expected = "replicas: a quiet cluster does not go on to run what it should")]
fn update_in_a_quiet_cluster_is_found_although_another_service_waits() {
    simulate(async || {
        let mut world = with_web("stop-first", 84).await;
        let fits_nowhere = "{image: host, deploy: {placement: {constraints: [node.id==none]}}}";
        world.deploy("b", &format!("services: {{waits: {fits_nowhere}}}")).await;

        let (store, _) = world.cluster.leader().expect("there are no faults");
        let force_update = |tx: &mut Transaction| {
            let mut web = Service::clone(tx.service_named("a_web").ok_or(Error::NotExist)?);
            Arc::make_mut(&mut web.spec).task.get_or_insert_default().force_update += 1;
            tx.update(Service { spec_version: Some(web.meta.version), update_iteration: 1, ..web })
        };

        // The cluster converges within a few seconds, and is checked for ten more.
        let update = async {
            sleep(8 * SECOND).await;
            store.transact(force_update).await.expect("it leads");
        };
        tokio::join!(world.end(), update);
    });
}
