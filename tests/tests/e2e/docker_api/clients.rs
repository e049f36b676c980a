//! Real clients: the scripts in `tests/clients/`, and Prometheus.

use std::{
    env, fs,
    process::{Child, Command, Stdio},
};

use super::{Hosts, get};
use crate::{
    daemon::{binary, eventually},
    docker_engine::IMAGE,
    metrics,
    network::within,
};

/// Runs a script with the addresses of the hosts, and with these values of `DOCKER_HOST`.
fn run(interpreter: &str, script: &str, hosts: &Hosts, sockets: Vec<String>) {
    let binaries = binary("swarmctl").parent().expect("a folder").display();
    let mut command = Command::new(interpreter);
    command
        .arg(format!("{}/clients/{script}", env!("CARGO_MANIFEST_DIR")))
        .env("PATH", format!("{binaries}:{}", env::var("PATH").unwrap_or_default()))
        .envs([("IMAGE", IMAGE), ("DOCKER_HOST", &sockets[0]), ("ADDR", &hosts.network.host(0))]);
    for (host, (name, socket)) in ["FIRST", "SECOND"].into_iter().zip(&sockets).enumerate() {
        command.env(name, socket).env(format!("{name}_ADDR"), hosts.network.host(host));
        command.env(format!("{name}_NETNS"), hosts.network.file(host));
    }
    let output = command.output().expect("it starts");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

fn run_on_nodes(interpreter: &str, script: &str, count: usize) {
    let hosts = Hosts::with_nodes(count);
    run(interpreter, script, &hosts, hosts.nodes.iter().map(|node| node.host()).collect());
}

fn run_on_engines(script: &str) {
    let hosts = Hosts::with_engines(2);
    run("bash", script, &hosts, hosts.engines.iter().map(|engine| engine.host()).collect());
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn commands_of_the_docker_cli_work() {
    run_on_nodes("bash", "commands.sh", 2);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn same_commands_work_on_a_swarm_of_engines() {
    run_on_engines("commands.sh");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn docker_sdk_for_python_works() {
    run_on_nodes("python3", "sdk.py", 1);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn guide_moves_a_swarm_to_swarmd_and_back() {
    run_on_engines("migration.sh");
}

/// Ends its process when it is dropped.
struct Prometheus(Child);

impl Drop for Prometheus {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn prometheus_discovers_nodes_services_and_tasks() {
    let hosts = Hosts::cluster();
    let (manager, namespace) = (&hosts.nodes[0], hosts.network.file(0));
    manager.docker("network create -d overlay --subnet 10.8.0.0/24 front");
    manager.docker(&format!(
        "service create --detach --no-resolve-image --name web --label team=a --network front --mode global {IMAGE}"
    ));
    let job = |role| {
        let host = manager.host();
        format!(
            "- {{job_name: {role}, dockerswarm_sd_configs: [{{host: '{host}', role: {role}, refresh_interval: 1s}}]}}\n"
        )
    };
    let folder = manager.socket().with_file_name("");
    let jobs = ["nodes", "services", "tasks"].map(job).concat();
    fs::write(folder.join("prometheus.yml"), format!("scrape_configs:\n{jobs}")).expect("a file");
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", namespace.display())).current_dir(folder).stderr(Stdio::null());
    command.args(["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data"]);
    let _prometheus = Prometheus(command.spawn().expect("prometheus is installed"));
    eventually("the targets of Prometheus", || {
        let is_up =
            || std::net::TcpStream::connect("127.0.0.1:9090").map_err(|error| error.to_string());
        within(&namespace, is_up)?;
        let page = within(&namespace, || metrics::ask("127.0.0.1:9090", "GET /api/v1/targets"));
        let wanted = [
            (r#""__address__":"10.77.0.1:80""#, 1),
            (r#""__address__":"10.77.0.2:80""#, 1),
            (r#""__address__":"10.8.0."#, 3),
            (r#""__meta_dockerswarm_service_label_team":"a""#, 3),
            (r#""__meta_dockerswarm_task_state":"running""#, 2),
        ];
        if wanted.iter().all(|(text, count)| page.matches(text).count() == *count) {
            Ok(())
        } else {
            Err(page)
        }
    });
    let network = get(&manager.socket(), "/networks/front?verbose=true");
    let lists = [&network["Peers"], &network["Services"]["web"]["Tasks"]];
    assert_eq!(lists.map(|list| list.as_array().map(Vec::len)), [Some(2); 2], "{network}");
}
