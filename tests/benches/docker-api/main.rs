//! Lists of the Docker API: against those of a Docker swarm, and by the number of tasks. Needs root, and what the
//! tests with an engine need.

#[expect(dead_code, reason = "other benches use the rest")]
#[path = "../common/mod.rs"]
mod common;
#[expect(dead_code, reason = "the bench of the network uses the rest")]
#[path = "../network/hosts.rs"]
mod hosts;
#[expect(dead_code, reason = "the end-to-end tests use the rest")]
#[path = "../../tests/e2e/network.rs"]
mod machines;

use std::{
    io::{Read, Write},
    ops::Range,
    os::unix::net::UnixStream,
    path::Path,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use serde_json::json;

use self::{
    common::now,
    hosts::{Hosts, IMAGE, retry},
};

const REPLICAS: usize = 10;

/// The numbers of services.
const SIZES: [usize; 3] = [100, 1_000, 10_000];

/// The size at which Docker is measured too.
const COMPARED: usize = 1_000;

const ROUNDS: usize = 11;

const CASES: [&str; 3] = ["docker service ls", "GET /services?status=true", "GET /tasks"];

fn main() {
    let hosts = Hosts::start(1);
    let ([ours, _], [_, theirs]) = (hosts.sockets(0), hosts.sockets(1));
    let mut created = 0;
    for size in SIZES {
        create(&ours, std::mem::replace(&mut created, size)..size);
        if size == COMPARED {
            create(&theirs, 0..size);
        }
        for case in CASES {
            let (own, tasks) = (milliseconds(&ours, case), size * REPLICAS);
            let each = own * 1e3 / tasks as f64;
            print!("{tasks:6} tasks, {case:26} {own:7.1} ms, {each:5.1} µs for each task");
            if size == COMPARED {
                let other = milliseconds(&theirs, case);
                print!("; Docker {other:7.1} ms, {:.1} times as long", other / own);
            }
            println!();
        }
    }
}

fn request(socket: &Path, line: &str, body: &str) -> Vec<u8> {
    let (mut stream, mut answer) = (UnixStream::connect(socket).expect("it listens"), Vec::new());
    let head = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    write!(stream, "{line} HTTP/1.0\r\n{head}\r\n\r\n{body}").expect("it reads");
    stream.read_to_end(&mut answer).expect("it answers");
    assert!(answer.starts_with(b"HTTP/1.0 20"), "{}", String::from_utf8_lossy(&answer));
    answer
}

/// Creates services that no node can run, and waits until the scheduler has seen all their tasks.
fn create(socket: &Path, numbers: Range<usize>) {
    let tasks = numbers.end * REPLICAS;
    for number in numbers {
        let container = json!({
            "Image": IMAGE,
            "Env": ["MODE=production", "PORT=8080"],
            "Labels": { "com.docker.stack.namespace": "bench" },
        });
        let placement = json!({ "Constraints": ["node.labels.bench==none"] });
        let spec = json!({
            "Name": format!("bench-{number}"),
            "TaskTemplate": { "ContainerSpec": container, "Placement": placement },
            "Mode": { "Replicated": { "Replicas": REPLICAS } },
        });
        request(socket, "POST /services/create", &spec.to_string());
    }
    retry(|| {
        thread::sleep(Duration::from_secs(2));
        let list = String::from_utf8(request(socket, "GET /tasks", "")).expect("JSON");
        (list.matches("no suitable node").count() == tasks).then_some(())
    });
}

/// Returns the median time of a request or a command.
fn milliseconds(socket: &Path, case: &str) -> f64 {
    let mut times = [(); ROUNDS].map(|()| {
        let began = now();
        if let Some(line) = case.strip_prefix("docker ") {
            let mut docker = Command::new("docker");
            docker.env("DOCKER_HOST", format!("unix://{}", socket.display()));
            let status = docker.args(line.split(' ')).stdout(Stdio::null()).status();
            assert!(status.expect("docker starts").success(), "{case}");
        } else {
            request(socket, case, "");
        }
        now() - began
    });
    times.sort();
    times[ROUNDS / 2].as_secs_f64() * 1e3
}
