//! The containers of a Compose project last across their restarts.

use std::{collections::BTreeSet, sync::Arc};

use actors::{agent::simulated::EngineFault, control::logic::service};
use protocol::{
    facts::labels::{COMPOSE_LABEL, NEEDS_HEALTHY_LABEL},
    objects::{Kind, Node, Task, TaskState},
    release::Release,
    wire::{self, NodeRole, update_status::UpdateState},
};
use tests::{data::DataWorld, stories::Story};

use super::with_world;

/// Deploys the service `a_web` of a project, with further keys for the service and for its `deploy`.
async fn deploy(world: &mut DataWorld, keys: &str, deploy_keys: &str) {
    let deploy = format!("labels: {{{COMPOSE_LABEL}: 'true'}}, {deploy_keys}");
    let file = format!(
        "{{volumes: {{data: }}, services: {{web: {{image: web, deploy: {{{deploy}}}, {keys}}}}}}}"
    );
    world.apply(&file).await.expect("a manager leads");
    world.watch(10).await;
}

fn newest_task(world: &DataWorld) -> Arc<Task> {
    let view = world.view();
    let of_first_slot = view.tasks().filter(|task| task.slot == 1);
    of_first_slot.max_by_key(|task| task.created_index).expect("a task").clone()
}

/// Lets the containers on the node of a task crash, and waits for a second.
async fn crash(world: &mut DataWorld, task: &Task) {
    world.crash_tasks(task.node_id.as_str());
    world.watch(1).await;
}

fn address(task: &Task) -> &str {
    &task.networks[0].addresses[0]
}

#[test]
fn project_survives_crashes_and_reboots() {
    assert_eq!(Story::Restarts.failure(1), None);
}

#[test]
fn address_has_no_second_holder_after_all_its_tasks_are_lost() {
    with_world(1, async |world| {
        // Only w3 survives. While time passes, the world checks the addresses that its router gets (LAST-3).
        world.add_network().await;
        world.apply("services: {client: {image: c, deploy: {mode: global}}}").await.unwrap();
        deploy(world, "x-swarm: {group: g}", "placement: {constraints: [node.id != w3]}").await;

        let first = newest_task(world);
        world.kill(first.node_id.as_str());
        world.watch(60).await;

        let second = newest_task(world);
        assert_ne!(second.node_id, first.node_id);
        assert_eq!(address(&second), address(&first));

        world.kill(second.node_id.as_str());
        world.watch(60).await;
        deploy(world, "x-swarm: {group: g}", "replicas: 0").await;

        let view = world.view();
        for id in [&first.id, &second.id] {
            let lost = view.task(id).expect("its node has not reported its end");
            assert_eq!(lost.status.state, TaskState::RUNNING);
            assert!(lost.desired_state > TaskState::RUNNING);
        }
    });
}

#[test]
fn only_a_singleton_needs_a_manager_to_restart() {
    for is_singleton in [false, true] {
        with_world(1, async |world| {
            deploy(world, &format!("x-swarm: {{singleton: {is_singleton}}}"), "").await;
            let task = newest_task(world);
            crash(world, &task).await;
            assert_eq!(world.hosts("a_web.1"), task.node_id.as_str());

            world.stop_managers();
            crash(world, &task).await;

            assert_eq!(world.hosts("a_web.1").is_empty(), is_singleton);
        });
    }
}

#[test]
fn restarts_use_up_the_attempts_and_a_reboot_does_not() {
    with_world(1, async |world| {
        deploy(world, "", "restart_policy: {max_attempts: 2}").await;
        let task = newest_task(world);
        world.kill(task.node_id.as_str());
        crash(world, &task).await;
        world.start(task.node_id.as_str());
        world.watch(5).await;

        for _ in 0..3 {
            assert!(newest_task(world).is_running());
            crash(world, &task).await;
        }
        world.watch(20).await;

        let last = newest_task(world);
        assert_eq!(
            (&last.id, last.status.state, last.restart_count()),
            (&task.id, TaskState::FAILED, 3)
        );
    });
}

#[test]
fn attempts_outside_the_window_do_not_count() {
    with_world(1, async |world| {
        deploy(world, "", "restart_policy: {max_attempts: 1, window: 10s}").await;
        let task = newest_task(world);

        for _ in 0..3 {
            crash(world, &task).await;
            world.watch(15).await;
        }

        assert_eq!(newest_task(world).restart_count(), 3);
    });
}

#[test]
fn restart_within_the_monitor_period_rolls_an_update_back() {
    with_world(1, async |world| {
        let update = "update_config: {monitor: 30s, failure_action: rollback}";
        deploy(world, "command: [old]", update).await;
        deploy(world, "command: [new]", update).await;

        crash(world, &newest_task(world)).await;
        world.watch(30).await;

        let status = world.view().service_named("a_web").unwrap().update_status.clone();
        assert_eq!(status.unwrap().state(), UpdateState::RollbackCompleted);
    });
}

#[test]
fn task_leaves_a_stopped_engine_unless_its_data_is_there() {
    for (keys, stays) in [("", false), ("volumes: ['data:/d'], x-swarm: {sticky: require}", true)] {
        with_world(1, async |world| {
            deploy(world, keys, "").await;
            let task = newest_task(world);

            world.break_engine(task.node_id.as_str(), EngineFault::Stopped);
            world.watch(60).await;
            world.repair_engine(task.node_id.as_str());
            world.watch(30).await;

            assert!(newest_task(world).is_running());
            assert_eq!(newest_task(world).id == task.id, stays);
        });
    }
}

#[test]
fn long_crash_loop_moves_a_replica_only_if_another_one_works() {
    for replicas in [1, 2] {
        with_world(1, async |world| {
            deploy(world, "", &format!("replicas: {replicas}")).await;
            let task = newest_task(world);

            for _ in 0..400 {
                crash(world, &task).await;
            }

            let last = newest_task(world);
            assert_eq!(last.id == task.id, replicas == 1);
            assert_eq!(last.node_id == task.node_id, replicas == 1);
        });
    }
}

#[test]
fn server_keeps_its_address_through_an_update_and_a_stop() {
    with_world(1, async |world| {
        world.add_network().await;
        deploy(world, "", "").await;
        let first = newest_task(world);

        // The group replaces no task, so the present address becomes the lasting one, as in an upgrade.
        for (version, replicas) in [("", 1), ("command: [new]", 1), ("", 0), ("", 1)] {
            deploy(
                world,
                &format!("x-swarm: {{group: g}}, {version}"),
                &format!("replicas: {replicas}"),
            )
            .await;
        }

        let last = newest_task(world);
        assert_ne!(last.id, first.id);
        assert_eq!(address(&last), address(&first));
    });
}

#[test]
fn removed_server_gets_its_address_back() {
    with_world(1, async |world| {
        world.add_network().await;
        deploy(world, "x-swarm: {group: g}", "").await;
        let first = newest_task(world);

        let id = first.service_id.clone();
        world.write(move |tx| service::remove(tx, id.as_str())).await.unwrap();
        world.watch(30).await;
        deploy(world, "x-swarm: {group: g}", "").await;

        let second = newest_task(world);
        assert_ne!(second.service_id, first.service_id);
        assert_eq!(address(&second), address(&first));
    });
}

#[test]
fn restart_of_a_canary_fails_its_trial() {
    with_world(1, async |world| {
        deploy(world, "x-swarm: {canary: 1}, command: [old]", "").await;
        deploy(world, "x-swarm: {canary: 1}, command: [new]", "").await;
        let view = world.view();
        let canary = view.tasks().max_by_key(|task| task.created_index).unwrap();
        assert!(canary.is_running());

        crash(world, canary).await;
        world.watch(30).await;

        let status = world.view().service_named("a_web").unwrap().update_status.clone().unwrap();
        assert_eq!(status.message, "rollback completed");
    });
}

#[test]
fn members_of_a_group_spread_although_one_node_is_idle() {
    with_world(1, async |world| {
        deploy(world, "", "replicas: 8, placement: {constraints: [node.id != w1]}").await;

        let members =
            "services: {m1: &member {image: m, x-swarm: {group: g}}, m2: *member, m3: *member}";
        world.apply(members).await.unwrap();
        world.watch(10).await;

        let hosts = BTreeSet::from(["a_m1.1", "a_m2.1", "a_m3.1"].map(|slot| world.hosts(slot)));
        assert_eq!(hosts.len(), 3, "{hosts:?}");
    });
}

#[test]
fn global_task_outlasts_an_outage_of_its_node() {
    with_world(1, async |world| {
        deploy(world, "", "mode: global").await;

        world.kill("w1");
        world.watch(60).await;
        world.start("w1");
        world.watch(30).await;

        let view = world.view();
        assert_eq!(
            Vec::from_iter(view.tasks_on_node(&"w1".into()).map(|task| task.is_running())),
            [true]
        );
    });
}

#[test]
fn application_waits_for_its_database_after_a_reboot() {
    with_world(1, async |world| {
        let pinned = "placement: {constraints: [node.id == w1]}";
        let labels = format!("{COMPOSE_LABEL}: 'true', {NEEDS_HEALTHY_LABEL}: a_web");
        deploy(world, "", &format!("{pinned}, restart_policy: {{delay: 60s}}")).await;
        crash(world, &newest_task(world)).await;
        world
            .apply(&format!(
                "services: {{app: {{image: a, deploy: {{{pinned}, labels: {{{labels}}}}}}}}}"
            ))
            .await
            .unwrap();
        world.watch(5).await;

        world.kill("w1");
        world.crash_tasks("w1");
        world.start("w1");

        world.watch(30).await;
        assert_eq!(world.hosts("a_app.1"), "");
        world.watch(40).await;
        assert_eq!(world.hosts("a_app.1"), "w1");
    });
}

/// Stores the manager `other`, which takes no part in the cluster.
async fn store_manager(world: &mut DataWorld, description: wire::NodeDescription) {
    let role = NodeRole::Manager.into();
    let manager = wire::Node {
        id: "other".into(),
        role,
        spec: Some(wire::NodeSpec { desired_role: role, ..Default::default() }),
        description: Some(description),
        ..Default::default()
    };

    world.write(|tx| Ok(tx.create(Node::from(manager))?)).await.expect("a manager leads");
}

/// A restored backup lists such managers, and they never return.
#[test]
fn stored_manager_of_a_retired_release_withholds_no_permit() {
    with_world(1, async |world| {
        store_manager(world, wire::NodeDescription::of_swarmd(Release::of("0.4.0"))).await;
        deploy(world, "", "").await;

        let task = newest_task(world);
        crash(world, &task).await;

        assert_eq!(newest_task(world).restart_count(), 1);
    });
}

/// Such a node gets no new task, so without a permit one crash would end its service.
#[test]
fn retired_worker_keeps_the_permits_of_its_tasks() {
    with_world(1, async |world| {
        deploy(world, "", "").await;
        let task = newest_task(world);

        let node_id = task.node_id.clone();
        let retired = world.write(move |tx| {
            let mut node = Node::clone(tx.node(&node_id).expect("its node"));
            node.description = Some(wire::NodeDescription::of_swarmd(Release::of("0.5.0")).into());
            Ok(tx.update(node)?)
        });
        retired.await.expect("a manager leads");

        // The first restart makes the leader send the assignment again.
        crash(world, &task).await;
        crash(world, &task).await;

        assert_eq!(newest_task(world).restart_count(), 2);
    });
}

#[test]
fn running_task_gets_its_permit_when_the_last_docker_manager_is_gone() {
    with_world(1, async |world| {
        let docker =
            wire::NodeDescription { engine: Some(Default::default()), ..Default::default() };
        store_manager(world, docker).await;
        deploy(world, "", "").await;
        let first = newest_task(world);
        crash(world, &first).await;
        world.watch(10).await;
        let second = newest_task(world);
        assert_ne!(second.id, first.id);

        world.write(|tx| Ok(tx.remove(Kind::Node, &"other".into())?)).await.unwrap();
        world.watch(2).await;
        crash(world, &second).await;

        assert_eq!(newest_task(world).restart_count(), 1);
    });
}
