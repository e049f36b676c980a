//! A container of `docker run` keeps its published ports in a network of the cluster.

use std::{path::PathBuf, process::Command};

use super::server::{CLIENT, SERVER, Server};
use crate::{
    checks::require, daemon::eventually, docker_engine::IMAGE, network::within, released::Version,
    routers::clients::is_reachable,
};

const PORT: u16 = 8090;

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn plain_container_keeps_its_port_after_it_joins_an_overlay() {
    let mut server = Server::start_empty(Version::UnderTest);
    server.manager.kill();
    server.manager.launch_with(&["--listen-docker-api".into(), api_socket(&server)]);

    // Engines before version 28 prefer the network whose name sorts first.
    server.manager.swarmctl("network create --attachable a-mesh");
    docker(
        &server,
        &format!("run -d --name plain --stop-signal KILL -p {PORT}:80 {IMAGE} httpd -f"),
    );

    docker(&server, "network connect a-mesh plain");
    await_port(&server);

    docker(&server, "stop plain");
    server.engine.docker("network prune --force");
    docker(&server, "start plain");
    await_port(&server);
}

fn api_socket(server: &Server) -> PathBuf {
    server.manager.socket().with_file_name("docker.sock")
}

/// Runs a command against the Docker API of `swarmd`, until that is ready for it.
#[track_caller]
fn docker(server: &Server, line: &str) {
    let mut command = Command::new("docker");
    command.arg(format!("--host=unix://{}", api_socket(server).display())).args(line.split(' '));

    eventually(line, || {
        let output = command.output().expect("docker starts");
        require(output.status.success(), format!("{output:?}"))
    });
}

#[track_caller]
fn await_port(server: &Server) {
    let address = format!("{}:{PORT}", server.network.host(SERVER));

    eventually("an open port", || {
        let is_open = within(&server.network.file(CLIENT), || is_reachable(&address));
        require(is_open, server.engine.inspect("plain")["NetworkSettings"].to_string())
    });
}
