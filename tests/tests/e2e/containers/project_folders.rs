//! The files that `up --send-files` sends: changes of writable folders, and private files.

use std::{fs, os::unix::fs::PermissionsExt};

use super::project_machine::Machine;
use crate::{daemon::eventually, docker_engine::IMAGE, volume_data::assert_has};

const UP: &str = "up --send-files";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn sent_files_follow_their_folder_and_data_stays() {
    let machine = Machine::start();

    changes_arrive_and_roll_back(&machine);
    rollback_undoes_what_a_failed_migration_has_brought(&machine);
    changes_arrive_after_down(&machine);
    folder_with_data_stays_until_it_is_overwritten(&machine);
    user_of_the_container_reads_private_files(&machine);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn local_files_stay_out_of_a_folder_that_tasks_have_filled() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, volumes: ['.:/code']}");
    machine.write(".gitignore", "data/db\n");
    machine.write("app", "one");
    machine.run(UP);
    machine.shell("web", "mkdir -p /code/data/db; echo rows >/code/data/db/table");

    machine.write("app", "two");
    machine.write("data/db/table", "my rows");
    machine.write("data/db/table_map", "my map");
    let output = machine.run(UP);

    assert_eq!(machine.shell("web", "cat /code/app /code/data/db/*"), "tworows");
    assert_has(&output, "./data/db/table_map are not sent");

    let volume = machine.engine.docker("volume ls --quiet");
    let beside = machine.engine.folder().join("data/volumes").join(volume);
    assert!(beside.join("swarm-sent").exists());
    eventually("the deletion of the replaced files", || {
        let left = ["swarm-staged", "swarm-staged-used"].map(|name| beside.join(name).exists());
        if left.contains(&true) { Err(format!("{left:?}")) } else { Ok(()) }
    });
}

fn changes_arrive_and_roll_back(machine: &Machine) {
    machine.write_services("web: {<<: *quick, volumes: [./code:/code]}");
    machine.write("code/app", "one");
    machine.write("code/uploads/.gitkeep", "");
    machine.run(UP);
    machine.shell("web", "echo photo >/code/uploads/a");

    // A new checkout has other times.
    machine.write("code/app", "one");
    assert_has(&machine.run(UP), "Keeping service shop_web");

    machine.write("code/app", "two");
    assert!(!machine.run(UP).contains("not sent"));
    assert_eq!(machine.shell("web", "cat /code/app /code/uploads/a"), "twophoto");

    machine.run("stack rollback shop --wait");
    assert_eq!(machine.shell("web", "cat /code/app /code/uploads/a"), "onephoto");
}

fn rollback_undoes_what_a_failed_migration_has_brought(machine: &Machine) {
    machine.write_services(&format!(
        "migrate: {{image: '{IMAGE}', command: 'false', restart: 'no', volumes: [./code:/code]}}, \
         web: {{<<: *quick, volumes: [./code:/code], \
               depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
    ));
    machine.write("code/app", "three");

    machine.try_run("up --send-files --rollback-on-failure").expect_err("the migration fails");

    assert_eq!(machine.shell("web", "cat /code/app"), "one");
}

fn changes_arrive_after_down(machine: &Machine) {
    machine.run("down");
    machine.write_services("renamed: {<<: *quick, volumes: [./code:/code]}");
    machine.write("code/app", "four");

    machine.run(UP);

    assert_eq!(machine.shell("renamed", "cat /code/app /code/uploads/a"), "fourphoto");
}

fn folder_with_data_stays_until_it_is_overwritten(machine: &Machine) {
    machine.shell("renamed", "echo rows >/code/app");
    assert!(!machine.run(UP).contains("is not sent"));

    machine.write("code/app", "five");
    let refusal = machine.try_run(UP).expect_err("the file is contested");
    assert_has(&refusal, "./code/app changed both here and on node m1");
    assert_eq!(machine.shell("renamed", "cat /code/app"), "rows");

    machine.run("up --send-files --overwrite code");
    assert_eq!(machine.shell("renamed", "cat /code/app /code/uploads/a"), "fivephoto");
}

fn user_of_the_container_reads_private_files(machine: &Machine) {
    machine.write(
        "Dockerfile",
        &format!("FROM {IMAGE}\nRUN echo app:x:7:7::/:/bin/sh >/etc/passwd\nUSER app"),
    );
    machine.write("key", "k");
    machine.write("keys/a", "a");
    for (name, mode) in [("key", 0o600), ("keys/a", 0o600), ("keys", 0o700)] {
        fs::set_permissions(machine.folder.path().join(name), PermissionsExt::from_mode(mode))
            .expect("it was written");
    }
    machine.write_services(
        "reader: {<<: *quick, image: reader, build: ., volumes: [./key:/key:ro, ./keys:/keys:ro]}",
    );

    machine.run("up --send-files --remove-orphans");

    assert_eq!(machine.shell("reader", "cat /key /keys/a; stat -c %a /key"), "ka600");
}
