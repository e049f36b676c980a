//! The folders and files of a project in backups, in drains, and when they are sent.

use std::fs;

use super::{beside, project_machine::Machine};
use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::Engine,
    printed_remedy::printed,
    swarm::Swarm,
    volume_data::assert_has,
    volumes::await_output,
    workloads::shell,
};

const BACKUP: &str =
    "cluster backup --volumes --stop --require-complete --passphrase-file pass saved";
const RESTORE: &str = "volume restore --passphrase-file pass saved";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn backup_brings_back_the_folders_and_files_of_a_project() {
    let mut machine = Machine::start();
    machine.write("pass", "secret");
    machine.write("state", "kept");
    machine.write_services(
        "db: {<<: *quick, network_mode: none, volumes: [./pg:/pg]}, \
         web: {<<: *quick, network_mode: none, volumes: [./state:/state]}",
    );
    machine.run("up");
    machine.shell("db", "printf rows >/pg/table");
    machine.run(BACKUP);

    machine.shell("db", "printf mistake >/pg/table");
    assert_has(&machine.run(RESTORE), "kept volume shop_pg-");
    assert_has(&machine.run(&format!("{RESTORE} --replace")), "/pg.before-");
    assert_eq!(machine.shell("db", "cat /pg/table"), "rows");

    restore_on_a_blank_server(&mut machine);
    await_output(&machine.manager, "service ps --no-trunc shop_db", "which is in the backup");
    machine.run(RESTORE);
    assert_eq!(machine.shell("db", "cat /pg/table"), "rows");
    assert_eq!(machine.shell("web", "cat /state"), "kept");
    assert_has(&machine.run(RESTORE), "kept volume shop_pg-");
}

fn restore_on_a_blank_server(machine: &mut Machine) {
    let engine = Engine::isolated();
    machine.manager = Daemon::at(Place {
        network: Some(engine.network()),
        engine: engine.host(),
        ..Place::here("m1")
    });
    machine.engine = engine;

    let folder = machine.folder.path();
    fs::remove_dir_all(folder.join("pg")).expect("the data");
    fs::remove_file(folder.join("state")).expect("the data");

    let script = format!(
        "cd {}; swarmd restore -d {} --passphrase-file pass saved",
        folder.display(),
        machine.manager.state().display()
    );
    shell(&machine.manager, &script);
    machine.manager.launch();
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn drain_moves_a_project_and_no_later_command_returns_to_its_old_folders() {
    let engine = Engine::isolated();
    let target = Engine::isolated();
    let mut swarm = Swarm::on(vec![beside(&engine, "m1")]);
    let _worker = swarm.worker(beside(&target, "w1"));
    let machine = Machine {
        manager: swarm.managers.remove(0),
        engine,
        folder: tempfile::tempdir().expect("a folder"),
    };
    let read = |service: &str, paths: &str| {
        let container =
            eventually("a container", || target.running(service)?.pop().ok_or_else(String::new));
        target.shell(&container, &format!("cat {paths}"))
    };

    machine.write("settings", "s");
    for version in ["one", "two"] {
        machine.write_services(&format!(
            "db: {{<<: *quick, network_mode: none, hostname: {version}, volumes: [./all/pg:/pg, data:/data]}}, \
             saver: {{<<: *quick, network_mode: none, volumes: [./all:/all:ro, ./settings:/settings:ro]}}"
        ));
        machine.run("up");
    }
    machine.shell("db", "printf rows >/pg/table; printf log >/data/log");
    assert_has(&machine.run("node drain m1 --dry-run"), "drain the node with --move-volumes");

    machine.run("node drain m1 --move-volumes --wait");
    machine.write("all/pg/table", "outdated");
    assert_eq!(read("shop_db", "/pg/table /data/log | tee /pg/new"), "rowslog");
    assert_eq!(read("shop_saver", "/all/pg/new /settings"), "rowslogs");

    machine.run("stack rollback shop --wait");
    assert_eq!(read("shop_db", "/pg/table /etc/hostname"), "rowsone");

    machine.write("settings", "t");
    machine.run("up");
    assert_eq!(read("shop_db", "/pg/table"), "rows");
    assert_eq!(read("shop_saver", "/all/pg/table /settings"), "rowst");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn sent_project_can_write_to_a_new_folder_and_to_a_declared_file() {
    let machine = Machine::start();
    machine.write("state", "first");
    machine.write("compose.override.yml", "x-swarm: {files: {./state: data}}");
    machine.write_services("db: {<<: *quick, user: '7', volumes: [./pg:/pg]}, web: {<<: *quick, volumes: [./state:/state]}");
    machine.run("up --send-files");

    assert_eq!(machine.shell("db", "stat -c %u /pg"), "7");
    machine.shell("web", "printf +task >>/state");

    machine.write("state", "second");
    assert_has(&machine.run("up --send-files"), "Keeping service shop_web");
    machine.run("down");
    machine.run("up --send-files");
    assert_eq!(machine.shell("web", "cat /state"), "first+task");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn code_of_a_moved_project_folder_deploys_again_after_the_printed_remedy() {
    let engine = Engine::isolated();
    let target = Engine::isolated();
    let mut swarm = Swarm::on(vec![beside(&engine, "m1")]);
    let _worker = swarm.worker(beside(&target, "w1"));
    let machine = Machine {
        manager: swarm.managers.remove(0),
        engine,
        folder: tempfile::tempdir().expect("a folder"),
    };
    let read_both = || {
        let container =
            eventually("a container", || target.running("shop_app")?.pop().ok_or_else(String::new));
        target.shell(&container, "cat /code/main /code/uploads/photo")
    };

    let app = "app: {<<: *quick, network_mode: none, volumes: ['.:/code']}";
    machine.write("main", "one ");
    machine.write("uploads/photo", "photo");
    machine.write_services(app);
    machine.run("up");
    machine.run("node drain m1 --move-volumes --wait");

    machine.write("main", "two ");
    machine.write("uploads/photo", "outdated");
    let warning = machine.run("up");

    let declaration = printed(&warning, "x-swarm").replace("PATH", "uploads");
    machine.write("compose.override.yml", &declaration);
    machine.run(printed(&warning, "--overwrite").trim_start_matches("swarmctl "));
    assert_eq!(read_both(), "two photo");

    machine.write("main", "three ");
    machine.run("up");
    assert_eq!(read_both(), "three photo");
}
