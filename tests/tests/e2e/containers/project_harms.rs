//! A change that would lose or damage data stops before its first step, through every interface.

use std::{fs, process::Command};

use nix::sys::signal::Signal;

use super::project_machine::Machine;
use crate::{
    daemon::{eventually, swarmctl},
    dashboard::{Ui, confirm_action},
    docker_api,
    docker_engine::{COMMAND, IMAGE},
    volume_data::assert_has,
    volumes::await_output,
};

/// A database whose image declares the mounted path as a volume.
const DATABASE: &str = "<<: *quick, image: 'database:1', volumes: [data:/state]";

fn start_with_database() -> Machine {
    let machine = Machine::start();
    machine.engine.import("database:1", &format!("{COMMAND}\nVOLUME /state"));
    machine
}

/// Runs a command that must stop, and checks that `db` has kept its container. Returns the refusal.
#[track_caller]
fn refusal(machine: &Machine, line: &str) -> String {
    let before = machine.present_run("db");

    let refusal = machine.try_run(line).expect_err("it would do harm");

    assert_has(&refusal, "nothing was changed");
    assert_eq!(machine.engine.running("shop_db").map(|containers| containers.len()), Ok(1));
    assert_eq!(machine.present_run("db"), before);
    refusal
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn folder_that_an_outside_container_writes_to_is_not_mounted() {
    let machine = Machine::start();
    machine.write("pg/rows", "rows");
    let folder = machine.folder.path().join("pg").display().to_string();
    let outsider = format!("--name old-db-1 --network none --volume {folder}:/pg {IMAGE}");
    machine.engine.docker(&format!("run --detach {outsider}"));
    machine.write_services("db: {<<: *quick, volumes: [./pg:/pg]}");

    let refusal = machine.try_run("up").expect_err("it would be a second writer");

    assert_has(&refusal, "container old-db-1");
    assert_has(&refusal, "--accept second-writer");
    assert_eq!(machine.run("service ls -q"), "");
    assert_has(&machine.run("up --dry-run"), "container old-db-1");

    machine.run("up --accept second-writer");
    machine.write_services("db: {<<: *quick, volumes: [./pg:/pg], environment: [VERSION=2]}");
    machine.run("up");

    machine.engine.docker("rm --force old-db-1");
    let other_project = machine.try_run("-p store up").expect_err("it would be a third writer");
    assert_has(&other_project, "shop_db");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn folder_is_not_mounted_while_its_node_cannot_list_the_containers() {
    let machine = Machine::start();
    machine.write("pg/rows", "rows");
    machine.write_services("db: {<<: *quick}");
    machine.run("up");
    machine.write_services("db: {<<: *quick, volumes: [./pg:/pg]}");

    machine.engine.signal(Signal::SIGSTOP);
    let outcome = machine.try_run("up --resolve-image never --wait-timeout 20s");
    machine.engine.signal(Signal::SIGCONT);

    assert_has(
        &outcome.expect_err("the engine does not answer"),
        "cannot check whether another container writes",
    );
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn other_repository_with_the_same_folder_name_does_not_replace_a_project() {
    let machine = Machine::start();
    for owner in ["ann", "bob"] {
        let db =
            format!("{{image: '{IMAGE}', stop_signal: SIGKILL, environment: [OWNER={owner}]}}");
        machine.write(&format!("{owner}/shop/c.yml"), &format!("services: {{db: {db}}}"));
        let named = format!("{{name: shop, services: {{db: {db}}}}}");
        machine.write(&format!("{owner}/shop/deploy/c.yml"), &named);

        let script = format!("git init --quiet && git remote add origin git@forge:{owner}/shop");
        let folder = machine.folder.path().join(owner).join("shop");
        let status = Command::new("sh").args(["-c", &script]).current_dir(folder).status();
        assert!(status.expect("sh starts").success());
    }
    machine.run("-f ann/shop/c.yml up --detach");

    for file in ["bob/shop/c.yml", "bob/shop/deploy/c.yml"] {
        assert_has(&refusal(&machine, &format!("-f {file} up --detach")), "another Git repository");
    }

    machine.run("-f bob/shop/c.yml up --detach --accept project-namesake");
    machine.run("-f bob/shop/c.yml up --dry-run");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn missing_variable_empties_no_deployed_value() {
    let machine = Machine::start();
    let environment =
        "['URL=pg://${LOGIN:-app}:${PASSWORD}@db', TOKEN, 'NOTE=${NOTE:-}', 'NEVER=${NEVER}']";
    machine.write_services(&format!("db: {{<<: *quick, environment: {environment}}}"));
    machine.write(".env", "LOGIN=ann\nPASSWORD=planted\nTOKEN=planted\nNOTE=planted");
    machine.run("up");

    fs::remove_file(machine.folder.path().join(".env")).expect("it exists");
    let refusal = refusal(&machine, "up");

    assert_has(&refusal, "the variable PASSWORD is not set, so URL in its environment loses");
    assert_has(&refusal, "the variable TOKEN is not set, so TOKEN");
    assert!(!refusal.contains("planted") && !refusal.contains("NOTE"), "{refusal}");

    machine.write(".env", "PASSWORD=\nTOKEN=");
    machine.run("up");
    assert_eq!(machine.shell("db", "echo $URL$TOKEN$NOTE"), "pg://app:@db");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn missing_variable_opens_no_port_and_empties_no_file() {
    let machine = Machine::start();
    let keys = "ports: ['${ADDRESS}::80'], env_file: db.env, configs: [login]";
    let db = format!("{{image: '{IMAGE}', stop_signal: SIGKILL, {keys}}}");
    let login = "{content: 'password = ${IN_CONFIG}'}";
    let file = format!("{{name: shop, services: {{db: {db}}}, configs: {{login: {login}}}}}");
    machine.write("compose.yml", &file);
    machine.write("db.env", "PASSWORD=${IN_FILE}");
    let variables = "ADDRESS=127.0.0.1\nIN_CONFIG=planted\nIN_FILE=planted";
    machine.write(".env", variables);
    machine.run("up");

    for variable in ["ADDRESS", "IN_CONFIG", "IN_FILE"] {
        machine.write(".env", &variables.replace(variable, "OTHER"));

        let refusal = refusal(&machine, "up");

        assert_has(&refusal, &format!("the variable {variable} is not set, so"));
        assert_has(&refusal, "--accept variable-unset");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn second_replica_of_a_database_is_refused_by_every_interface() {
    let mut machine = start_with_database();
    let socket = machine.manager.socket().with_file_name("docker.sock");
    machine.manager.kill();
    machine.manager.spawn_with_words(&["--listen-docker-api", &socket.display().to_string()]);
    await_output(&machine.manager, "node ls", "READY");
    machine.write_services(&format!("db: {{{DATABASE}}}"));
    machine.run("up");

    for line in [
        "scale db=2",
        "up --no-recreate --scale db=2",
        "service scale shop_db=2",
        "service scale shop_db=2 --dry-run",
    ] {
        let refusal = refusal(&machine, line);
        assert_has(&refusal, "would write to the same files in volume shop_data");
        assert_has(&refusal, "--accept second-writer");
    }

    let service = docker_api::get(&socket, "/services/shop_db");
    let mut spec = service["Spec"].clone();
    spec["Mode"]["Replicated"]["Replicas"] = 2.into();
    let update = format!("POST /services/shop_db/update?version={}", service["Version"]["Index"]);
    let (_, answer) = docker_api::request(&socket, &update, &spec.to_string()).expect("an answer");
    assert_has(&answer, "`swarmctl service update`");

    let ui = Ui::start(swarmctl(&machine.manager.socket(), &["ui"]));
    ui.await_text("/services/shop_db/scale?replicas=2", "This change does harm");
    confirm_action(&ui, "/services/shop_db/scale?replicas=2");
    machine.manager.await_replicas("shop_db", "2/2");

    let status = machine.manager.cluster_status();
    assert_has(&status, "shop_db: its replicas can write to the same files");
    machine.run("scale db=3");

    machine.run("scale db=1");
    assert_has(&machine.try_run("rollback").expect_err("two writers"), "--accept second-writer");
    machine.run("scale db=2 --accept second-writer");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn new_replicas_share_a_store_only_with_allow_overlap() {
    let machine = start_with_database();
    let mount = "--mount source=rows,target=/state";
    let creation = format!("service create --name db --replicas 2 {mount} database:1");
    assert_has(&machine.try_run(&creation).expect_err("two writers"), "--allow-overlap");
    let unknown = creation.replace("database:1", "--detach 127.0.0.1:1/database:1");
    assert_has(&machine.try_run(&unknown).expect_err("no node can tell"), "cannot pull the image");

    let db = "{image: 'database:1', volumes: [rows:/state], deploy: {replicas: 2}}";
    machine.write("stack.yml", &format!("{{services: {{db: {db}}}, volumes: {{rows: }}}}"));
    let deployment = "stack deploy --resolve-image never -c stack.yml plain";
    assert_has(&machine.try_run(deployment).expect_err("two writers"), "allow_overlap");
    assert!(!machine.run("network ls").contains("plain_default"));

    machine.write_services(&format!("db: {{{DATABASE}, scale: 2}}"));
    assert_has(&machine.try_run("up").expect_err("two writers"), "allow_overlap");

    machine
        .write_services(&format!("db: {{{DATABASE}, scale: 2, x-swarm: {{allow_overlap: true}}}}"));
    machine.run("up");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn no_change_takes_the_data_from_a_path_unasked() {
    let machine = Machine::start();
    machine.write_services("db: {<<: *quick}");
    machine.run("up");
    machine.write_services("db: {<<: *quick, volumes: [data:/d]}");
    machine.run("up");

    let file = fs::read_to_string(machine.folder.path().join("compose.yml")).expect("a file");
    machine.write("compose.yml", &file.replace("data:", "rows:"));
    for line in ["up", "up --disposable", "rollback", "service rollback shop_db"] {
        assert_has(&refusal(&machine, line), "--leave-data shop_db");
    }

    let ui = Ui::start(swarmctl(&machine.manager.socket(), &["ui"]));
    for action in ["rollback", "restore?to=0"] {
        ui.await_text(&format!("/services/shop_db/{action}"), "This change does harm");
    }

    machine.run("service rollback shop_db --leave-data shop_db");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn mount_rm_leaves_only_the_data_that_it_names() {
    let machine = Machine::start();
    machine.write_services("db: {<<: *quick, volumes: [data:/d, ./logs:/logs]}");
    machine.run("up");
    let unmount = "service update shop_db --mount-rm /logs";

    let refusal = refusal(&machine, &format!("{unmount} --mount-add source=typo,target=/d"));

    assert_has(&refusal, "--leave-data shop_db");
    machine.run(unmount);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn disposable_project_leaves_its_data_without_a_flag() {
    let machine = Machine::start();

    for mounts in ["[data:/d]", "[]"] {
        machine.write_services(&format!("db: {{<<: *quick, volumes: {mounts}}}"));
        machine.run("up --disposable");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn automatic_rollback_keeps_a_volume_that_has_got_data() {
    let machine = Machine::start();
    machine.write_services("db: {<<: *quick, environment: [VERSION=1]}, web: {<<: *quick}");
    machine.run("up");

    let db = "db: {<<: *quick, environment: [VERSION=2], volumes: [data:/d], \
        command: [sh, -c, 'echo row >/d/rows; exec sleep 1000']}";
    let web = "web: {<<: *quick, depends_on: [db], command: 'false'}";
    machine.write_services(&format!("{db}, {web}"));
    let output = machine.try_run("up --rollback-on-failure").expect_err("web fails");

    assert_has(&output, "the rollback keeps volume shop_data at /d");
    eventually("the old version with the rows", || {
        let seen =
            machine.engine.try_shell(&machine.container("db"), "echo $VERSION $(cat /d/rows)")?;
        if seen.trim() == "1 row" { Ok(()) } else { Err(seen) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn empty_folder_and_file_with_settings_are_unmounted_without_a_flag() {
    let machine = Machine::start();
    machine.write("db.conf", "setting");

    for mounts in ["[./typo:/d, ./db.conf:/db.conf]", "[./data:/d]"] {
        machine.write_services(&format!("db: {{<<: *quick, volumes: {mounts}}}"));
        machine.run("up");
    }
}
