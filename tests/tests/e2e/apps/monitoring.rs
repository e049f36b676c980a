//! The monitoring project of the manual, from a fault of a node to the delivered alert.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use super::site::archive;
use crate::{
    checks::require,
    daemon::{Daemon, Place, eventually, swarmctl},
    docker_engine::{Engine, IMAGE},
    routers::Hosts,
    swarm::invitation,
    volumes::await_output,
};

const PROJECT: &str = include_str!("../../../../docs/examples/monitoring/compose.yaml");
const SETTINGS: &str = include_str!("../../../../docs/examples/monitoring/prometheus.yml");
const RULES: &str = include_str!("../../../../docs/examples/alerts.yml");

/// Two replicas with metrics, and a webhook that prints what it gets.
const APPLICATION: &str = "
services:
  api:
    image: IMAGE
    command: sh -c 'echo orders 1 >/metrics; exec busybox httpd -f -p 8000 -h /'
    ports: [8000:8000]
    networks: [default, metrics]
    deploy: {replicas: 2, labels: {prometheus.port: '8000'}}
  hook:
    image: IMAGE
    command: busybox nc -ll -p 80 -e sh -c 'busybox timeout 1 cat >/proc/1/fd/1; echo >/proc/1/fd/1'
    networks: [monitoring_default]
networks:
  metrics: {external: true}
  monitoring_default: {external: true}
";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn alert_about_an_unreachable_node_is_delivered() {
    let hosts = start_cluster();
    let manager = hosts.manager();
    let folder = manager.state().with_file_name("monitoring");
    write_projects(&folder);
    let run = |line: &str| run_in(&folder, manager, line);

    run("up -d --send-files --resolve-image never").expect("the example is valid");
    run("-p shop -f shop.yaml up -d --resolve-image never").expect("the application is valid");
    eventually("the metrics of three nodes and two replicas", || {
        let targets = run("exec prometheus promtool query instant http://localhost:9090 up")?;
        require(targets.matches("=> 1").count() == 5, targets)
    });
    run("exec alertmanager amtool --alertmanager.url=http://localhost:9093 alert add Test")
        .expect("it is accepted");

    await_output(manager, "node inspect h2", "between its address 10.77.0.99 and other nodes");
    assert_eq!(manager.swarmctl("node ls").matches("cut off").count(), 1);
    await_output(manager, "service logs shop_hook", "h2 is cut off");

    let sockets = fs::metadata(hosts.nodes[1].state().join("worker/sockets")).expect("a folder");
    assert_eq!(sockets.permissions().mode() & 0o077, 0, "users of the host cannot enter it");
}

/// All tasks run on the worker `h1`. The worker `h2` advertises an address that nobody has.
fn start_cluster() -> Hosts {
    let mut hosts = Hosts::without_nodes(Engine::on);
    import_images(&hosts.engines[1]);

    for host in 0..hosts.engines.len() {
        let mut flags = vec![format!("--listen-metrics={}:9324", hosts.network.host(host))];
        if let Some(manager) = hosts.nodes.first() {
            flags.extend(invitation(manager, "worker"));
        }
        if host == 2 {
            flags.push("--advertise-remote-api=10.77.0.99:4242".to_owned());
        }

        let mut node = Daemon::at(Place { metrics: false, ..hosts.place(host) });
        node.spawn_with_words(&flags);
        hosts.nodes.push(node);
        await_output(hosts.manager(), &format!("node inspect h{host}"), "READY");
    }

    hosts.manager().swarmctl("node pause h0");
    hosts.manager().swarmctl("node pause h2");
    hosts
}

/// Gives Debian's programs the names, the user and the commands of the official images.
fn import_images(engine: &Engine) {
    let files = archive("pack-prometheus").display().to_string();
    let images = PROJECT.lines().filter_map(|line| line.trim().strip_prefix("image: "));

    for (image, program) in images.zip(["prometheus", "alertmanager"]) {
        let storage = if program == "prometheus" { "storage.tsdb.path" } else { "storage.path" };
        let words = [
            format!("/bin/{program}"),
            format!("--config.file=/etc/{program}/{program}.yml"),
            format!("--{storage}=/{program}"),
        ];
        let entrypoint = format!("--change=ENTRYPOINT {words:?}");

        engine
            .try_words(&["import", "--change=USER 65534:65534", &entrypoint, &files, image])
            .expect("an image");
    }
}

/// Only the delays differ from the example.
fn write_projects(folder: &Path) {
    fs::create_dir(folder).expect("a folder");

    for (name, text) in [
        ("compose.yaml", PROJECT),
        ("prometheus.yml", &SETTINGS.replace("15s", "2s")),
        ("../alerts.yml", &RULES.replace("for: 2m", "for: 0s")),
        (".env", "ALERT_URL=http://hook/"),
        ("shop.yaml", &APPLICATION.replace("IMAGE", IMAGE)),
    ] {
        fs::write(folder.join(name), text).expect("a file");
    }
}

fn run_in(folder: &Path, manager: &Daemon, line: &str) -> Result<String, String> {
    let mut command = swarmctl(&manager.socket(), &Vec::from_iter(line.split(' ')));
    let output = command
        .current_dir(folder)
        .env("DOCKER_HOST", "unix:///nonexistent")
        .output()
        .expect("swarmctl starts");

    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}
