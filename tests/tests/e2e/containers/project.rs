//! What a Compose project gets from the engine of the machine that deploys it, and what `down --volumes` deletes.

use std::{fs, os::unix::fs::symlink};

use serde_json::json;

use super::{
    project_machine::Machine,
    registry::{LOGIN, Registry},
};
use crate::{daemon::eventually, volume_data::assert_has};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn project_runs_what_its_folder_and_its_engine_have() {
    let machine = Machine::start();

    image_of_this_machine_is_deployed(&machine);
    link_to_a_new_release_changes_the_files_but_not_the_data(&machine);
    slow_first_start_outlasts_its_health_check(&machine);
    pull_lets_the_next_up_follow_the_tag(&machine);
    down_deletes_only_the_own_volumes(&machine);
    down_keeps_a_volume_that_another_project_has_created(&machine);
}

fn image_of_this_machine_is_deployed(machine: &Machine) {
    machine.write_project("compose.yml", "image: 'app:1'");

    for word in ["one", "two"] {
        machine.engine.import("app:1", &format!("ENV WORD={word}"));
        assert_has(&machine.run("up"), "uses the local image app:1");
        assert_has(&machine.run("exec web busybox env"), &format!("WORD={word}"));
    }
    assert_has(&machine.run("up"), "Keeping service shop_web");

    machine.engine.docker("rmi app:1");
    assert_has(&machine.run("up"), "Keeping service shop_web");
}

fn link_to_a_new_release_changes_the_files_but_not_the_data(machine: &Machine) {
    let current = machine.folder.path().join("current");
    for release in ["first", "second"] {
        let keys = "image: 'app:1', volumes: [./site:/site:ro, ./uploads:/uploads]";
        machine.write_project(&format!("{release}/compose.yml"), keys);
        machine.write(&format!("{release}/site/page"), release);
        machine.write(&format!("{release}/uploads/file"), release);
        fs::remove_file(&current).ok();
        symlink(release, &current).expect("a link");

        machine.run("-f current/compose.yml up");
        assert_eq!(machine.run("exec web cat /site/page /uploads/file"), format!("{release}first"));
    }
    assert_has(&machine.run("-f current/compose.yml up"), "Keeping service shop_web");
}

fn slow_first_start_outlasts_its_health_check(machine: &Machine) {
    // The check fails until it has run five times in one container.
    let test = "echo >>/checks; [ $$(busybox wc -l </checks) -gt 5 ]";
    let check = format!("{{test: '{test}', interval: 500ms, retries: 1}}");
    machine.write_project("compose.yml", &format!("image: 'app:1', healthcheck: {check}"));

    machine.run("up --leave-data web");

    assert!(!machine.run("ps --all").contains("Failed"));
}

fn pull_lets_the_next_up_follow_the_tag(machine: &Machine) {
    let registry = Registry::start(&machine.engine);
    registry.release();
    let logins = json!({ "auths": { &registry.address: { "auth": LOGIN } } });
    machine.write("config.json", &logins.to_string());
    machine.write_project("compose.yml", &format!("image: '{}/app:1'", registry.address));
    machine.run("up --with-registry-auth");

    let looks_up = |line| {
        let before = registry.count("/v2/app/manifests/1");
        machine.run(line);
        registry.count("/v2/app/manifests/1") > before
    };
    assert_eq!(["up", "pull", "up", "up"].map(looks_up), [false, true, true, false]);
}

fn down_deletes_only_the_own_volumes(machine: &Machine) {
    machine.engine.docker("volume create kept");
    machine.write("sent/file", "sent");
    let volumes = "[data:/data, kept:/kept, ./sent:/sent, /anonymous]";
    machine.engine.import("app:2", "VOLUME /declared");
    machine.write_project("compose.yml", &format!("image: 'app:2', volumes: {volumes}"));
    machine.run("up --send-files --reset-mounts");

    let refusal = machine.try_run("down -v").expect_err("it cannot ask");
    assert_has(&refusal, "To be deleted: volume shop_data on m1");
    assert_has(&machine.run("ps"), "Running");

    machine.run("down -v --yes");
    eventually("two volumes", || {
        let listed = machine.engine.docker("volume ls --quiet");
        match Vec::from_iter(listed.lines())[..] {
            ["kept", sent] if sent.starts_with("shop_sent-") => Ok(()),
            _ => Err(listed),
        }
    });
}

/// A volume with `name:` has that name under every project, so the files do not tell whose it is.
fn down_keeps_a_volume_that_another_project_has_created(machine: &Machine) {
    let file = "name: shop\nvolumes: {data: {name: orders}}\nservices:
      db: {image: 'app:2', command: sleep 1000, stop_signal: SIGKILL, volumes: [data:/data]}";
    let has_volume = || machine.engine.docker("volume ls --quiet").contains("orders");
    machine.write("compose.yml", file);
    machine.run("up");
    machine.run("down");

    let output = machine.run("-p other down -v --yes");
    assert!(has_volume(), "{output}");
    assert_has(&output, "volume orders stays, because project shop created it");
    assert_has(&output, "`swarmctl volume rm orders --node ");

    machine.run("down -v --yes");
    assert!(!has_volume());
}
