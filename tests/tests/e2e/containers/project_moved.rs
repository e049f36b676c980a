//! A folder that has moved to another node leaves no usable original, and takes its path again when it returns.

use std::fs;

use protocol::project_path::volume_of;

use super::{beside, project_machine::Machine};
use crate::{daemon::eventually, docker_engine::Engine, swarm::Swarm, volume_data::assert_has};

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn folder_that_has_moved_away_and_back_has_the_newest_data_at_its_path() {
    let engine = Engine::isolated();
    let target = Engine::isolated();
    let mut swarm = Swarm::on(vec![beside(&engine, "m1")]);
    let _worker = swarm.worker(beside(&target, "w1"));
    let folder = tempfile::tempdir().expect("a folder");
    let machine = Machine { manager: swarm.managers.remove(0), engine, folder };
    let table = machine.folder.path().join("data/table");
    let volume = volume_of("shop", "./data");

    machine.write_services("db: {<<: *quick, network_mode: none, volumes: [./data:/data]}");
    machine.run("up");
    machine.shell("db", "printf rows >/data/table");

    assert_has(&machine.run(&format!("volume move {volume} --to w1")), "/data.moved-");
    assert!(!table.exists());
    let container =
        eventually("a container", || target.running("shop_db")?.pop().ok_or_else(String::new));
    target.shell(&container, "printf +away >>/data/table");

    // The old path must not come into use again.
    assert_has(&machine.run("up --reset-mounts"), &format!("./data is volume {volume}"));
    assert!(!machine.folder.path().join("data").exists());

    machine.run(&format!("volume move {volume} --to m1"));
    machine.shell("db", "printf +back >>/data/table");

    // The first change after the return reaches the container.
    machine.write_services(
        "db: {<<: *quick, network_mode: none, volumes: [./data:/data], environment: [WORD=changed]}",
    );
    machine.run("up");
    machine.shell("db", "printf +$WORD >>/data/table");
    machine.run("down");

    // Compose would mount this file.
    assert_eq!(fs::read_to_string(&table).expect("the data"), "rows+away+back+changed");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn down_stops_after_the_project_folder_has_moved_away_and_back() {
    let engine = Engine::isolated();
    let target = Engine::isolated();
    let mut swarm = Swarm::on(vec![beside(&engine, "m1")]);
    let _worker = swarm.worker(beside(&target, "w1"));
    let folder = tempfile::tempdir().expect("a folder");
    let machine = Machine { manager: swarm.managers.remove(0), engine, folder };
    let volume = volume_of("shop", "./");

    machine.write_services("app: {<<: *quick, network_mode: none, volumes: ['.:/app']}");
    machine.run("up");
    machine.run(&format!("volume move {volume} --to w1"));
    machine.run(&format!("volume move {volume} --to m1"));

    let refusal = machine.try_run("down").expect_err("it is refused");
    assert_has(&refusal, &format!("swarmctl volume export {volume}"));
    machine.run("down --accept mount-elsewhere");
}
