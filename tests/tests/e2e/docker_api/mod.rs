//! The Docker API of `swarmd`, and daemons that wait for a cluster.

mod attachments;
mod clients;
mod images;
mod lifecycle;
mod rented_servers;
mod task_sockets;
mod volumes;

use std::{
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::Engine,
    network::Network,
};

/// Sends one request to a socket, and returns the status and the body.
pub(crate) fn request(socket: &Path, line: &str, body: &str) -> Result<(u16, String), String> {
    let mut answer = String::new();
    let mut exchange = || {
        let mut stream = UnixStream::connect(socket)?;
        write!(stream, "{line} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
        stream.read_to_string(&mut answer)
    };
    exchange().map_err(|error| format!("{}: {error}", socket.display()))?;
    let (head, body) = answer.split_once("\r\n\r\n").ok_or(&answer)?;
    Ok((head[9..12].parse().expect("a status"), body.to_owned()))
}

/// Waits for an answer with a status, and returns its body.
#[track_caller]
fn await_status(socket: &Path, line: &str, status: u16) -> String {
    eventually(line, || match request(socket, line, "")? {
        (found, body) if found == status => Ok(body),
        other => Err(format!("{other:?}")),
    })
}

#[track_caller]
pub(crate) fn get(socket: &Path, path: &str) -> Value {
    serde_json::from_str(&await_status(socket, &format!("GET {path}"), 200)).expect("JSON")
}

/// A daemon with `--idle` and the Docker API.
struct IdleNode(Daemon);

impl IdleNode {
    fn start(place: Place) -> Self {
        let mut node = Self(Daemon::at(place));
        node.launch();
        node
    }

    fn launch(&mut self) {
        self.launch_with(&[]);
    }

    /// Starts the daemon with further flags, and waits until its Docker API answers.
    fn launch_with(&mut self, flags: &[&str]) {
        let socket = self.socket().display().to_string();
        self.0.spawn_with_words(&[&["--idle", "--listen-docker-api", &socket], flags].concat());
        get(&self.socket(), "/info");
    }

    fn restart(&mut self) {
        self.0.kill();
        self.launch();
    }

    fn socket(&self) -> PathBuf {
        self.0.socket().with_file_name("docker.sock")
    }

    fn host(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Runs the docker CLI with the words of a line, and then with those that contain spaces.
    fn try_docker(&self, line: &str, words: &[&str]) -> Result<String, String> {
        let mut docker = Command::new("docker");
        let output = docker
            .args(["--host", &self.host()])
            .args(line.split_whitespace())
            .args(words)
            .output();
        let output = output.expect("docker starts");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    #[track_caller]
    fn docker(&self, line: &str) -> String {
        self.try_docker(line, &[]).unwrap_or_else(|error| panic!("docker {line}: {error}"))
    }
}

/// Machines with an engine each, and perhaps a node.
struct Hosts {
    nodes: Vec<IdleNode>,
    engines: Vec<Engine>,
    network: Arc<Network>,
}

impl Hosts {
    fn with_engines(count: usize) -> Self {
        let network = Arc::new(Network::of(count));
        let engines = Vec::from_iter((0..count).map(|host| Engine::on(&network, host)));
        Self { nodes: Vec::new(), engines, network }
    }

    fn with_nodes(count: usize) -> Self {
        let mut hosts = Self::with_engines(count);
        for (host, engine) in hosts.engines.iter().enumerate() {
            let (network, engine) = (Some(engine.network()), engine.host());
            hosts.nodes.push(IdleNode::start(Place {
                network,
                engine,
                ..Place::here(&format!("h{host}"))
            }));
        }
        hosts
    }

    /// A manager `h0` and a worker `h1`.
    fn cluster() -> Self {
        let hosts = Self::with_nodes(2);
        hosts.nodes[0].docker("swarm init");
        let token = hosts.nodes[0].docker("swarm join-token --quiet worker");
        hosts.nodes[1].docker(&format!("swarm join --token {token} {}", hosts.network.host(0)));
        hosts
    }
}
