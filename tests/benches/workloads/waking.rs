//! How long the first request for a sleeping service waits, compared with the start of its program
//! alone.

use std::{
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    process::{Command, Stdio},
    time::Duration,
};

use tokio::time::sleep;

use crate::{
    common::{binary, now},
    swarmctl,
    swarmd::Swarmd,
};

const ROUNDS: usize = 11;

/// The arguments with which `swarmd` runs a small HTTP server.
const SERVER_ARGUMENTS: &str = "sample-http --slot 1 --host a";

/// Prints the median time to the first response, for a service that is scaled to zero and for its
/// program alone. The two measurements take turns, so that other work on the machine slows both.
pub(crate) async fn measure() {
    let daemon = Swarmd::start();
    let http_port = free_port();
    let https_port = free_port();
    swarmctl(&daemon, &format!("cluster update default --http-ports {http_port},{https_port}"));

    let mut from_zero = Vec::new();
    let mut alone = Vec::new();
    for round in 0..ROUNDS {
        let name = format!("s{round}");
        from_zero.push(time_waking(&daemon, http_port, &name).await);
        alone.push(time_program_alone(&name));
        swarmctl(&daemon, &format!("service rm {name}"));
    }
    // The last task must stop before the daemon is killed, or it would keep running.
    sleep(Duration::from_secs(2)).await;

    println!(
        "first response, median: from zero {:.1?}, the program alone {:.1?}",
        median(from_zero),
        median(alone)
    );
}

/// Creates a service that is scaled to zero, and returns how long its first request takes. The
/// proxy holds that request until a task has started.
async fn time_waking(daemon: &Swarmd, proxy_port: u16, name: &str) -> Duration {
    let flags = format!("--name {name} --replicas 0 --autoscale 0-1 --http host={name},tls=off");
    let program = binary().display();
    swarmctl(daemon, &format!("service create {flags} host {program} {SERVER_ARGUMENTS}"));
    // The route has to reach the proxy.
    sleep(Duration::from_secs(1)).await;

    let began = now();
    get(proxy_port, name);
    now() - began
}

/// Starts the server without a cluster, and returns the time until its first response. No
/// orchestrator could wake the service faster than this.
fn time_program_alone(host: &str) -> Duration {
    let port = free_port();

    let began = now();
    let mut server = Command::new(binary())
        .args(format!("{SERVER_ARGUMENTS} --port {port}").split(' '))
        .stdout(Stdio::null())
        .spawn()
        .expect("it starts");
    get(port, host);
    let elapsed = now() - began;

    server.kill().expect("it can be killed");
    server.wait().expect("it ends");
    elapsed
}

/// Sends a request as soon as a port is open, and waits for the status 200. Connecting is retried
/// without a pause, because a pause would add to the measured time.
fn get(port: u16, host: &str) {
    let mut stream = loop {
        if let Ok(stream) = TcpStream::connect(("127.0.0.1", port)) {
            break stream;
        }
    };

    let request = format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the request is sent");

    let mut status = [0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut status).expect("a response");
    assert!(status.ends_with(b"200"));
}

/// Lets the kernel select a port that is free at the moment.
fn free_port() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.local_addr().expect("it is bound").port()
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}
