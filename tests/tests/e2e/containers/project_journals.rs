//! The journal beside a singly mounted file lies in the container, and still outlasts that container.

use super::project_machine::Machine;
use crate::volumes::await_output;

const BACKUP: &str =
    "cluster backup --volumes --stop --require-complete --passphrase-file pass saved";
const RESTORE: &str = "volume restore --replace --passphrase-file pass saved";

/// Deploys a service whose file `/app/db` has a journal with the text `rows`.
fn deploy_with_journal(up: &str) -> Machine {
    let machine = Machine::start();
    machine.write("pass", "secret");
    machine.write("db", "tables");
    machine.write("compose.override.yml", "x-swarm: {files: {./db: data}}");
    machine.write_services("web: {<<: *quick, volumes: [./db:/app/db]}");

    machine.run(up);
    machine.shell("web", "printf rows >/app/db-wal; chown 7:8 /app/db-wal; touch /old");
    machine
}

/// Returns the journal and its owner. In the first container, the line `old` precedes them.
#[track_caller]
fn journal_in_container(machine: &Machine) -> String {
    let script =
        "test -e /old && echo old; cat /app/db-wal && busybox stat -c ' %u:%g' /app/db-wal";
    machine.shell("web", &format!("({script}) 2>/dev/null; true"))
}

fn assert_journal_outlasts_its_containers(up: &str) {
    let machine = deploy_with_journal(up);

    machine.run(&format!("{up} --force-recreate"));
    assert_eq!(journal_in_container(&machine), "rows 7:8");

    machine.shell("web", "printf ,more >>/app/db-wal");
    machine.run("down");
    machine.run(up);
    assert_eq!(journal_in_container(&machine), "rows,more 7:8");

    machine.run(BACKUP);
    machine.shell("web", "printf mistake >/app/db-wal; touch /old");
    machine.run(RESTORE);
    assert_eq!(journal_in_container(&machine), "rows,more 7:8");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn journal_of_a_file_on_the_node_outlasts_its_containers() {
    assert_journal_outlasts_its_containers("up");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn journal_of_a_sent_file_outlasts_its_containers() {
    assert_journal_outlasts_its_containers("up --send-files");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn start_gets_the_rows_that_a_run_has_left_in_its_journal() {
    let machine = deploy_with_journal("up");
    machine.write("append", "printf ,run >>/app/db-wal");
    machine.run("stop");

    machine.run("run --rm -T --volume ./append:/append:ro web sh /append");
    machine.run("start");

    assert_eq!(journal_in_container(&machine), "old\nrows,run 7:8");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn file_that_an_operator_has_replaced_gets_no_old_journal() {
    let machine = deploy_with_journal("up");

    // The engine cannot delete a file in the container that is kept, so its journal is emptied.
    for (stop, start, expected) in [("stop", "start", "old\n 7:8"), ("down", "up", "")] {
        machine.shell("web", "printf rows >/app/db-wal");
        machine.run(stop);
        machine.write("db", &format!("restored by hand after {stop}"));
        machine.run(start);

        assert_eq!(journal_in_container(&machine), expected, "after {stop}");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn journal_follows_a_project_folder_that_moves_while_its_service_runs() {
    let machine = Machine::start();
    machine.write("old/db", "tables");
    machine.write_services("web: {<<: *quick, volumes: [./db:/app/db]}");
    machine.rename("compose.yml", "old/compose.yml");
    machine.run("-f old/compose.yml up");
    machine.shell("web", "printf rows >/app/db-wal; chown 7:8 /app/db-wal; touch /old");

    machine.rename("old", "new");
    machine.run("-f new/compose.yml up");

    assert_eq!(journal_in_container(&machine), "rows 7:8");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn file_that_has_taken_the_path_of_a_mounted_one_gets_no_journal() {
    let machine = deploy_with_journal("up");

    machine.rename("db", "db.old");
    machine.write("db", "other tables");
    machine.run("up --force-recreate");

    assert_eq!(journal_in_container(&machine), "");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn task_shows_why_its_journal_is_not_saved() {
    let machine = deploy_with_journal("up");
    machine.shell("web", "busybox truncate -s 5G /app/db-wal");

    machine.engine.docker(&format!("kill {}", machine.container("web")));

    await_output(&machine.manager, "service ps shop_web --no-trunc", "at most 4 GiB");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn journal_follows_its_file_into_a_mounted_folder() {
    let machine = Machine::start();
    machine.write("d/db", "tables");
    machine.write_services("web: {<<: *quick, volumes: [./d/db:/app/db]}");
    machine.run("up");
    machine.shell("web", "printf rows >/app/db-wal; chown 7:8 /app/db-wal");

    machine.write_services("web: {<<: *quick, volumes: [./d:/app]}");
    machine.run("up");
    assert_eq!(journal_in_container(&machine), "rows 7:8");

    machine.shell("web", "printf ,more >>/app/db-wal");
    machine.run("up --force-recreate");
    assert_eq!(journal_in_container(&machine), "rows,more 7:8");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn run_that_mounts_one_file_leaves_the_journal_of_its_service() {
    let machine = Machine::start();
    machine.write("d/db", "tables");
    machine.write_services("web: {<<: *quick, volumes: [./d:/app]}");
    machine.run("up");
    machine.shell("web", "printf rows >/app/db-wal; chown 7:8 /app/db-wal");

    machine.run("run --rm -v ./d/db:/db web true");

    assert_eq!(journal_in_container(&machine), "rows 7:8");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn journal_follows_a_file_that_is_moved_into_a_mounted_folder() {
    let machine = deploy_with_journal("up");

    machine.write("d/other", "");
    machine.rename("db", "d/db");
    machine.write("compose.override.yml", "{}");
    machine.write_services("web: {<<: *quick, volumes: [./d:/app]}");
    machine.run("up --leave-data web");

    assert_eq!(journal_in_container(&machine), "rows 7:8");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn journal_that_is_mounted_itself_stays_in_its_file() {
    let machine = Machine::start();
    machine.write("db", "tables");
    machine.write("db-wal", "rows");
    machine.write_services("web: {<<: *quick, volumes: [./db:/app/db, ./db-wal:/app/db-wal]}");
    machine.run("up");

    machine.run("up --force-recreate");

    assert_eq!(machine.shell("web", "cat /app/db-wal"), "rows");
}
