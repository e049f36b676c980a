//! Tasks and their local volumes.
//!
//! All services belong to the stack `a`, so `a_db.1` is the first slot of the service `db`. The
//! keys of a service are its settings in a compose file.

mod adoption;
mod engine_restarts;
mod engines;
mod erasure;
mod groups;
mod identity;
mod lasting;
mod lost_nodes;
mod moves;
mod one_writer;
mod placement;
mod sharing;
mod stopped;

use std::{env, ops::RangeInclusive};

use actors::{control::logic::volume_warnings, local_volumes::VolumeCalls};
use protocol::swarm::BindVolumeRequest;
use tests::{
    data::{self, DataWorld},
    run::simulate,
    stories::Story,
    world::Crash,
};

/// The stored name of the volume that all services of [`file`] mount.
const VOLUME: &str = "a_v";

/// The keys of a service that sets nothing but its image and its volume.
const DEFAULTS: &str = "";

/// The keys of a service that never leaves its data.
const REQUIRE: &str = "x-swarm: {sticky: require}";

/// The keys of a service that starts elsewhere if the node with its data cannot run it.
const PREFER: &str = "x-swarm: {sticky: prefer}";

/// The hosts of a slot that has no process.
const NOWHERE: &str = "";

/// Runs a scenario on a new cluster of three managers and three workers.
fn with_world(seed: u64, scenario: impl AsyncFnOnce(&mut DataWorld)) {
    simulate(async || scenario(&mut DataWorld::new(seed).await).await);
}

/// Returns a compose file whose services all mount [`VOLUME`]. Each pair has the name of a service
/// and its further keys.
fn file(services: &[(&str, &str)]) -> String {
    let mut text = "volumes: {v: }\nservices:\n".to_owned();
    for (name, keys) in services {
        text += &format!(" {name}: {{image: db, volumes: ['v:/v'], {keys}}}\n");
    }
    text
}

/// Returns the keys that constrain the node of a service by a comparison, such as `== w1`.
fn node_constraint(comparison: &str) -> String {
    format!("deploy: {{placement: {{constraints: [node.id {comparison}]}}}}")
}

/// Creates or updates services, and returns where the first task of `db` runs in the end.
async fn deploy(world: &mut DataWorld, services: &[(&str, &str)]) -> String {
    assert_eq!(world.apply(&file(services)).await, Ok(()));
    settled_host(world).await
}

/// Waits long enough for silent nodes to go down and for tasks to be replaced.
async fn settle(world: &mut DataWorld) {
    world.watch(60).await;
}

/// Lets the cluster settle, and returns where the first task of `db` then runs.
async fn settled_host(world: &mut DataWorld) -> String {
    settle(world).await;
    world.hosts("a_db.1")
}

/// Returns what an operator is told: the warnings about the volumes of all services, and the errors
/// of the tasks without a node.
fn complaints(world: &DataWorld) -> String {
    let view = world.view();
    let warnings = view.services().flat_map(|service| volume_warnings::of_service(&view, service));
    let pending = view.tasks().filter(|task| task.node_id.is_empty());

    warnings.chain(pending.map(|task| task.status.err.to_string())).collect()
}

#[track_caller]
fn assert_complains(world: &DataWorld, expected: &str) {
    let complaints = complaints(world);
    assert!(complaints.contains(expected), "{complaints}");
}

#[track_caller]
fn assert_no_complaints(world: &DataWorld) {
    assert_eq!(complaints(world), "");
}

/// Returns the leader's side of the commands `swarmctl volume`.
fn volume_calls(world: &mut DataWorld) -> VolumeCalls {
    world.calls().expect("a manager leads")
}

/// Returns a request that binds [`VOLUME`] to a node.
fn bind_to(node: &str) -> BindVolumeRequest {
    BindVolumeRequest { name: VOLUME.into(), node_id: node.into(), ..Default::default() }
}

fn crash_leader(world: &DataWorld) {
    world.cluster.leading().expect("a manager leads").borrow_mut().crash(Crash::Power);
}

/// Returns the seeds of the runs with random faults: 1 to 6, or a range from the environment, such
/// as `SIM_DATA_SEEDS=500-999`.
fn seeds() -> RangeInclusive<u64> {
    let Ok(range) = env::var("SIM_DATA_SEEDS") else { return 1..=6 };
    let (first, last) = range.split_once('-').expect("FIRST-LAST");
    first.parse().expect("a seed")..=last.parse().expect("a seed")
}

#[test]
fn one_run_with_faults_loses_no_row() {
    assert_eq!(Story::Data.failure(1), None);
}

#[test]
fn one_run_with_faults_has_one_writer() {
    assert_eq!(Story::Writers.failure(1), None);
}

#[test]
fn one_run_with_faults_uses_no_wrong_copy() {
    assert_eq!(Story::Copies.failure(1), None);
}

/// `data::run` panics if its simulated database loses a row. Moves of the volumes are the main
/// risk, so the database must also have changed its node in at least one run.
#[test]
#[ignore = "long: --include-ignored"]
fn no_row_is_lost_under_random_faults() {
    let mut has_moved = false;
    for seed in seeds() {
        println!("seed {seed}");
        let database_hosts = data::run(seed);
        has_moved |= database_hosts > 1;
    }

    assert!(has_moved, "no move has succeeded");
}
