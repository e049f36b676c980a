//! Situations that random seeds have found. Each scenario checks that its situation occurs.

use std::{sync::Arc, time::Duration};

use actors::{
    control::{
        logic::{
            node,
            service::{self, UpdateKind},
        },
        validate::ValidService,
    },
    environment::Clock,
    store::{Error, Transaction, View},
};
use prost_types::Timestamp;
use protocol::{
    id::NodeId,
    objects::{Node, Task, TaskState},
    wire::{
        GlobalJob, NodeRole, NodeSpec, Placement, ServiceSpec, UpdateConfig,
        node_spec::Availability, node_status::State, service_spec::Mode,
        update_config::UpdateOrder,
    },
};
use tests::{
    checkers::replicas, cluster::Cluster, fleet::agent_id, operator::spec, run::simulate,
    services::is_wanted, world::World,
};

use super::{SECOND, roles::want};

const WEB: &str = "web";

fn view(cluster: &Cluster) -> View {
    cluster.newest_view().unwrap_or_default()
}

/// The tasks that should run.
fn wanted(cluster: &Cluster) -> Vec<Arc<Task>> {
    view(cluster).tasks().filter(|task| is_wanted(task)).cloned().collect()
}

fn one_runs(cluster: &Cluster) -> bool {
    matches!(&wanted(cluster)[..], [task] if task.status.state == TaskState::RUNNING)
}

fn has_state(number: u64, state: State) -> impl Fn(&Cluster) -> bool {
    move |cluster| {
        view(cluster).node(&agent_id(number)).is_some_and(|node| node.status.state() == state)
    }
}

/// Creates or updates the service.
async fn deploy(world: &mut World, spec: ServiceSpec) {
    let deploy = move |tx: &mut Transaction| {
        let (valid, now) =
            (ValidService::try_from(Some(spec.clone())).expect("valid"), Timestamp::default());
        let written = match tx.service(&WEB.into()).map(|stored| stored.meta.version) {
            Some(version) => service::update(tx, WEB, version, &valid, UpdateKind::Update, now),
            None => service::create(tx, WEB.into(), &valid, now),
        };
        written.map_err(|_| Error::NotExist)
    };
    world.transact(deploy).await;
}

fn constrained(constraint: &str) -> ServiceSpec {
    let mut spec = spec(WEB, 1, 0);
    let placement = Placement { constraints: vec![constraint.to_owned()], ..Default::default() };
    spec.task.get_or_insert_default().placement = Some(placement);
    spec
}

async fn change_node(
    world: &mut World,
    id: NodeId,
    change: impl Fn(&mut NodeSpec) + Clone + Send + 'static,
) {
    let change = move |tx: &mut Transaction| {
        let mut node = Node::clone(tx.node(&id).ok_or(Error::NotExist)?);
        change(Arc::make_mut(&mut node.spec));
        tx.update(node)
    };
    world.transact(change).await;
}

/// Removes a node and revokes its certificate, whatever its role is.
async fn remove_node(world: &mut World, id: &str) {
    let (id, now) = (id.to_owned(), world.cluster.member(1).borrow().clock().now());
    let remove = move |tx: &mut Transaction| {
        let mut node = Node::clone(tx.node(&id.as_str().into()).ok_or(Error::NotExist)?);
        Arc::make_mut(&mut node.spec).set_desired_role(NodeRole::Worker);
        tx.update(node)?;
        node::remove(tx, &id, true, &Default::default(), now).map_err(|_| Error::NotExist)
    };
    world.transact(remove).await;
}

#[test]
fn node_that_is_down_for_a_moment_loses_its_task() {
    simulate(async || {
        let mut world = World::with_agents(1, 3, 101).await;
        deploy(&mut world, spec(WEB, 1, 0)).await;
        world.watch_until("the task does not run", one_runs).await;
        let first = wanted(&world.cluster).remove(0);
        world.cluster.fleet().silence(&[first.node_id.clone()].into());
        let is_down = |cluster: &Cluster| {
            view(cluster)
                .node(&first.node_id)
                .is_some_and(|node| node.status.state() == State::Down)
        };
        world.watch_until("a silent node is not down", is_down).await;
        let cluster = world.cluster.clone();
        world.end().await;
        assert_ne!(wanted(&cluster)[0].id, first.id);
    });
}

/// The leader has not heard the first agent for a whole grace period, so it is no part of the outage.
#[test]
fn node_that_was_silent_before_a_mass_outage_may_be_down() {
    simulate(async || {
        let mut world = World::with_agents(1, 7, 102).await;
        world.watch(40 * SECOND).await;
        world.cluster.fleet().silence(&[agent_id(1)].into());
        let heard =
            world.cluster.fleet().agents()[&agent_id(1)].last_response.expect("it has a session");
        world.watch_until("no time passes", |_| heard.elapsed() >= 13 * SECOND).await;
        world.cluster.fleet().silence(&[].into());
        assert!(has_state(1, State::Ready)(&world.cluster), "it is in its grace period");
        world.cluster.fleet().silence(&(1..=6).map(agent_id).collect());
        world.watch_until("the first agent is not down", has_state(1, State::Down)).await;
        world.watch_until("no partition is suspected", has_state(2, State::Unknown)).await;
        world.end().await;
    });
}

#[test]
fn job_on_a_node_without_a_session_is_not_expected_to_stay_as_it_is() {
    simulate(async || {
        let mut world = World::with_agents(3, 1, 103).await;
        let mode = Some(Mode::GlobalJob(GlobalJob {}));
        deploy(&mut world, ServiceSpec { mode, ..constrained("node.labels.agent == yes") }).await;
        world.watch_until("the task does not run", one_runs).await;
        world.cluster.fleet().silence(&[agent_id(1)].into());
        world.change(tests::world::Change::HandsOver(None)).await;
        world.watch_until("the node stays ready", has_state(1, State::Unknown)).await;
        assert!(replicas::held_up(&world.cluster).contains(&WEB.into()));
        world.end().await;
    });
}

/// The task has the first spec all the time, so it is not outdated, and its node does not change any more.
#[test]
fn task_leaves_its_node_after_a_return_to_earlier_constraints() {
    simulate(async || {
        let mut world = World::with_agents(1, 3, 104).await;
        deploy(&mut world, constrained("node.labels.zone == b")).await;
        world.watch_until("the task does not run", one_runs).await;
        let first = wanted(&world.cluster).remove(0);
        deploy(&mut world, constrained("node.labels.agent == yes")).await;
        let leave_zone = |spec: &mut NodeSpec| {
            drop(spec.annotations.get_or_insert_default().labels.remove("zone"))
        };
        change_node(&mut world, first.node_id.clone(), leave_zone).await;
        world.watch(10 * SECOND).await;
        assert_eq!(wanted(&world.cluster)[0].id, first.id, "the later constraints allow its node");
        deploy(&mut world, constrained("node.labels.zone == b")).await;
        world.watch(20 * SECOND).await;
        assert!(one_runs(&world.cluster) && wanted(&world.cluster)[0].node_id != first.node_id);
        world.end().await;
    });
}

/// The drain ends at every moment of the move, also just as the new task begins to run.
#[test]
fn slot_keeps_one_task_after_a_revoked_drain() {
    simulate(async || {
        let mut world = World::with_agents(3, 2, 105).await;
        let update =
            Some(UpdateConfig { order: UpdateOrder::StartFirst.into(), ..Default::default() });
        deploy(&mut world, ServiceSpec { update, ..spec(WEB, 1, 0) }).await;
        world.watch_until("the task does not run", one_runs).await;
        let mut overlaps = 0;
        for millis in (0..900).step_by(45) {
            let id = wanted(&world.cluster)[0].node_id.clone();
            change_node(&mut world, id.clone(), |spec| spec.set_availability(Availability::Drain))
                .await;
            tokio::time::sleep(Duration::from_millis(millis)).await;
            overlaps += usize::from(wanted(&world.cluster).len() == 2);
            change_node(&mut world, id, |spec| spec.set_availability(Availability::Active)).await;
            world.watch(3 * SECOND).await;
            assert!(one_runs(&world.cluster), "after {millis} ms: {:?}", wanted(&world.cluster));
        }
        assert!((5..20).contains(&overlaps), "{overlaps} drains ended during their move");
        world.end().await;
    });
}

/// The first node is removed while its machine waits for a certificate with the worker role.
#[test]
fn machine_that_has_joined_again_follows_its_new_role() {
    simulate(async || {
        let mut world = World::of_machines(1, 106).await;
        let role =
            |cluster: &Cluster| cluster.member(2).borrow().identity().map(|own| own.subject.role);
        for is_first in [true, false] {
            world.join_by_token(2, NodeRole::Manager).await;
            world.watch(10 * SECOND).await;
            assert_eq!(role(&world.cluster), Some(NodeRole::Manager), "{is_first}");
            let id = world.cluster.member(2).borrow().node_id();
            let received = world.count("seen: new role received");
            want(&mut world, &id, NodeRole::Worker).await;
            if is_first {
                let has_heard =
                    |cluster: &Cluster| cluster.counts.of("seen: new role received") > received;
                world.watch_until("the machine does not learn its role", has_heard).await;
                remove_node(&mut world, &id).await;
                assert_eq!(role(&world.cluster), Some(NodeRole::Manager), "it still waits");
                world
                    .watch_until("a removed node runs on", |cluster| role(cluster).is_none())
                    .await;
            }
        }
        world.watch(10 * SECOND).await;
        assert_eq!(role(&world.cluster), Some(NodeRole::Worker));
        world.end().await;
    });
}

/// The leader rejects the manager that forwards the session of a worker, not the worker.
#[test]
fn node_whose_call_a_removed_manager_forwards_is_not_removed() {
    simulate(async || {
        let mut world = World::of_machines(3, 107).await;
        let has_identity =
            |cluster: &Cluster, machine| cluster.member(machine).borrow().identity().is_some();
        for worker in 5..=7 {
            world.join_by_token(worker, NodeRole::Worker).await;
        }
        // A manager learns of its removal within moments, so few calls meet it before.
        for attempt in 0.. {
            if world.count("seen: removed manager forwarded a call") > 0 {
                break;
            }
            assert!(attempt < 100, "no removed manager forwards a call");
            world.join_by_token(4, NodeRole::Manager).await;
            world.watch(3 * SECOND).await;
            let id = world.cluster.member(4).borrow().node_id();
            remove_node(&mut world, &id).await;
            world.watch_until("a removed node runs on", |cluster| !has_identity(cluster, 4)).await;
        }
        assert!((5..=7).all(|worker| has_identity(&world.cluster, worker)));
        world.end().await;
    });
}
