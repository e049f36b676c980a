//! The containers of a project look like those of Compose: to users, to Traefik, and to Compose itself.

use std::{env, os::unix::fs::MetadataExt, path::Path, process::Command};

use super::project_machine::Machine;
use crate::{
    daemon::eventually, docker_api, docker_engine::IMAGE, network::within, routers::clients::get,
    volume_data::assert_has,
};

/// The keys of a service that serves its file system.
const SERVER: &str = "<<: *quick, command: httpd -f -h /";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn containers_have_their_names_mounts_and_networks() {
    let machine = Machine::start();

    name_passes_from_task_to_task_but_not_from_a_foreign_container(&machine);
    tmpfs_has_its_owner_and_a_command_its_user(&machine);
    service_follows_the_network_that_it_shares(&machine);
}

fn name_passes_from_task_to_task_but_not_from_a_foreign_container(machine: &Machine) {
    machine.write_services("web: {<<: *quick, container_name: front}");
    for line in ["up", "up --force-recreate"] {
        machine.run(line);
        assert_eq!(machine.container("web"), "front");
    }
    assert!(!machine.run("ps --no-trunc").contains("renamed"));

    let foreign = machine.engine.docker(&format!("create --name taken {IMAGE}"));
    machine.write_services("web: {<<: *quick, container_name: taken}");
    assert_has(&machine.run("up"), "shop_web: its container_name is taken");
    assert_eq!(machine.engine.inspect("taken")["Id"], foreign);
}

fn tmpfs_has_its_owner_and_a_command_its_user(machine: &Machine) {
    machine.write_services("web: {<<: *quick, tmpfs: '/scratch:exec,uid=7,mode=700'}");
    machine.run("up");

    assert_eq!(machine.run("exec -u 7 -w /scratch -e A=1 web busybox cp /bin/busybox echo"), "");
    assert_eq!(machine.shell("web", "/scratch/echo runs; stat -c %u /scratch/echo"), "runs\n7");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn copy_out_of_a_container_keeps_setuid_bits_only_with_archive() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick}");
    machine.run("up");
    machine.shell("web", ">/tool; busybox chmod 6755 /tool");

    machine.run("cp web:/tool plain");
    machine.run("cp -a web:/tool kept");

    let mode = |name| machine.folder.path().join(name).metadata().expect("a copy").mode() & 0o7777;
    assert_eq!([mode("plain"), mode("kept")], [0o755, 0o6755]);
}

fn service_follows_the_network_that_it_shares(machine: &Machine) {
    let deploy = |word: &str| {
        machine.write_services(&format!(
            "vpn: {{<<: *quick, environment: [WORD={word}], ports: ['8080:80']}}, \
             app: {{{SERVER}, network_mode: 'service:vpn'}}, other: {{{SERVER}}}"
        ));
        machine.run("up --remove-orphans");
    };
    let is_reached = || {
        let namespace = |service| {
            machine.engine.try_shell(&machine.container(service), "busybox readlink /proc/1/ns/net")
        };
        let shares = namespace("app")? == namespace("vpn")?;
        let reached = machine
            .engine
            .try_shell(&machine.container("app"), "wget -qO- other/seed/file vpn/seed/file");
        reached.and(if shares { Ok(()) } else { Err("another network".to_owned()) })
    };

    for word in ["one", "two"] {
        deploy(word);
        is_reached().expect("it has the network");
    }
    within(&machine.engine.network(), || get("10.77.0.1:8080", "/seed/file"))
        .expect("the port is open");

    machine.engine.docker(&format!("kill {}", machine.container("vpn")));
    eventually("the network of the same container", is_reached);

    machine.engine.docker(&format!("rm --force {}", machine.container("vpn")));
    eventually("the network of the next container", is_reached);
    assert_has(
        &machine.run("ps --all --no-trunc app"),
        "lost its network with the task of shop_vpn",
    );
}

#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_TRAEFIK: --include-ignored"]
fn traefik_serves_a_project_by_the_labels_of_its_containers() {
    let traefik = env::var("SWARM_TEST_TRAEFIK").expect("SWARM_TEST_TRAEFIK names Traefik");
    let machine = Machine::start();

    // The program needs the dynamic loader of this machine.
    const LOADER: &str = "/lib:/lib:ro, /lib64:/lib64:ro";

    // No label names a port or a service, so Traefik relies on `expose` and on the labels of Compose.
    let rule = "traefik.http.routers.site.rule=PathPrefix(`/`)";
    let deploy = |word: &str| {
        machine.write("site/word", word);
        machine.write_services(&format!(
            "traefik: {{<<: *quick, ports: ['8080:80', '8081:8080'], \
                 volumes: ['{traefik}:/traefik:ro', {LOADER}, '/var/run/docker.sock:/var/run/docker.sock:ro'], \
                 command: /traefik --api.insecure --providers.docker.exposedByDefault=false --entrypoints.web.address=:80}}, \
             web: {{{SERVER}, scale: 2, expose: [80], volumes: [./site:/site:ro], environment: [WORD={word}], \
                 labels: [traefik.enable=true, '{rule}']}}"
        ));
        machine.run("up");
    };
    let request = |address, path| within(&machine.engine.network(), || get(address, path));

    for word in ["one", "two"] {
        deploy(word);
        eventually("answers of both replicas", || {
            let answers = Vec::from_iter((0..4).map(|_| request("10.77.0.1:8080", "/site/word")));
            if answers.iter().all(|answer| answer.as_deref() == Ok(word)) {
                Ok(())
            } else {
                Err(format!("{answers:?}"))
            }
        });
    }
    assert_has(&request("10.77.0.1:8081", "/api/http/services").unwrap(), "web-shop@docker");

    // Other programs, such as Prometheus, read the exposed ports in the list of containers.
    let proxy = machine.engine.inspect(&machine.container("traefik"));
    let files = format!("/proc/{}/root", proxy["State"]["Pid"]);
    let socket = Path::new(&files).join("var/run/docker.sock");
    let listed = docker_api::get(&socket, "/containers/json").to_string();
    assert_eq!(
        listed.matches(r#""Ports":[{"PrivatePort":80,"Type":"tcp"}]"#).count(),
        2,
        "{listed}"
    );
}

#[test]
#[ignore = "long, and needs a Docker Engine and SWARM_TEST_COMPOSE: --include-ignored"]
fn stray_commands_of_compose_delete_no_data_and_add_no_unnoticed_writer() {
    let compose = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");
    let machine = Machine::start();
    let stray = |line: &str| {
        let mut command = Command::new(&compose);
        command.args(line.split(' ')).current_dir(machine.folder.path());
        command
            .env("DOCKER_HOST", machine.engine.host())
            .env("DOCKER_CONFIG", machine.folder.path());
        command.output().expect("Compose starts");
    };
    let writers = || machine.engine.docker("ps --quiet --filter volume=shop_data").lines().count();

    // Compose cannot start a container in the network of the project, but it can on the default bridge.
    for (keys, expected_writers) in [("", 1), ("network_mode: bridge", 2)] {
        machine.write_services(&format!("db: {{<<: *quick, volumes: [data:/data], {keys}}}"));
        machine.run("up");
        machine.shell("db", "echo row >/data/rows");
        let container = machine.container("db");

        stray("up --detach");
        assert_eq!(writers(), 1, "the name of Compose's container is taken");

        // With this flag, Compose names its container `shop_db_1`.
        stray("--compatibility up --detach");
        assert_eq!(writers(), expected_writers);
        if expected_writers > 1 {
            assert_has(
                &machine.run("service explain shop_db"),
                "outside the cluster, also has volume shop_data open",
            );
        }

        stray("down --volumes --remove-orphans");
        assert_eq!(machine.container("db"), container);
        assert_eq!(machine.shell("db", "cat /data/rows"), "row");
    }
}
