//! Second deployments of a project: after a failure, with another profile, and with new folders.

use std::fs;

use super::project_machine::Machine;
use crate::{docker_engine::IMAGE, volume_data::assert_has};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn project_follows_the_changes_of_its_user() {
    let machine = Machine::start();

    port_passes_to_another_profile(&machine);
    other_profile_outlasts_down(&machine);
    down_ignores_a_profile_only_without_files(&machine);
    edited_file_replaces_a_task_and_a_new_dependency_does_not(&machine);
    failed_migration_runs_once(&machine);
    replaced_folder_and_namesake_are_noticed(&machine);
    undone_scaling_is_reported(&machine);
    run_can_have_the_image_that_was_just_built(&machine);
    equal_builds_are_built_and_sent_once(&machine);
    new_folder_belongs_to_the_user_of_the_container(&machine);
    rollback_names_the_folder_that_it_leaves(&machine);
    failed_update_is_tried_again(&machine);
    volume_of_one_service_is_replaced_and_deleted(&machine);
    other_project_is_offered_only_if_it_had_this_folder(&machine);
    deleted_volume_is_not_said_to_stay(&machine);
}

fn port_passes_to_another_profile(machine: &Machine) {
    let keys = "<<: *quick, ports: ['8080:80']";
    machine.write_services(&format!(
        "one: {{{keys}, profiles: [a]}}, two: {{{keys}, profiles: [b]}}, web: {{<<: *quick}}"
    ));
    machine.run("--profile a up");

    let error = machine.try_run("--profile b up").expect_err("the port is taken");
    assert_has(&error, "`swarmctl down shop_one`");

    machine.run("down shop_one");
    assert_has(&machine.run("--profile b up"), "Keeping service shop_web");
}

fn other_profile_outlasts_down(machine: &Machine) {
    assert_has(
        &machine.run("--profile a down"),
        "Keeping the services of other profiles: shop_two",
    );

    let listed = machine.run("ps");
    assert!(listed.contains("shop_two") && !listed.contains("shop_web"), "{listed}");
}

fn down_ignores_a_profile_only_without_files(machine: &Machine) {
    let down = "-p shop --profile a down";
    machine.write("compose.yml", "services: [");
    machine.try_run(down).expect_err("the file is damaged");

    fs::remove_file(machine.folder.path().join("compose.yml")).expect("it exists");
    assert_has(&machine.try_run("down").expect_err("no project is named"), "`swarmctl -p NAME ");
    let refusal =
        machine.try_run("-p shop --profile a stop").expect_err("the profiles are unknown");
    assert_has(&refusal, "no such file in this folder");
    assert_has(&machine.run(down), "--profile is ignored");

    assert_eq!(machine.run("service ls -q"), "");
}

fn edited_file_replaces_a_task_and_a_new_dependency_does_not(machine: &Machine) {
    machine.write_services(
        "web: {<<: *quick, volumes: [./web.conf:/web.conf], depends_on: [api]}, api: {<<: *quick}",
    );
    let deploy = |text| {
        machine.write("web.conf", text);
        machine.run("up --remove-orphans")
    };
    deploy("one");

    assert_has(&deploy("one"), "Keeping service shop_web");
    assert_has(&deploy("two"), "shop_web: gets new tasks (a file that it mounts was edited)");

    machine.run("down api");
    assert_has(&deploy("two"), "Keeping service shop_web");
}

fn replaced_folder_and_namesake_are_noticed(machine: &Machine) {
    let clone_and_deploy = |folder: &str, mode: &str| {
        fs::remove_dir_all(machine.folder.path().join(folder)).ok();
        machine.write(&format!("{folder}/site/page"), "");
        let file = format!("{folder}/compose.yml");
        machine.write_project(&file, &format!("image: '{IMAGE}', volumes: [./site:/site:{mode}]"));
        machine.run(&format!(
            "-f {file} up --remove-orphans --accept project-namesake --leave-data web"
        ))
    };
    clone_and_deploy("a/shop", "ro");

    assert_has(&clone_and_deploy("a/shop", "ro"), "a folder that it mounts was replaced");
    assert_has(&clone_and_deploy("b/shop", "rw"), "the project shop was last deployed from");

    let with_data = clone_and_deploy("b/shop", "rw");
    assert_has(&with_data, "its running tasks still have the old folder");
    assert_has(&with_data, "Keeping service shop_web");
}

fn run_can_have_the_image_that_was_just_built(machine: &Machine) {
    machine.write_project("compose.yml", "build: ./app");
    machine.write("app/Dockerfile", &format!("FROM {IMAGE}\nCOPY schema /\n"));
    machine.write("app/schema", "old schema");
    machine.run("up");
    machine.write("app/schema", "new schema");
    machine.run("build");

    assert_has(&machine.run("run web cat /schema"), "new schema");

    machine.write("app/schema", "third schema");
    assert_has(&machine.run("run --build web cat /schema"), "third schema");
}

fn equal_builds_are_built_and_sent_once(machine: &Machine) {
    machine
        .write("twins.yml", "{name: twins, services: {web: {build: app}, worker: {build: app}}}");

    let said = machine.run("-f twins.yml create");

    assert_eq!(said.matches("Building twins-").count(), 1, "{said}");
    assert_eq!(said.matches("Pushed twins-").count(), 1, "{said}");
    assert_has(&machine.run("image ls"), "twins-worker");
    assert_has(&machine.engine.docker("image ls"), "twins-worker");
    machine.run("-f twins.yml down");
}

fn undone_scaling_is_reported(machine: &Machine) {
    machine.write_services("web: {<<: *quick}");
    machine.run("up --scale web=2 --leave-data web");

    assert_has(&machine.run("up"), "shop_web: goes from 2 to 1 replicas");
}

fn failed_migration_runs_once(machine: &Machine) {
    machine.write_services(&format!(
        "migrate: {{image: '{IMAGE}', command: 'false'}}, \
         web: {{<<: *quick, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
    ));

    machine.try_run("up --remove-orphans").expect_err("the migration fails");

    assert_eq!(machine.run("ps --all --quiet migrate").lines().count(), 1);
}

fn new_folder_belongs_to_the_user_of_the_container(machine: &Machine) {
    machine.write_services("web: {<<: *quick, user: '1000', volumes: [./new/storage:/storage]}");

    machine.run("up --remove-orphans");

    assert_eq!(machine.shell("web", "stat -c %u /storage"), "1000");
}

/// The previous step has added the mount.
fn rollback_names_the_folder_that_it_leaves(machine: &Machine) {
    let output = machine.try_run("stack rollback shop --dry-run").expect_err("it leaves data");

    assert_has(&output, "/storage no longer has its data, which stays behind in /");
}

fn failed_update_is_tried_again(machine: &Machine) {
    let command = "sh -c 'test -e /storage/ready && exec sleep 1000'";
    machine.write_services(&format!(
        "web: {{<<: *quick, restart: always, command: {command}, volumes: [./new/storage:/storage]}}"
    ));
    machine.try_run("up").expect_err("the file is missing");
    machine.run("stop");
    machine.write("new/storage/ready", "");

    machine.run("start");

    assert_has(&machine.run("up"), "Keeping service shop_web");
}

fn volume_of_one_service_is_replaced_and_deleted(machine: &Machine) {
    machine.write_services(
        "db: {<<: *quick, volumes: [/own, data:/shared]}, web: {<<: *quick, volumes: [data:/shared]}",
    );
    machine.run("up --leave-data web");
    machine.shell("web", "echo row >/shared/rows");
    machine.run("volume export shop_data --output data.tar");
    machine.run("volume import shop_data --input data.tar --replace");

    let output = machine.run("down -v --yes db");

    assert_has(&output, "Removing volume shop_db_own-");
    assert_has(&output, "volume shop_data stays, because shop_web uses it");
    assert_has(&output, "volume shop_data.before-");
    assert_has(&machine.run("ps"), "shop_web");
}

fn other_project_is_offered_only_if_it_had_this_folder(machine: &Machine) {
    let keys = format!("image: '{IMAGE}', volumes: [data:/data]");
    let deploy = |name: &str, flags: &str| {
        machine.write_project(&format!("{name}/compose.yml"), &keys);
        machine.run(&format!("-p {name} -f {name}/compose.yml up{flags}"))
    };
    deploy("old", "");
    machine.run("-p old down");
    assert!(!deploy("unrelated", " --dry-run").contains("starts empty"));

    machine.rename("old", "moved");
    assert_has(&deploy("moved", " --dry-run"), "the project old of this folder has its data");
}

fn deleted_volume_is_not_said_to_stay(machine: &Machine) {
    machine.engine.import("app:1", "VOLUME /declared");
    machine.write_project("compose.yml", "image: 'app:1'");
    machine.run("up --leave-data web");

    let output = machine.run("down -v --yes");

    assert!(output.contains("Removing volume") && !output.contains("stays in"), "{output}");
}
