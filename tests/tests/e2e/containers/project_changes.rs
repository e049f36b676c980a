//! Second deployments of a project: after a failure, with another profile, and with new folders.

use super::project_machine::Machine;
use crate::volume_data::assert_has;

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn project_follows_the_changes_of_its_user() {
    let machine = Machine::start();

    port_passes_to_another_profile(&machine);
    new_folder_belongs_to_the_user_of_the_container(&machine);
    failed_update_is_tried_again(&machine);
    deleted_volume_is_not_said_to_stay(&machine);
}

fn port_passes_to_another_profile(machine: &Machine) {
    let keys = "<<: *quick, ports: ['8080:80']";
    machine.write_services(&format!(
        "one: {{{keys}, profiles: [a]}}, two: {{{keys}, profiles: [b]}}, web: {{<<: *quick}}"
    ));
    machine.run("--profile a up");

    let error = machine.try_run("--profile b up").expect_err("the port is taken");
    assert_has(&error, "`swarmctl down shop_one`");

    machine.run("down shop_one");
    assert_has(&machine.run("--profile b up"), "Keeping service shop_web");
}

fn new_folder_belongs_to_the_user_of_the_container(machine: &Machine) {
    machine.write_services("web: {<<: *quick, user: '1000', volumes: [./new/storage:/storage]}");

    machine.run("up --remove-orphans");

    assert_eq!(machine.shell("web", "stat -c %u /storage"), "1000");
}

fn failed_update_is_tried_again(machine: &Machine) {
    let command = "sh -c 'test -e /storage/ready && exec sleep 1000'";
    machine.write_services(&format!(
        "web: {{<<: *quick, restart: always, command: {command}, volumes: [./new/storage:/storage]}}"
    ));
    machine.try_run("up").expect_err("the file is missing");
    machine.run("stop");
    machine.write("new/storage/ready", "");

    machine.run("start");

    assert_has(&machine.run("up"), "Keeping service shop_web");
}

fn deleted_volume_is_not_said_to_stay(machine: &Machine) {
    machine.engine.import("app:1", "VOLUME /declared");
    machine.write_project("compose.yml", "image: 'app:1'");
    machine.run("up");

    let output = machine.run("down -v --yes");

    assert!(output.contains("Removing volume") && !output.contains("stays in"), "{output}");
}
