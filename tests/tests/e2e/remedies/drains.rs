//! The node with the data is up, but may not run the task.

use super::{ROW, ThreeManagers};
use crate::printed_remedy::printed;

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn each_remedy_for_a_drained_node_ends_the_wait() {
    let cluster = ThreeManagers::with_saved_services(&["moved", "released", "returned"]);
    cluster.run("swarmctl node drain m3");

    let report = cluster.follow("moved", "m3", "volume move");
    cluster.await_data("moved", Some(ROW));

    cluster.run(&printed(&report, "volume rm"));
    assert!(!cluster.volume_folder("moved", "m3").exists());

    cluster.follow("released", "m3", "volume release");
    cluster.await_data("released", None);

    cluster.follow("returned", "m3", "node activate");
    cluster.await_data("returned", Some(ROW));
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn task_that_has_left_its_data_returns_to_it() {
    let cluster = ThreeManagers::start();
    cluster.put_row("db", "m3");
    cluster.create("db", "--sticky prefer");
    cluster.await_data("db", Some(ROW));

    cluster.run("swarmctl node drain m3");
    cluster.await_data("db", None);

    cluster.follow("db", "m3", "volume use");
    cluster.await_data("db", Some(ROW));
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn volume_without_a_service_is_moved_as_the_drain_advises() {
    let cluster = ThreeManagers::with_saved_services(&["db"]);
    cluster.run("swarmctl service rm db");

    let report = cluster.run("swarmctl node drain m3 --move-volumes");
    cluster.run(&printed(&report, "--to NODE").replace("NODE", "m2"));

    cluster.create("db", "--sticky require");
    cluster.await_data("db", Some(ROW));
}
