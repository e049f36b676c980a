//! A restore gives services the saved data at the paths where they mount it now, and never only a part of it.

use std::{fs, path::Path, process::Command};

use super::project_machine::Machine;
use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::Engine,
    fleet::lasting,
    swarm::Swarm,
    volume_data::assert_has,
    volumes::await_output,
};

const BACKUP: &str = "cluster backup --volumes --live --passphrase-file pass saved";
const RESTORE: &str = "volume restore --passphrase-file pass saved";

/// Copies a folder of a manager while that is stopped.
fn save_copy(manager: &mut Daemon, folder: &Path) {
    manager.kill();
    let copied =
        Command::new("cp").arg("-a").arg(folder).arg(folder.with_extension("copy")).status();
    assert!(copied.expect("cp starts").success());
    manager.launch();
}

fn return_to_copy(manager: &mut Daemon, folder: &Path) {
    manager.kill();
    fs::remove_dir_all(folder).expect("the folder");
    fs::rename(folder.with_extension("copy"), folder).expect("the copy");
    manager.launch();
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn service_waits_after_a_restore_that_has_ended_between_its_two_folders() {
    let mut machine = Machine::start();
    machine.write("pass", "secret");
    machine.write_services(
        "db: {<<: *quick, network_mode: none, volumes: [./a/rows:/rows, ./b/index:/index]}",
    );
    machine.run("up");
    machine.shell("db", "printf monday >/rows/day; printf monday >/index/day");
    machine.run(BACKUP);
    machine.shell("db", "printf friday >/rows/day; printf friday >/index/day");

    // The second archive cannot be unpacked while a file has the name of its staging folder.
    machine.write("b/.swarm-incoming", "");
    let failure = machine.try_run(&format!("{RESTORE} --replace")).expect_err("it is interrupted");
    assert_has(&failure, "rows.before-");
    machine.manager.kill();
    fs::remove_file(machine.folder.path().join("b/.swarm-incoming")).expect("the file");
    machine.manager.launch();
    await_output(&machine.manager, "service ps --no-trunc shop_db", "was interrupted");

    machine.run(RESTORE);
    assert_eq!(machine.shell("db", "cat /rows/day /index/day"), "mondaymonday");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn volume_of_an_image_is_restored_for_the_service_that_a_later_up_creates() {
    let machine = Machine::start();
    let image = "127.0.0.1:1/with-volume:1";
    machine.engine.import(image, "VOLUME /data");
    machine.write("pass", "secret");
    machine.write_services(&format!(
        "db: {{<<: *quick, image: '{image}', command: sleep 1000, network_mode: none}}"
    ));
    machine.run("up");
    machine.shell("db", "printf rows >/data/table");
    await_output(&machine.manager, "volume ls", "m1 bound shop_db.1");
    machine.run(BACKUP);

    machine.run("down -v --yes");
    machine.run("up");
    await_output(&machine.manager, "volume ls", "m1 bound shop_db.1");
    machine.run(&format!("{RESTORE} --replace"));
    assert_eq!(machine.shell("db", "cat /data/table"), "rows");

    machine.run("down -v --yes");
    machine.run(RESTORE);
    machine.run("up");
    assert_eq!(machine.shell("db", "cat /data/table"), "rows");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn anonymous_volume_with_the_name_from_its_image_is_restored_before_its_service() {
    let machine = Machine::start();
    let image = "127.0.0.1:1/with-volume:1";
    machine.engine.import(image, "VOLUME /data");
    machine.write("pass", "secret");
    let settings = format!("<<: *quick, image: '{image}', command: sleep 1000, network_mode: none");
    machine.write_services(&format!("db: {{{settings}}}"));
    machine.run("up");
    machine.shell("db", "printf rows >/data/table");
    await_output(&machine.manager, "volume ls", "m1 bound shop_db.1");

    machine.write_services(&format!("db: {{{settings}, volumes: [/data]}}"));
    machine.run("up");
    machine.run(BACKUP);
    machine.run("down -v --yes");

    machine.run(RESTORE);
    machine.run("up");
    assert_eq!(machine.shell("db", "cat /data/table"), "rows");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn manager_on_an_earlier_copy_of_its_log_starts_no_task_on_outdated_data() {
    let mut machine = Machine::start();
    let log = machine.manager.state().join("raft");
    machine.write_services("db: {<<: *quick, network_mode: none, volumes: [data:/data]}");
    machine.run("up");
    machine.shell("db", "printf monday >/data/day");

    save_copy(&mut machine.manager, &log);

    machine.write("compose.override.yml", "volumes: {data: {name: shop_later}}");
    machine.run("up --leave-data db");
    machine.shell("db", "printf friday >/data/day");

    return_to_copy(&mut machine.manager, &log);
    await_output(&machine.manager, "service explain shop_db", "newer data in volume shop_later");

    machine.run("up");
    assert_eq!(machine.shell("db", "cat /data/day"), "friday");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn worker_shows_that_the_whole_state_directory_of_the_manager_has_gone_back() {
    let engine = Engine::isolated();
    let engine_of_worker = Engine::isolated();
    let mut swarm = Swarm::on(vec![Place { engine: engine.host(), ..lasting("m1") }]);
    let _worker = swarm.worker(Place { engine: engine_of_worker.host(), ..lasting("w1") });
    let folder = tempfile::tempdir().expect("a folder");
    let mut machine = Machine { manager: swarm.managers.remove(0), engine, folder };
    let state = machine.manager.state();

    let write_database_on = |machine: &Machine, node: &str| {
        let deploy = format!("{{placement: {{constraints: [node.hostname=={node}]}}}}");
        machine.write_services(&format!(
            "db: {{<<: *quick, network_mode: none, volumes: [data:/data], deploy: {deploy}}}"
        ));
    };
    let on_worker = |script: &str| {
        let running = || engine_of_worker.running("shop_db")?.pop().ok_or_else(String::new);
        engine_of_worker.shell(&eventually("a container on the worker", running), script)
    };

    write_database_on(&machine, "m1");
    machine.run("up");
    save_copy(&mut machine.manager, &state);

    write_database_on(&machine, "w1");
    machine.write("compose.override.yml", "volumes: {data: {name: shop_later}}");
    machine.run("up --leave-data db");
    on_worker("printf friday >/data/day");

    return_to_copy(&mut machine.manager, &state);
    await_output(&machine.manager, "service explain shop_db", "newer data in volume shop_later");

    machine.run("up");
    assert_eq!(on_worker("cat /data/day"), "friday");
}
