//! Rolling updates, and drains that follow the update settings.

use std::sync::Arc;

use actors::{
    control::{
        logic::service::{self, UpdateKind},
        validate::ValidService,
    },
    store::{Error, Transaction, View},
};
use prost_types::{Duration, Timestamp};
use protocol::{
    id::NodeId,
    objects::{Node, Service, Task, TaskState},
    wire::{
        Placement, ServiceSpec, UpdateConfig, node_spec::Availability, update_config::UpdateOrder,
        update_status::UpdateState,
    },
};
use tests::{
    cluster::Cluster,
    fleet::agent_id,
    operator::spec,
    run::{ClusterSetup, RunPlan, simulate},
    services::{is_outdated, update_state},
    world::{Crash, World},
};
use tokio::time::sleep;

use super::SECOND;

const WEB: &str = "web";
const REPLICAS: u64 = 4;
const DELAY_SECONDS: i64 = 4;

/// Creates the service, or replaces its tasks one by one.
async fn ask_for(world: &mut World, revision: u64, order: UpdateOrder) {
    world.transact(asked(revision, order)).await;
}

/// The transaction for this.
fn asked(
    revision: u64,
    order: UpdateOrder,
) -> impl Fn(&mut Transaction) -> Result<(), Error> + Clone + Send + 'static {
    move |tx: &mut Transaction| {
        let delay = Some(Duration { seconds: DELAY_SECONDS, nanos: 0 });
        let order = order.into();
        let update = Some(UpdateConfig { parallelism: 1, delay, order, ..Default::default() });
        let spec = ServiceSpec { update, ..spec(WEB, REPLICAS, revision) };
        let valid = ValidService::try_from(Some(spec)).expect("the spec is valid");
        let now = Timestamp::default();
        let written = match tx.service(&WEB.into()).cloned() {
            Some(stored) => {
                let version = stored.meta.version;
                service::update(tx, WEB, version, &valid, UpdateKind::Update, now)
            }
            None => service::create(tx, WEB.into(), &valid, now),
        };
        written.map_err(|_| Error::NotExist)
    }
}

/// Waits until all tasks run and are up to date.
async fn until_all_run(world: &mut World) {
    let runs = |view: &View, service: &Service| {
        let tasks = view.tasks_of_service(&service.id);
        let running = tasks.filter(|task| task.status.state == TaskState::RUNNING);
        running.filter(|task| !is_outdated(service, task)).count() as u64 == REPLICAS
    };
    let all_run = |cluster: &Cluster| {
        let view = cluster.newest_view();
        view.is_some_and(|view| view.service(&WEB.into()).is_some_and(|web| runs(&view, web)))
    };
    world.watch_until("not all tasks run", all_run).await;
}

#[test]
fn delayed_update_keeps_its_pace_although_leaders_crash() {
    simulate(async || {
        let mut world = World::with_agents(3, 6, 81).await;
        ask_for(&mut world, 0, UpdateOrder::StopFirst).await;
        until_all_run(&mut world).await;
        ask_for(&mut world, 1, UpdateOrder::StopFirst).await;
        for _ in 0..2 {
            world.watch(4 * SECOND).await;
            let leader = world.leader().await;
            world.crash([leader], Crash::Power);
            world.watch(3 * SECOND).await;
            world.start([leader]).await;
        }
        until_all_run(&mut world).await;
        let is_complete = |cluster: &Cluster| {
            let view = cluster.newest_view();
            let web = view.and_then(|view| view.service(&WEB.into()).cloned());
            web.is_some_and(|web| update_state(&web) == UpdateState::Completed)
        };
        world.watch_until("the update does not end", is_complete).await;
        let view = world.cluster.newest_view().expect("a machine runs");
        let web = view.service(&WEB.into()).expect("it was created");
        let status = web.update_status.clone().expect("it was updated");
        let seconds = |time: Option<Timestamp>| time.expect("the update has ended").seconds;
        let took = seconds(status.completed_at) - seconds(status.started_at);
        assert!(took >= REPLICAS as i64 * DELAY_SECONDS, "the update took {took} seconds");
        world.end().await;
    });
}

fn drain(tx: &mut Transaction, id: &NodeId) -> Result<(), Error> {
    let node = tx.node(id).cloned().ok_or(Error::NotExist)?;
    let mut spec = (*node.spec).clone();
    spec.set_availability(Availability::Drain);
    spec.paced_drain = true;
    tx.update(Node { spec: Arc::new(spec), ..(*node).clone() })
}

#[test]
fn drained_nodes_keep_every_replica_available() {
    simulate(async || {
        let mut world = World::with_agents(3, 6, 82).await;
        ask_for(&mut world, 0, UpdateOrder::StartFirst).await;
        until_all_run(&mut world).await;
        for drained in (1..=3).map(agent_id) {
            let id = drained.clone();
            world.transact(move |tx: &mut Transaction| drain(tx, &id)).await;
            let is_empty = |cluster: &Cluster| {
                let running = cluster.fleet().running();
                assert!(running.len() as u64 >= REPLICAS, "{running:?}");
                running.iter().all(|(_, node)| *node != drained)
            };
            world.watch_until("tasks stay on a drained node", is_empty).await;
        }
        world.end().await;
    });
}

#[test]
fn drained_nodes_stop_one_replica_at_a_time() {
    simulate(async || {
        let mut world = World::with_agents(3, 6, 84).await;
        ask_for(&mut world, 0, UpdateOrder::StopFirst).await;
        until_all_run(&mut world).await;
        let running = world.cluster.fleet().running();
        let drained: Vec<_> = running.into_iter().map(|(_, node)| node).take(3).collect();
        let ids = drained.clone();
        world
            .transact(move |tx: &mut Transaction| ids.iter().try_for_each(|id| drain(tx, id)))
            .await;
        let are_empty = |cluster: &Cluster| {
            let Some(view) = cluster.newest_view() else { return false };
            let running = view.tasks().filter(|task| task.status.state == TaskState::RUNNING);
            let nodes: Vec<_> = running.map(|task| &task.node_id).collect();
            assert!(nodes.len() as u64 >= REPLICAS - 1, "{nodes:?}");
            nodes.iter().all(|node| !drained.contains(node))
        };
        world.watch_until("tasks stay on a drained node", are_empty).await;
        world.end().await;
    });
}

/// The injected bug is a transaction that stops the task of a drained node at once.
#[test]
#[should_panic(expected = "moves: ")]
fn drained_task_that_stops_before_its_successor_runs_is_found() {
    simulate(async || {
        let mut world = World::with_agents(3, 6, 83).await;
        ask_for(&mut world, 0, UpdateOrder::StartFirst).await;
        until_all_run(&mut world).await;
        let stop_first = |tx: &mut Transaction| {
            let task = tx.tasks().next().cloned().ok_or(Error::NotExist)?;
            drain(tx, &task.node_id)?;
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
        let mut world = World::with_agents(3, 6, 84).await;
        ask_for(&mut world, 0, UpdateOrder::StopFirst).await;
        until_all_run(&mut world).await;
        let wait = |tx: &mut Transaction| {
            let mut spec = spec("waits", 1, 0);
            let constraints = vec!["node.id == none".to_owned()];
            let placement = Placement { constraints, ..Default::default() };
            spec.task.get_or_insert_default().placement = Some(placement);
            let valid = ValidService::try_from(Some(spec)).expect("the spec is valid");
            service::create(tx, "waits".into(), &valid, Timestamp::default())
                .map_err(|_| Error::NotExist)
        };
        world.transact(wait).await;
        let cluster = world.cluster.clone();
        // The cluster converges within a few seconds, and is checked for ten more.
        let update = async {
            sleep(8 * SECOND).await;
            let (store, _) = cluster.leader().expect("there are no faults");
            store.transact(asked(1, UpdateOrder::StopFirst)).await.expect("it leads");
        };
        tokio::join!(world.end(), update);
    });
}
