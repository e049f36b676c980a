//! An anonymous volume belongs to a container and its successors, whether the file or the image declares it.

use super::project_machine::Machine;
use crate::{docker_engine::IMAGE, volume_data::assert_has};

const QUICK: &str = "<<: *quick, command: sleep 1000, network_mode: none";

fn machine_with_database() -> Machine {
    let machine = Machine::start();
    machine.engine.import("database", "VOLUME /state");
    machine
}

/// Builds the image `app:dev` again, with a version in `/modules/version`.
fn build_app(machine: &Machine, version: &str) {
    machine.write("app/version", version);
    machine.write("app/Dockerfile", &format!("FROM {IMAGE}\nCOPY version /modules/version"));

    let context = machine.folder.path().join("app");
    machine.engine.docker(&format!("build --tag app:dev {}", context.display()));
    machine.write_services(&format!(
        "web: {{{QUICK}, image: 'app:dev', volumes: [/modules, /uploads]}}"
    ));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn new_image_renews_only_the_volumes_for_which_it_has_files() {
    let machine = Machine::start();
    build_app(&machine, "1");
    machine.run("up");
    machine.shell("web", "printf photo >/uploads/photo");

    machine.run("run --rm -T web rm /modules/version");
    assert_eq!(machine.shell("web", "cat /modules/version"), "1");

    machine.run("down");
    build_app(&machine, "2");

    assert_has(&machine.run("up"), ".before-");
    assert_eq!(machine.shell("web", "cat /modules/version /uploads/photo"), "2photo");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn path_keeps_its_data_whether_the_file_or_the_image_declares_it() {
    let machine = machine_with_database();
    let deploy = |first: &str, second: &str| {
        let service = |volumes: &str| format!("{{{QUICK}, image: database, volumes: [{volumes}]}}");
        machine.write_services(&format!("first: {}, second: {}", service(first), service(second)));
        machine.run("up");
    };
    deploy("", "/state");
    for service in ["first", "second"] {
        machine.shell(service, "printf row >/state/rows");
    }

    deploy("/state", "");

    for service in ["first", "second"] {
        assert_eq!(machine.shell(service, "cat /state/rows"), "row");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn volumes_from_shares_the_volume_of_an_image() {
    let machine = machine_with_database();
    machine.write_services(&format!(
        "db: {{{QUICK}, image: database}}, backup: {{{QUICK}, volumes_from: ['db:ro']}}"
    ));
    machine.run("up");

    machine.shell("db", "printf row >/state/rows");

    assert_eq!(machine.shell("backup", "cat /state/rows"), "row");
    assert_has(&machine.run("run --rm -T backup cat /state/rows"), "row");
    let error = machine.try_run("run --rm -T db cat /state/rows").expect_err("its volume is new");
    assert_has(&error, "No such file");
}
