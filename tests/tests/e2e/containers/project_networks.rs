//! A project joins an external network that exists only in the Docker engine of a node, and a stack obeys the limits of
//! its ports and networks.

use std::{env, process::Command};

use super::project_machine::Machine;
use crate::{
    daemon::eventually, docker_engine::IMAGE, network::within, operators::Context,
    routers::clients::get, volume_data::assert_has,
};

const PROXY_NETWORK: &str = "networks: {proxy: {external: true}}";
const NETWORK_WITH_DOT: &str = "networks: {proxy: {external: true, name: shared.proxy}}";

fn write_shop(machine: &Machine) {
    let server = format!("image: '{IMAGE}', command: httpd -f -h /, stop_signal: SIGKILL");
    let services = format!("web: {{{server}, networks: [default, proxy]}}, db: {{{server}}}");

    machine.write(
        "compose.yml",
        &format!("{{name: shop, services: {{{services}}}, {PROXY_NETWORK}}}"),
    );
}

/// Creates the network `proxy`, with a server named `neighbour` in it.
fn start_neighbour(machine: &Machine) {
    machine.engine.docker("network create proxy");
    machine
        .engine
        .docker(&format!("run --detach --name neighbour --network proxy {IMAGE} httpd -f -h /"));
}

#[track_caller]
fn assert_connected(machine: &Machine) {
    for name in ["web", "shop-web-1"] {
        let request = format!("wget -qO- {name}/seed/file");
        eventually(name, || machine.engine.try_shell("neighbour", &request));
    }
    for name in ["neighbour", "db"] {
        let request = format!("wget -qO- {name}/seed/file");
        eventually(name, || machine.engine.try_shell(&machine.container("web"), &request));
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn network_of_the_engine_is_joined_by_name_and_never_created_or_removed() {
    let machine = Machine::start();
    write_shop(&machine);
    assert_has(&machine.try_run("up -d").expect_err("no network"), "network does not exist");

    start_neighbour(&machine);
    Context::create(&machine.manager, machine.folder.path(), "deployer", "");
    assert_has(&machine.run_as("deployer", "up -d").expect_err("a deployer"), "as an admin");

    assert_has(&machine.run("up --dry-run"), "join network proxy");
    assert_has(&machine.run("up -d"), "because the Docker engine of that node has its external");
    assert_connected(&machine);

    // The deployer changes nothing, and may not bring another service into the network.
    machine.run_as("deployer", "up -d --resolve-image never").expect("an unchanged project");
    machine.run_as("deployer", "-p other up -d").expect_err("a deployer");

    // The same container finds a new network of that name.
    let id = machine.engine.inspect(&machine.container("web"))["Id"].clone();
    machine.run("stop");
    machine.engine.docker("rm --force neighbour");
    machine.engine.docker("network rm proxy");
    assert_has(&machine.try_run("up -d").expect_err("it is gone"), "docker network create");

    start_neighbour(&machine);
    machine.run("start");
    assert_connected(&machine);
    assert_eq!(machine.engine.inspect(&machine.container("web"))["Id"], id);

    machine.engine.docker("rm --force neighbour");
    machine.run("down");
    assert_has(&machine.engine.docker("network ls"), "proxy");
}

#[test]
#[ignore = "long, and needs a Docker Engine, SWARM_TEST_COMPOSE and SWARM_TEST_TRAEFIK: --include-ignored"]
fn projects_behind_a_shared_proxy_move_from_compose_one_at_a_time_and_back() {
    let machine = Machine::start();
    machine.engine.docker("network create shared.proxy");
    write_traefik(&machine);
    compose(&machine, "-f edge/compose.yml up --detach");

    for site in ["blog", "wiki"] {
        write_site(&machine, site);
        compose(&machine, &format!("-f {site}/compose.yml up --detach"));
    }
    await_sites(&machine);

    for project in ["blog", "wiki", "edge"] {
        compose(&machine, &format!("-f {project}/compose.yml down"));
        machine.run(&format!("-f {project}/compose.yml up --detach"));
        await_sites(&machine);
    }

    for project in ["edge", "blog", "wiki"] {
        machine.run(&format!("-f {project}/compose.yml down"));
        compose(&machine, &format!("-f {project}/compose.yml up --detach"));
        await_sites(&machine);
    }
}

#[track_caller]
fn compose(machine: &Machine, line: &str) {
    let program = env::var_os("SWARM_TEST_COMPOSE").expect("SWARM_TEST_COMPOSE names Compose");
    let mut command = Command::new(program);
    command.args(line.split(' ')).current_dir(machine.folder.path());
    command.env("DOCKER_HOST", machine.engine.host()).env("DOCKER_CONFIG", machine.folder.path());

    let output = command.output().expect("Compose starts");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

fn write_traefik(machine: &Machine) {
    let traefik = env::var("SWARM_TEST_TRAEFIK").expect("SWARM_TEST_TRAEFIK names Traefik");
    let socket = machine.engine.socket();

    // The program needs the dynamic loader of this machine.
    let volumes = format!(
        "['{traefik}:/traefik:ro', /lib:/lib:ro, /lib64:/lib64:ro, '{}:/var/run/docker.sock']",
        socket.display()
    );
    let command =
        "/traefik --providers.docker.exposedByDefault=false --entrypoints.web.address=:80";
    let service = format!(
        "{{image: '{IMAGE}', stop_signal: SIGKILL, command: {command}, ports: ['8080:80'], \
         volumes: {volumes}, networks: [proxy]}}"
    );
    machine.write(
        "edge/compose.yml",
        &format!("{{services: {{traefik: {service}}}, {NETWORK_WITH_DOT}}}"),
    );
}

/// Writes a project that serves a page from a volume. The blog has a second network. The wiki has a published port,
/// and no label that names its network.
fn write_site(machine: &Machine, site: &str) {
    let (keys, network_label) = match site {
        "blog" => ("networks: [default, proxy]", "traefik.docker.network=shared.proxy"),
        _ => ("networks: [proxy], ports: ['8081:80']", "unused=true"),
    };
    let rule = format!("traefik.http.routers.{site}.rule=PathPrefix(`/{site}`)");
    let script = format!("echo started >>/data/{site}; exec httpd -f -h /data");

    let service = format!(
        "{{image: '{IMAGE}', stop_signal: SIGKILL, container_name: {site}, expose: [80], {keys}, \
         command: [sh, -c, '{script}'], volumes: ['data:/data'], \
         labels: [traefik.enable=true, {network_label}, '{rule}']}}"
    );
    let file =
        format!("{{services: {{web: {service}}}, volumes: {{data: {{}}}}, {NETWORK_WITH_DOT}}}");
    machine.write(&format!("{site}/compose.yml"), &file);
}

#[track_caller]
fn await_sites(machine: &Machine) {
    for path in ["/blog", "/wiki"] {
        eventually(path, || {
            let page = within(&machine.engine.network(), || get("10.77.0.1:8080", path))?;
            if page.starts_with("started") { Ok(()) } else { Err(page) }
        });
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn stack_obeys_the_address_of_a_port_and_a_disabled_network() {
    let machine = Machine::start();
    let deploy = |port: &str| {
        machine.write_services(&format!(
            "db: {{<<: *quick, command: httpd -f -p 5432 -h /, ports: ['{port}']}}, \
             alone: {{<<: *quick, command: sleep 1000, network_mode: none}}"
        ));
        machine.run("stack deploy -c compose.yml --wait --resolve-image never shop");
    };

    deploy("0.0.0.0:5432:5432");
    deploy("127.0.0.1:5432:5432");

    let bindings = machine.engine.docker(&format!("port {}", machine.container("db")));
    assert_eq!(bindings.trim(), "5432/tcp -> 127.0.0.1:5432");
    assert_eq!(machine.shell("alone", "ls /sys/class/net").trim(), "lo");
}
