//! Engines that stop, hang or cannot prepare tasks.

use actors::agent::simulated::EngineFault;
use protocol::wire::{node_spec::Availability, update_status::UpdateState};
use tests::{
    data::{DataWorld, NODES},
    stories::Story,
};

use super::{NOWHERE, node_constraint, with_world};

const SLOT: &str = "a_web.1";
const SINGLETON: &str = "x-swarm: {singleton: true}";

/// Long enough for a task to stall once, and for its successor to start.
const STALL_SECONDS: u64 = 75;

/// How long a task waits on the last node before the others are tried again.
const NEXT_ROUND_SECONDS: u64 = 600;

/// Creates or updates the service `web` with these keys, so that its new task is assigned to `w1`.
async fn deploy_to_w1(world: &mut DataWorld, keys: &str) {
    set_others(world, Availability::Pause).await;
    let file = format!("volumes: {{v: }}\nservices:\n web: {{image: web, {keys}}}");
    assert_eq!(world.apply(&file).await, Ok(()));
    world.watch(3).await;
    set_others(world, Availability::Active).await;
}

async fn set_others(world: &DataWorld, availability: Availability) {
    for node in ["w2", "w3"] {
        assert_eq!(world.set_availability(node, availability).await, Ok(()));
    }
}

/// Assigns a new task to an engine with a fault, and waits until the task could have moved.
async fn stall_on_w1(world: &mut DataWorld, fault: EngineFault, keys: &str) {
    // This fault gives the node no condition, so the scheduler still chooses it.
    world.break_engine("w1", EngineFault::NoRegistry);
    deploy_to_w1(world, keys).await;
    world.break_engine("w1", fault);
    world.watch(STALL_SECONDS).await;
}

/// Lets a slot stall on one node after the other, beginning with `w1`.
async fn stall_on_every_node(world: &mut DataWorld) {
    for node in NODES {
        world.break_engine(node, EngineFault::NoRegistry);
    }
    deploy_to_w1(world, "").await;
    world.watch(4 * STALL_SECONDS).await;
}

#[track_caller]
fn assert_has_moved(world: &DataWorld) {
    let hosts = world.hosts(SLOT);
    assert!(hosts == "w2" || hosts == "w3", "it runs on {hosts:?}");
}

fn task_count(world: &DataWorld) -> usize {
    world.view().tasks().count()
}

#[test]
fn services_survive_failing_engines() {
    assert_eq!(Story::Engines.failure(1), None);
}

#[test]
fn stalled_task_moves_whatever_its_restart_policy() {
    with_world(1, async |world| {
        let keys = "deploy: {restart_policy: {condition: none}}";
        stall_on_w1(world, EngineFault::DiskFull, keys).await;

        assert_has_moved(world);
    });
}

#[test]
fn unstarted_singleton_leaves_a_hung_engine_for_good() {
    with_world(1, async |world| {
        stall_on_w1(world, EngineFault::Hung, SINGLETON).await;
        assert_has_moved(world);

        world.repair_engine("w1");
        world.watch(STALL_SECONDS).await;
        assert_has_moved(world);
    });
}

#[test]
fn singleton_stays_once_its_start_was_sent() {
    with_world(1, async |world| {
        stall_on_w1(world, EngineFault::HangsAtStart, SINGLETON).await;

        assert_eq!(world.hosts(SLOT), "w1");
        assert_eq!(task_count(world), 1);
    });
}

#[test]
fn replica_whose_start_hangs_moves_and_is_stopped_later() {
    with_world(1, async |world| {
        stall_on_w1(world, EngineFault::HangsAtStart, "").await;
        world.repair_engine("w1");
        world.watch(STALL_SECONDS).await;

        assert_has_moved(world);
    });
}

#[test]
fn running_task_stays_under_a_hung_engine() {
    with_world(1, async |world| {
        deploy_to_w1(world, "").await;
        world.break_engine("w1", EngineFault::Hung);
        world.watch(2 * STALL_SECONDS).await;

        assert_eq!(world.hosts(SLOT), "w1");
    });
}

#[test]
fn task_with_a_volume_or_without_another_node_keeps_waiting() {
    for keys in ["volumes: ['v:/v']".to_owned(), node_constraint("== w1")] {
        with_world(1, async |world| {
            stall_on_w1(world, EngineFault::NoRegistry, &keys).await;

            assert_eq!(world.hosts(SLOT), NOWHERE, "{keys}");
            assert_eq!(task_count(world), 1, "{keys}");
        });
    }
}

#[test]
fn slot_tries_each_node_once_and_then_waits() {
    with_world(1, async |world| {
        stall_on_every_node(world).await;

        let mut tried = Vec::from_iter(world.view().tasks().map(|task| task.node_id.to_string()));
        tried.sort();
        assert_eq!(tried, NODES);
    });
}

#[test]
fn second_round_finds_a_repaired_node() {
    with_world(1, async |world| {
        stall_on_every_node(world).await;

        world.repair_engine("w1");
        world.watch(NEXT_ROUND_SECONDS).await;

        assert_eq!(world.hosts(SLOT), "w1");
    });
}

#[test]
fn successor_prefers_the_node_that_has_run_its_image() {
    with_world(1, async |world| {
        let file = format!("services:\n other: {{image: web, {}}}", node_constraint("== w3"));
        assert_eq!(world.apply(&file).await, Ok(()));
        world.watch(3).await;

        stall_on_w1(world, EngineFault::NoRegistry, "").await;

        assert_eq!(world.hosts(SLOT), "w3");
    });
}

#[test]
fn stalled_pull_is_no_failure_of_its_update() {
    with_world(1, async |world| {
        deploy_to_w1(world, "").await;
        stall_on_w1(world, EngineFault::NoRegistry, "command: [v2]").await;
        world.watch(45).await;

        assert_has_moved(world);
        let view = world.view();
        let status = view.service_named("a_web").and_then(|web| web.update_status.as_ref());
        assert_eq!(status.map(|status| status.state()), Some(UpdateState::Completed));
    });
}
