//! Scripts and files that were written for Compose.

use std::fs;

use super::project_machine::Machine;
use crate::{daemon::eventually, docker_engine::IMAGE, volume_data::assert_has};

const SERVER: &str = "<<: *quick, command: sleep 1000";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn docker_finds_the_current_container_by_what_ps_prints() {
    let machine = Machine::start();

    for version in ["old", "new"] {
        machine.write_services(&format!("db: {{{SERVER}, environment: [VERSION={version}]}}"));
        machine.run("up");

        let id = machine.run("ps -q db");
        for container in [id.trim(), "shop-db-1"] {
            assert_eq!(machine.engine.shell(container, "echo $VERSION").trim(), version);
        }
        assert_eq!(machine.run("ps --format {{.Names}}/{{.Service}}"), "shop-db-1/db\n");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn task_commands_accept_the_id_and_the_name_of_a_container() {
    let machine = Machine::start();
    machine.write_services(&format!("db: {{{SERVER}}}"));
    machine.run("up");
    machine.run("restart");

    let task_id = machine.run("stack ps shop -q --filter desired-state=running");
    let id = machine.container("db");
    for container in [&id, "shop-db-1"] {
        assert_eq!(machine.run(&format!("task inspect {container} --format {{{{.ID}}}}")), task_id);
    }
    assert_eq!(machine.run(&format!("task ls -q --filter id={id}")), task_id);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn name_that_another_container_has_is_left_to_it() {
    let machine = Machine::start();
    let other = machine.engine.docker(&format!("create --name shop-db-1 {IMAGE} true"));
    machine.write_services(&format!("db: {{{SERVER}, volumes: [data:/data]}}"));

    let said = machine.run("up");

    assert!(!said.contains("Warning"), "{said}");
    assert_eq!(machine.engine.inspect("shop-db-1")["Id"], other.trim());
    let name = machine.run("ps --format {{.Names}}");
    assert_eq!(machine.engine.inspect(name.trim())["State"]["Running"], true);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn cp_carries_a_large_file_and_a_folder_that_contains_the_destination() {
    let machine = Machine::start();
    // More than all buffers and credits hold.
    let large = "a line of a large file\n".repeat(400_000);
    machine.write("large", &large);
    machine.write("data/note", "note");
    machine.write_services(&format!("db: {{{SERVER}, volumes: [./data:/data]}}"));
    machine.run("up");

    machine.run("cp large db:/data/");
    machine.run("cp db:/data/large returned");
    machine.run("cp db:/data data/copy");

    let path = |name| machine.folder.path().join(name);
    for name in ["returned", "data/copy/large"] {
        assert!(fs::read_to_string(path(name)).expect("a copy") == large, "{name}");
    }
    assert_eq!(fs::read_dir(path("data/copy")).expect("a folder").count(), 2);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn long_form_of_a_bind_mount_creates_its_folder() {
    let machine = Machine::start();
    let mount = "{type: bind, source: ./data, target: /data}";
    machine.write_services(&format!("db: {{{SERVER}, volumes: [{mount}]}}"));

    machine.run("up");

    machine.shell("db", "echo row >/data/table");
    assert!(machine.folder.path().join("data/table").exists());
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn up_keeps_the_arguments_of_the_last_build_until_it_is_told_to_build() {
    let machine = Machine::start();
    machine.write("Dockerfile", &format!("FROM {IMAGE}\nARG V=default\nENV V=$V\n"));
    machine.write_project("compose.yml", "build: .");

    machine.run("build --build-arg V=given");
    machine.run("up");
    assert_eq!(machine.shell("web", "echo $V").trim(), "given");

    for command in ["up --build", "up"] {
        machine.run(command);
        assert_eq!(machine.shell("web", "echo $V").trim(), "default", "{command}");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn no_attach_shows_the_output_of_the_other_services() {
    let machine = Machine::start();
    let service = |word| format!("<<: *quick, restart: 'no', command: busybox echo {word}");
    machine.write_services(&format!(
        "a: {{{}}}, b: {{{}}}, c: {{{}, attach: false}}",
        service("apple"),
        service("banana"),
        service("cherry")
    ));

    let output = machine.run("up --no-attach b");

    assert_has(&output, "apple");
    assert!(!output.contains("banana") && !output.contains("cherry"), "{output}");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn service_follows_the_namespaces_of_its_owner_into_a_new_container() {
    let machine = Machine::start();
    let script = "readlink /proc/self/ns/ipc; readlink /proc/self/ns/pid";

    for version in [1, 2] {
        machine.write_services(&format!(
            "owner: {{{SERVER}, ipc: shareable, environment: [V={version}]}}, \
             guest: {{{SERVER}, ipc: 'service:owner', pid: 'service:owner'}}"
        ));
        machine.run("up");

        assert_eq!(machine.shell("guest", script), machine.shell("owner", script));
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn alias_of_a_stopped_service_leads_only_to_its_run() {
    let machine = Machine::start();
    machine.write_services(&format!(
        "api: {{<<: *quick, command: httpd -f -h /seed}}, client: {{{SERVER}}}"
    ));
    machine.run("up");
    machine.run("stop api");

    machine.run("run --detach --use-aliases api");

    let client = machine.container("client");
    let requests = "for n in $(seq 20); do timeout 2 wget -qO- api/file || exit 1; done";
    eventually("an answer to each request", || machine.engine.try_shell(&client, requests));
}
