//! A restore gives services the saved data at the paths where they mount it now, and never only a part of it.

use std::{fs, process::Command};

use super::project_machine::Machine;
use crate::{volume_data::assert_has, volumes::await_output};

const BACKUP: &str = "cluster backup --volumes --live --passphrase-file pass saved";
const RESTORE: &str = "volume restore --passphrase-file pass saved";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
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
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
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
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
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
    let copy = machine.manager.state().with_file_name("raft-copy");
    machine.write_services("db: {<<: *quick, network_mode: none, volumes: [data:/data]}");
    machine.run("up");
    machine.shell("db", "printf monday >/data/day");

    machine.manager.kill();
    assert!(Command::new("cp").arg("-a").args([&log, &copy]).status().expect("cp").success());
    machine.manager.launch();

    machine.write("compose.override.yml", "volumes: {data: {name: shop_later}}");
    machine.run("up --leave-data db");
    machine.shell("db", "printf friday >/data/day");

    machine.manager.kill();
    fs::remove_dir_all(&log).expect("the log");
    fs::rename(&copy, &log).expect("the copy");
    machine.manager.launch();
    await_output(&machine.manager, "service explain shop_db", "newer data in volume shop_later");

    machine.run("up");
    assert_eq!(machine.shell("db", "cat /data/day"), "friday");
}
