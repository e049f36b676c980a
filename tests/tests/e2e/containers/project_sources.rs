//! The sources of bind mounts change on the disk: they are missing in a clone, linked elsewhere, or replaced by a copy.

use std::{fs, os::unix::fs::symlink};

use super::project_machine::Machine;
use crate::{
    docker_engine::IMAGE, operators::Context, volume_data::assert_has, volumes::await_output,
};

/// Part of the status of a task that waits because `./data` has changed.
const LINK_WAIT: &str = "data, which now leads to";

/// Gives a folder a compose file in which `web` has these mounts.
fn write_checkout(machine: &Machine, folder: &str, mounts: &str) {
    machine.write_services(&format!("web: {{<<: *quick, volumes: [{mounts}]}}"));
    machine.write(&format!("{folder}/compose.yml"), "");
    machine.rename("compose.yml", &format!("{folder}/compose.yml"));
}

/// Puts a copy in the place of a file.
fn replace_by_copy(machine: &Machine, name: &str) {
    let folder = machine.folder.path();

    fs::copy(folder.join(name), folder.join("copy")).expect("it can be copied");
    machine.rename("copy", name);
}

/// Deploys services while `./data` leads to the folder `live`.
fn deployed_through_link(services: &str) -> Machine {
    let machine = Machine::start();
    machine.write_services(services);
    machine.write("live/table", "damaged");
    machine.write("restored/table", "rows");
    symlink("live", machine.folder.path().join("data")).expect("a link");

    machine.run("up");
    machine
}

fn point_link(machine: &Machine, target: &str) {
    let link = machine.folder.path().join("data");

    fs::remove_file(&link).expect("it exists");
    symlink(target, &link).expect("a link");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn clone_without_an_ignored_folder_keeps_the_files_on_the_node() {
    let machine = Machine::start();
    for folder in ["shop", "ci"] {
        write_checkout(&machine, folder, "./media:/media:ro");
    }
    machine.write("shop/media/photo", "cat");
    machine.run("-f shop/compose.yml up");

    machine.run("-f ci/compose.yml up --send-files");
    assert_eq!(machine.shell("web", "cat /media/photo"), "cat");

    machine.run("-f ci/compose.yml down");
    machine.run("-f ci/compose.yml up --send-files");
    assert_eq!(machine.shell("web", "cat /media/photo"), "cat");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn clone_without_an_ignored_folder_keeps_the_files_that_were_sent() {
    let machine = Machine::start();
    for folder in ["laptop", "ci"] {
        write_checkout(&machine, folder, "./media:/media:ro");
    }
    machine.write("laptop/media/photo", "cat");
    machine.run("-f laptop/compose.yml up --send-files");

    assert_has(&machine.run("-f ci/compose.yml up --send-files"), "Keeping service shop_web");

    assert_eq!(machine.shell("web", "cat /media/photo"), "cat");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn clone_without_an_ignored_folder_inside_a_source_is_refused() {
    let machine = Machine::start();
    for folder in ["laptop", "ci"] {
        write_checkout(&machine, folder, "./site:/site:ro, ./plugins:/plugins:ro");
        machine.write(&format!("{folder}/.git/HEAD"), "");
        machine.write(&format!("{folder}/.gitignore"), "media");
        machine.write(&format!("{folder}/site/page"), "text");
        machine.write(&format!("{folder}/plugins/.gitkeep"), "");
    }
    machine.write("laptop/site/media/photo", "cat");
    machine.run("-f laptop/compose.yml up --send-files");

    let refusal = machine.try_run("-f ci/compose.yml up --send-files").expect_err("it lacks media");
    assert_has(&refusal, "Git ignores ./site/media");

    // A folder that was always empty is worth no warning.
    let output = machine.run("-f ci/compose.yml up --send-files --leave-data web");
    assert!(!output.contains("keeps what was last sent"), "{output}");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn up_follows_a_link_that_is_pointed_at_a_restored_folder() {
    let machine = Machine::start();
    write_checkout(&machine, "shop", "./data:/data");
    machine.write("live/table", "damaged");
    machine.write("restored/table", "rows");
    let link = machine.folder.path().join("shop/data");
    symlink("../live", &link).expect("a link");
    machine.run("-f shop/compose.yml up");

    fs::remove_file(&link).expect("it exists");
    symlink("../restored", &link).expect("a link");

    // The service runs, so this starts nothing on the earlier target.
    machine.run("-f shop/compose.yml start");
    let refusal = machine.try_run("-f shop/compose.yml restart").expect_err("it cannot follow");
    assert_has(&refusal, "./data now leads to");
    machine.run("-f shop/compose.yml up");
    assert_eq!(machine.shell("web", "cat /data/table"), "rows");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn crashed_container_does_not_restart_on_the_earlier_target() {
    let machine =
        deployed_through_link("web: {<<: *quick, restart: always, volumes: [./data:/data]}");
    let container = machine.container("web");

    point_link(&machine, "restored");
    machine.engine.crash(&container);

    await_output(&machine.manager, "service explain shop_web", LINK_WAIT);
    machine.run("up");
    assert_eq!(machine.shell("web", "cat /data/table"), "rows");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn service_does_not_start_on_the_target_that_another_one_has_left() {
    let machine = deployed_through_link(
        "db: {<<: *quick, volumes: [./data:/data]}, web: {<<: *quick, volumes: [./data:/data]}",
    );
    machine.run("stop");
    point_link(&machine, "restored");
    machine.run("up web");

    let failure = machine.try_run("start --wait-timeout 5").expect_err("db has the earlier target");

    assert_has(&failure, LINK_WAIT);
    machine.run("up");
    assert_eq!(machine.shell("db", "cat /data/table"), "rows");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn start_from_another_machine_runs_no_job_on_the_earlier_target() {
    let machine = deployed_through_link(&format!(
        "job: {{image: '{IMAGE}', command: 'true', restart: 'no', volumes: [./data:/data]}}, \
         web: {{<<: *quick, depends_on: {{job: {{condition: service_completed_successfully}}}}}}"
    ));
    machine.run("stop");
    point_link(&machine, "restored");

    Context::create(&machine.manager, machine.folder.path(), "admin", "");
    let started = machine.run_as("admin", "start --wait-timeout 5");

    assert_has(&started.expect_err("the job has the earlier target"), LINK_WAIT);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn link_is_checked_after_a_deployment_that_has_kept_the_container() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, restart: always, volumes: [./data:/data]}");
    machine.write("live/table", "damaged");
    machine.write("restored/table", "rows");
    machine.write("first/.keep", "");
    machine.rename("compose.yml", "first/compose.yml");
    machine.write("second/.keep", "");
    let folder = machine.folder.path();
    fs::copy(folder.join("first/compose.yml"), folder.join("second/compose.yml")).expect("a copy");
    for release in ["first", "second"] {
        symlink("../live", folder.join(release).join("data")).expect("a link");
        machine.run(&format!("-f {release}/compose.yml up"));
    }

    fs::remove_file(folder.join("second/data")).expect("it exists");
    symlink("../restored", folder.join("second/data")).expect("a link");
    machine.engine.crash(&machine.container("web"));

    await_output(&machine.manager, "service explain shop_web", LINK_WAIT);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn up_in_a_renamed_project_folder_reports_no_loss() {
    let machine = Machine::start();
    write_checkout(&machine, "old", "./data:/data");
    machine.write("old/data/table", "rows");
    machine.run("-f old/compose.yml up");

    machine.rename("old", "new");
    let output = machine.run("-f new/compose.yml up");

    assert!(!output.contains("replaced or removed"), "{output}");
    assert!(!output.contains("no longer has"), "{output}");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn backup_neither_saves_nor_stops_a_container_on_a_replaced_file() {
    let machine = Machine::start();
    machine.write("pass", "secret");
    machine.write("db", "tables");
    machine.write_services(
        "web: {<<: *quick, x-swarm: {backup: stop}, volumes: [./db:/app/db, data:/data]}",
    );
    machine.run("up");

    replace_by_copy(&machine, "db");
    machine.shell("web", "printf ,rows >>/app/db");

    let backup = "cluster backup --volumes --stop --require-complete --passphrase-file pass saved";
    for command in [backup, "volume export shop_data --stop --output data.tar"] {
        let refusal = machine.try_run(command).expect_err("only the container has the rows");
        assert_has(&refusal, "was replaced since its tasks started");
    }
    assert_eq!(machine.shell("web", "cat /app/db"), "tables,rows");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn export_stops_no_container_on_a_replaced_file_outside_the_project_folder() {
    let machine = Machine::start();
    machine.write("db", "tables");
    write_checkout(&machine, "shop", "../db:/app/db, data:/data");
    machine.run("-f shop/compose.yml up");

    replace_by_copy(&machine, "db");

    let export = machine.try_run("volume export shop_data --stop --output data.tar");
    assert_has(&export.expect_err("only the container has the file"), "was replaced since");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn file_that_is_copied_away_and_back_keeps_its_journal() {
    let machine = Machine::start();
    machine.write("db", "tables");
    machine.write_services("web: {<<: *quick, volumes: [./db:/app/db]}");
    machine.run("up");
    machine.shell("web", "printf rows >/app/db-wal; printf ,own >/own");

    machine.run("stop");
    replace_by_copy(&machine, "db");
    machine.run("start");
    assert_eq!(machine.shell("web", "cat /app/db-wal /own"), "rows,own");

    machine.run("down");
    replace_by_copy(&machine, "db");
    machine.run("up");
    assert_eq!(machine.shell("web", "cat /app/db-wal"), "rows");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn missing_folder_around_live_data_is_read_only() {
    let machine = Machine::start();
    machine.write_services(
        "db: {<<: *quick, volumes: [./files/db:/db]}, web: {<<: *quick, volumes: [./files:/outer:ro]}",
    );
    machine.run("up --send-files");

    machine.shell("db", "printf rows >/db/table");

    let script = "(: >/outer/note) 2>/dev/null && printf writable,; cat /outer/db/table";
    assert_eq!(machine.shell("web", script), "rows");

    let output = machine.run("up --send-files");
    assert_has(&output, "Keeping service shop_web");
    assert!(!output.contains("keeps what was last sent"), "{output}");
}
