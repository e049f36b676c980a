//! A container keeps the files outside its mounts whenever Compose would keep that container.

use super::project_machine::Machine;
use crate::{daemon::eventually, docker_engine::IMAGE, volume_data::assert_has};

fn has_note(machine: &Machine) -> bool {
    machine.shell("web", "cat /note 2>/dev/null; true").contains("kept")
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn own_files_outlast_the_stop_for_hooks_unless_a_new_container_is_forced() {
    let machine = Machine::start();
    machine.write("app.conf", "first");
    machine.write_services(
        "web: {<<: *quick, volumes: ['data:/d', './app.conf:/app.conf:ro'], \
         pre_start: [{command: sh -c 'echo ran >>/d/hooks'}]}",
    );
    machine.run("up");
    machine.shell("web", "echo kept >/note");

    machine.write("app.conf", "second");
    assert_has(&machine.run("up"), "stops before its pre_start hooks");
    assert_eq!(machine.shell("web", "cat /d/hooks").matches("ran").count(), 2);
    assert!(has_note(&machine));

    machine.run("up --force-recreate");
    assert!(!has_note(&machine));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn own_files_outlast_new_versions_of_sent_files() {
    let machine = Machine::start();
    let files = ["app.conf", "pages/index", "code/main", "key"];
    for file in files {
        machine.write(file, "old");
    }
    machine.write("compose.override.yml", "secrets: {key: {file: ./key}}");
    machine.write_services(
        "web: {<<: *quick, secrets: [{source: key, target: /key}], \
         volumes: ['./app.conf:/app.conf:ro', './pages:/pages:ro', './code:/code']}",
    );
    machine.run("up --send-files");
    machine.shell("web", "echo kept >/note");

    for file in files {
        machine.write(file, "new");
        machine.run("up --send-files");

        assert_eq!(machine.shell("web", &format!("cat /{file}")), "new", "{file}");
        assert!(has_note(&machine), "{file}");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn own_files_outlast_the_failure_of_one_replica() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, scale: 2, restart: 'no'}");
    machine.run("up");
    let running = || machine.engine.running("shop_web").expect("the engine answers");
    for container in running() {
        machine.engine.shell(&container, "echo kept >/note");
    }

    machine.engine.crash(&machine.container("web"));
    eventually("the failure", || match machine.run("ps --all") {
        listing if listing.contains("Failed") || listing.contains("Exited") => Ok(()),
        listing => Err(listing),
    });
    machine.run("up");

    assert_eq!(running().len(), 2);
    for container in running() {
        assert_has(&machine.engine.shell(&container, "cat /note; true"), "kept");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn own_files_outlast_a_start_that_finds_its_port_taken() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, restart: always, ports: ['127.0.0.1:8123:80']}");
    machine.run("up");
    machine.shell("web", "echo kept >/note");
    machine.run("stop");

    let other = format!("run --detach --name other --publish 127.0.0.1:8123:80 {IMAGE} sleep 1000");
    machine.engine.docker(&other);
    machine.try_run("start").expect_err("the port is taken");
    machine.engine.docker("rm --force other");

    assert!(has_note(&machine));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn one_shot_service_keeps_its_own_files_unless_a_new_container_is_forced() {
    let machine = Machine::start();
    machine.write_services(
        &format!("seed: {{image: '{IMAGE}', volumes: ['data:/d'], command: sh -c 'echo ran >>/note; cat /note >/d/runs'}}, \
         web: {{<<: *quick, volumes: ['data:/d'], depends_on: {{seed: {{condition: service_completed_successfully}}}}}}"),
    );
    let runs_in_container = || machine.shell("web", "cat /d/runs").matches("ran").count();

    machine.run("up");
    machine.run("up");
    machine.run("up");
    assert_eq!(runs_in_container(), 3);

    machine.run("up --force-recreate");
    assert_eq!(runs_in_container(), 1);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn start_delivers_edited_files_to_the_same_container() {
    let machine = Machine::start();
    machine.write("app/code", "first");
    machine.write("app.conf", "first");
    machine.write_services("web: {<<: *quick, volumes: ['./app:/app', './app.conf:/app.conf:ro']}");
    machine.run("up --send-files");
    machine.shell("web", "echo kept >/note");
    machine.run("stop");

    machine.write("app/code", "second");
    machine.write("app.conf", "second");
    machine.run("start");

    assert_eq!(machine.shell("web", "cat /app/code /app.conf"), "secondsecond");
    assert!(has_note(&machine));
}
