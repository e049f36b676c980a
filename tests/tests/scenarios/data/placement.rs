//! Tasks stay with their volumes, and return to them, without any setting. Replicas each have their own data, which
//! an operator can neither select for another replica nor overwrite.
//!
//! The service `db` is stored as `a_db`, has slots such as `a_db.1`, and mounts the volume `a_v`.
//! `deploy` and `settled_host` return the worker on which the first slot runs in the end. `home` is
//! the worker that has the data.

use actors::orchestrator::rebalancer::logic::obstacle;
use protocol::objects::{Task, TaskState};
use tests::data::{DataWorld, NODES};
use tokio::sync::mpsc;

use super::{
    DEFAULTS, PREFER, assert_no_complaints, bind_to, crash_leader, deploy, file, node_constraint,
    settle, settled_host, volume_calls, with_world,
};
use crate::assert_refused;

/// Reserves three of the four processors of a worker, so that it has room for only one such task.
const LARGE: &str = "resources: {reservations: {cpus: '3'}}";

/// Keeps the order start-first.
const OVERLAP: &str = "x-swarm: {allow_overlap: true}";

const THREE_REPLICAS: &str = "deploy: {replicas: 3}";

/// Deploys a version of `db` that fills a worker, and returns where it runs.
async fn deploy_large(world: &mut DataWorld, version: &str, order: &str) -> String {
    let keys = format!(
        "command: [{version}], deploy: {{update_config: {{order: {order}}}, {LARGE}}}, {OVERLAP}"
    );
    deploy(world, &[("db", &keys)]).await
}

#[test]
fn task_stays_without_any_setting_although_its_node_has_room_for_only_one() {
    with_world(1, async |world| {
        let home = deploy_large(world, "v1", "stop-first").await;

        stays_in_updates_of_both_orders(world, &home).await;
        returns_after_crashes_and_its_removal(world, &home).await;
        stays_in_an_update_under_a_new_leader(world, &home).await;
    });
}

/// Updates `db` stop-first and then start-first. Both updates must complete on `home`, although
/// that node has no room for the second task that start-first asks for.
async fn stays_in_updates_of_both_orders(world: &mut DataWorld, home: &str) {
    for (version, order) in [("v2", "stop-first"), ("v3", "start-first")] {
        assert_eq!(deploy_large(world, version, order).await, home);

        let view = world.view();
        let service = view.service_named("a_db").expect("it was deployed");
        let update = service.update_status.as_ref().expect("it was updated");
        assert_eq!(update.message, "update completed");
    }
}

/// Lets the task of `db` crash again and again, while a rival service waits for the processors that
/// `db` reserves on `home`. Then removes both services, and checks that a new `db` returns to
/// `home`.
async fn returns_after_crashes_and_its_removal(world: &mut DataWorld, home: &str) {
    let placement = format!("placement: {{constraints: [node.id == {home}]}}");
    let rival = format!("services: {{rival: {{image: x, deploy: {{{LARGE}, {placement}}}}}}}");
    world.apply(&rival).await.expect("it is valid");

    for _ in 0..7 {
        world.crash_tasks(home);
        world.watch(8).await;
    }

    world.remove_all().await.expect("a manager leads");
    assert_eq!(deploy_large(world, "v4", "stop-first").await, home);
}

/// Updates `db` under a new leader that has not heard from `home` yet. The leader must wait for
/// `home` instead of placing the new task away from its data.
async fn stays_in_an_update_under_a_new_leader(world: &mut DataWorld, home: &str) {
    world.kill(home);
    crash_leader(world);
    world.watch(6).await;

    world.apply(&file(&[("db", DEFAULTS)])).await.expect("another manager leads");
    world.watch(4).await;
    world.start(home);

    assert_eq!(settled_host(world).await, home);
    assert_no_complaints(world);
}

#[test]
fn service_with_a_volume_is_not_rebalanced() {
    with_world(1, async |world| {
        deploy(world, &[("db", DEFAULTS)]).await;

        let view = world.view();
        let service = view.service_named("a_db").unwrap();
        // `obstacle` is the rebalancer's reason for leaving the tasks of a service where they are.
        assert_eq!(obstacle(&view, service), Some("its tasks stay with their volumes"));
    });
}

/// Deploys three replicas of `db`, and returns their nodes in the order of their slots.
async fn deploy_three_replicas(world: &mut DataWorld) -> [String; 3] {
    deploy(world, &[("db", THREE_REPLICAS)]).await;
    ["a_db.1", "a_db.2", "a_db.3"].map(|slot| world.hosts(slot))
}

#[test]
fn replicas_with_a_volume_are_spread_over_all_nodes() {
    with_world(3, async |world| {
        let mut hosts = deploy_three_replicas(world).await;

        hosts.sort();
        assert_eq!(hosts, NODES);
    });
}

/// Each replica has its own data under the same volume name. `use_copy` (`swarmctl volume use`)
/// would send the first slot to the data that the second is writing.
#[test]
fn copy_of_another_replica_cannot_be_selected() {
    with_world(3, async |world| {
        let [_, second_host, _] = deploy_three_replicas(world).await;

        let error = volume_calls(world).use_copy(bind_to(&second_host)).await.unwrap_err();
        assert!(error.to_string().ends_with("a_db.2 has that copy open"), "{error}");
    });
}

/// Each replica has its own data under the same volume name. The request moves the data of the
/// first slot to the node of the second.
#[test]
fn move_does_not_overwrite_the_copy_of_another_replica() {
    with_world(3, async |world| {
        let [_, second_host, _] = deploy_three_replicas(world).await;

        let (progress, _receiver) = mpsc::channel(9);
        let moved = volume_calls(world).move_volume(bind_to(&second_host), progress).await;
        assert_refused(moved, "tasks have other data in a_v there");
    });
}

#[test]
fn slots_keep_their_nodes_through_scaling_down_and_removal() {
    with_world(3, async |world| {
        let hosts = deploy_three_replicas(world).await;
        let [first_host, ..] = &hosts;

        // Scaling down to the default of one replica keeps the first slot, although only that slot does not run.
        world.crash_tasks(first_host);
        world.watch(1).await;
        assert_eq!(deploy(world, &[("db", DEFAULTS)]).await, *first_host);

        world.remove_all().await.unwrap();
        assert_eq!(deploy_three_replicas(world).await, hosts);
    });
}

/// Pins `db` to a node, and marks the new task as rejected, as the node's agent would. The real
/// agent is stopped meanwhile, because it would start the task instead.
async fn reject_task_on(world: &mut DataWorld, node: &str) {
    world.kill(node);
    let pinned = format!("{PREFER}, {}", node_constraint(&format!("== {node}")));
    world.apply(&file(&[("db", &pinned)])).await.expect("it is valid");
    world.watch(1).await;

    let view = world.view();
    let mut task = Task::clone(view.tasks_on_node(&node.into()).next().expect("it is assigned"));
    task.status.state = TaskState::REJECTED;
    world.write(move |tx| Ok(tx.update(task)?)).await.expect("a manager leads");

    settle(world).await;
    world.start(node);
}

/// A rejected task has never started, so it has written nothing on `w2`. The data is still on `w1`.
#[test]
fn node_that_rejects_a_task_does_not_get_its_binding() {
    with_world(9, async |world| {
        deploy(world, &[("db", &node_constraint("== w1"))]).await;
        reject_task_on(world, "w2").await;

        // A new service without constraints goes where the volume is bound.
        world.remove_all().await.unwrap();
        settle(world).await;
        assert_eq!(deploy(world, &[("db", DEFAULTS)]).await, "w1");
        assert_no_complaints(world);
    });
}
