//! A project moves from Docker Compose: each path gets the data that it has there, or `up` stops.

use std::{env, process::Command};

use super::project_machine::Machine;
use crate::{docker_engine::IMAGE, volume_data::assert_has};

#[track_caller]
fn compose(machine: &Machine, line: &str) {
    let program = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");
    let mut command = Command::new(program);
    command.args(line.split(' ')).current_dir(machine.folder.path());
    command.env("DOCKER_HOST", machine.engine.host()).env("DOCKER_CONFIG", machine.folder.path());

    let output = command.output().expect("Compose starts");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

fn write_database(machine: &Machine, mount: &str) {
    machine
        .write_services(&format!("db: {{<<: *quick, command: sleep 1000, volumes: ['{mount}']}}"));
}

fn write_row_under_compose(machine: &Machine) {
    compose(machine, "up --detach");
    machine.engine.shell("shop-db-1", "echo row >/data/rows");
}

#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn stopped_project_is_taken_over_although_it_was_created_before() {
    let machine = Machine::start();
    write_database(&machine, "/data");
    machine.run("create");
    write_row_under_compose(&machine);
    compose(&machine, "stop");

    machine.run("up");

    compose(&machine, "rm --force");
    assert_eq!(machine.shell("db", "cat /data/rows"), "row");
}

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn network_of_compose_stays_while_another_container_needs_it() {
    let machine = Machine::start();
    write_database(&machine, "data:/data");
    compose(&machine, "create");
    machine.engine.docker(&format!("create --network shop_default {IMAGE} true"));

    assert_has(&machine.try_run("up").expect_err("it fails"), "another network named");
}

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn mount_that_is_edited_during_the_move_is_refused() {
    let machine = Machine::start();

    for before in ["data:/data", "./folder:/data"] {
        write_database(&machine, before);
        write_row_under_compose(&machine);
        compose(&machine, "stop");
        write_database(&machine, "/data");

        assert_has(&machine.try_run("up").expect_err(before), "under Docker Compose");
        compose(&machine, "down");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn folder_is_sent_once_compose_has_stopped_and_down_names_its_volume() {
    let machine = Machine::start();
    write_database(&machine, "./folder:/data");
    write_row_under_compose(&machine);

    let refusal = machine.try_run("up --send-files").expect_err("Compose writes to it");
    assert_has(&refusal, "--accept second-writer");

    compose(&machine, "stop");
    machine.run("up --send-files");
    assert_eq!(machine.shell("db", "cat /data/rows"), "row");

    let (_, output) = machine.exit_code_and_output("down");
    assert_has(&output, "./folder lacks what tasks have written");
}
