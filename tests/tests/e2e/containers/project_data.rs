//! The data of projects through clones, moves, renames and removals. Each project is named after its folder.

use std::fs;

use super::project_machine::Machine;
use crate::{
    docker_engine::IMAGE, operators::Context, volume_data::assert_has, volumes::await_output,
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn data_of_a_project_stays_or_is_named() {
    let machine = Machine::start();

    ignored_files_outlast_a_fresh_clone(&machine);
    renamed_folder_with_sent_data_stops(&machine);
    sidecar_reads_the_live_data(&machine);
    restart_waits_for_a_folder_that_has_moved(&machine);
    up_starts_without_a_deleted_folder_only_if_asked(&machine);
    protected_project_stops_for_a_renamed_volume(&machine);
    down_of_another_file_keeps_the_database(&machine);
    deployer_deletes_only_the_volumes_of_its_preview(&machine);
}

/// Writes a compose file whose services have only these mounts. `top` has further keys of the file.
fn write_file(machine: &Machine, file: &str, services: &[(&str, &str)], top: &str) {
    let keys =
        format!("image: '{IMAGE}', restart: always, network_mode: none, stop_signal: SIGKILL");
    let quick = "deploy: {update_config: {monitor: 1s}}";

    let mut lines = vec!["services:".to_owned()];
    for (name, mounts) in services {
        lines.push(format!("  {name}: {{{keys}, {quick}, volumes: [{mounts}]}}"));
    }
    lines.push(top.to_owned());
    machine.write(file, &lines.join("\n"));
}

fn ignored_files_outlast_a_fresh_clone(machine: &Machine) {
    let clone = || {
        write_file(machine, "album/c.yml", &[("web", "./uploads:/uploads")], "");
        machine.write("album/.gitignore", "uploads/*\n!.gitkeep\n");
        machine.write("album/uploads/.gitkeep", "");
    };
    clone();
    machine.write("album/uploads/cat.jpg", "photo");
    machine.run("-f album/c.yml up --send-files");

    fs::remove_dir_all(machine.folder.path().join("album")).expect("it exists");
    clone();

    assert_has(&machine.run("-f album/c.yml up --send-files"), "keeps ./uploads/cat.jpg");
    assert_eq!(machine.run("-p album exec web cat /uploads/cat.jpg"), "photo");
}

fn renamed_folder_with_sent_data_stops(machine: &Machine) {
    assert_has(&machine.run("-f album/c.yml down -v --yes"), "`swarmctl volume rm album_uploads-");
    machine.rename("album", "gallery");

    let refusal =
        machine.try_run("-f gallery/c.yml up --send-files").expect_err("it would be empty");

    assert_has(&refusal, "write `name: album`");
    machine.run("-f gallery/c.yml up --send-files --leave-data web --dry-run");
}

fn sidecar_reads_the_live_data(machine: &Machine) {
    write_file(
        machine,
        "wiki/c.yml",
        &[("app", "./data/db:/db"), ("saver", "./data:/data:ro")],
        "",
    );
    machine.write("wiki/data/db/rows", "old copy");
    machine.write("wiki/data/notes", "notes");
    machine.run("-f wiki/c.yml up --send-files");

    machine.run("-p wiki exec app busybox cp /seed/file /db/rows");

    let live = machine.run("-p wiki exec app cat /db/rows");
    assert_eq!(machine.run("-p wiki exec saver cat /data/db/rows /data/notes"), live + "notes");
}

fn restart_waits_for_a_folder_that_has_moved(machine: &Machine) {
    write_file(machine, "first/c.yml", &[("db", "./pg:/pg")], "name: shop");
    machine.run("-f first/c.yml up");
    machine.shell("db", "echo rows >/pg/table");

    machine.rename("first", "second");
    machine.engine.docker(&format!("kill {}", machine.container("db")));
    await_output(&machine.manager, "service explain shop_db", "which was moved or deleted");

    write_file(machine, "copy/c.yml", &[("db", "./pg:/pg")], "name: shop");
    assert_has(
        &machine.try_run("-f copy/c.yml up").expect_err("it lacks the data"),
        "no longer exists",
    );

    assert_has(&machine.run("-f second/c.yml up"), "./pg has moved with its project folder");
    assert_eq!(machine.shell("db", "cat /pg/table"), "rows");
}

fn up_starts_without_a_deleted_folder_only_if_asked(machine: &Machine) {
    machine.run("-p shop stop");
    fs::remove_dir_all(machine.folder.path().join("second/pg")).expect("it exists");

    let refusal = machine.try_run("-f second/c.yml up").expect_err("it would start empty");
    assert_has(&refusal, "second/pg was deleted or replaced");

    machine.run("-f second/c.yml up --leave-data db");
    assert!(!machine.run("-f second/c.yml up").contains("Warning"));
}

fn protected_project_stops_for_a_renamed_volume(machine: &Machine) {
    let protected = "volumes: {old: }\nx-swarm: {protect: true}";
    write_file(machine, "bank/c.yml", &[("db", "old:/data")], protected);
    machine.run("-f bank/c.yml up");
    assert_has(
        &machine.try_run("-f bank/c.yml down -v --yes").expect_err("a stop"),
        "is protected",
    );
    machine.run("-f bank/c.yml down");

    write_file(machine, "bank/c.yml", &[("db", "new:/data")], "volumes: {new: }");

    assert_has(&machine.try_run("-f bank/c.yml up").expect_err("a stop"), "--leave-data bank_db");
    assert_has(&machine.run("-f bank/c.yml up --leave-data db"), "stays behind in volume bank_old");
}

fn down_of_another_file_keeps_the_database(machine: &Machine) {
    write_file(machine, "bank/tools.yml", &[("admin", "/data")], "");
    machine.run("-f bank/tools.yml up");

    let output = machine.run("-f bank/tools.yml down");
    assert_has(&output, "Removing service bank_admin");
    assert_has(&output, "Keeping the services of other files: bank_db");

    assert_has(&machine.run("-f bank/tools.yml down --remove-orphans"), "Removing service bank_db");
}

fn deployer_deletes_only_the_volumes_of_its_preview(machine: &Machine) {
    Context::create(&machine.manager, machine.folder.path(), "deployer", "");
    let volumes = "volumes: {own: , other: {name: bank_old}}";
    write_file(machine, "preview/c.yml", &[("web", "own:/own, other:/other")], volumes);
    machine.run_as("deployer", "-f preview/c.yml up --disposable").expect("a deployment");

    let output = machine.run_as("deployer", "-f preview/c.yml down -v --yes").expect("a removal");
    assert_has(&output, "Removing volume preview_own");
    assert_has(&output, "volume bank_old stays");

    let refusal =
        machine.run_as("deployer", "volume rm bank_old --node m1").expect_err("not its own");
    assert_has(&refusal, "Permission denied");
}
