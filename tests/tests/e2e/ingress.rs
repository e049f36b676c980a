//! Published ports of processes, on four machines and on one.

use std::{
    fs,
    io::{self, Read, Write},
    net::TcpStream,
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::Value;

use crate::{
    daemon::{Daemon, Place, binary, ends, error_line, eventually},
    fleet::{self, lasting},
    network::{Network, within},
    swarm::{Swarm, node_id},
    updates::await_update,
};

/// A web server that listens a moment after its start, and drops its connections when it is stopped.
/// It answers with `VERSION`. With `FIXED` it ignores its own port.
const SERVER: &str = r#"sleep 0.3
SAMPLE_PORT_BASE=${FIXED:-$SWARM_PORT_HTTP} SAMPLE_SLOT=0 SAMPLE_HOST=$VERSION exec "$1" sample-http"#;

pub(crate) fn free_port() -> u16 {
    let address = lasting("").address;
    address.rsplit(':').next().and_then(|port| port.parse().ok()).expect("a port")
}

/// Sends a request slowly, so that a connection is open most of the time.
fn get(ip: &str, port: u16) -> Result<String, String> {
    let ask = || -> io::Result<String> {
        let (mut stream, mut response) = (TcpStream::connect((ip, port))?, String::new());
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        stream.write_all(b"GET / HTTP/1.1\r\n")?;
        thread::sleep(Duration::from_millis(20));
        stream.write_all(b"Host: web\r\n\r\n")?;
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    match ask() {
        Ok(response) if response.starts_with("HTTP/1.1 200") => Ok(response),
        other => Err(format!("{ip}:{port}: {other:?}")),
    }
}

#[track_caller]
fn await_version(ips: &[String], port: u16, version: &str) {
    for ip in ips {
        eventually(version, || {
            let response = get(ip, port)?;
            if response.contains(version) { Ok(()) } else { Err(response) }
        });
    }
}

/// Returns the failures of the requests that all nodes get during `work`.
fn failures_during(ips: &[String], port: u16, work: impl FnOnce() + Send) -> Vec<String> {
    let is_done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let client = |ip| {
            scope.spawn(move || {
                let running = (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
                running.filter_map(|_: u64| get(ip, port).err()).take(3).collect::<Vec<_>>()
            })
        };
        let clients: Vec<_> = ips.iter().chain(ips).map(String::as_str).map(client).collect();
        let worked = scope.spawn(work).join();
        is_done.store(true, Ordering::Relaxed);
        worked.expect("the work succeeds");
        clients.into_iter().flat_map(|client| client.join().expect("it ends")).collect()
    })
}

fn await_running(manager: &Daemon, count: usize) {
    eventually("the end of the old tasks", || {
        let mut tasks = fleet::tasks(manager, "web")?;
        tasks.retain(|task| task["status"]["state"] == "RUNNING");
        if tasks.len() == count { Ok(()) } else { Err(format!("{tasks:?}")) }
    });
}

/// Creates a service of `SERVER`, whose script is in `folder`.
fn create(manager: &Daemon, folder: &Path, flags: &str) {
    let script = folder.join("server");
    if !script.exists() {
        fs::write(&script, SERVER).expect("written");
    }
    let (script, swarmd) = (script.display(), binary("swarmd").display());
    manager.swarmctl(&format!(
        "service create --image host --command sh --args {script},{swarmd} {flags}"
    ));
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn web_service_answers_on_every_node_during_an_update() {
    // The last machine has the clients.
    let network = Network::of(5);
    within(&network.file(4), || update_under_load(&network));
}

fn update_under_load(network: &Network) {
    let ips: Vec<_> = (0..4).map(|machine| network.host(machine)).collect();
    let place = |name: &str, machine, ip: &str| Place {
        address: format!("{ip}:0"),
        network: Some(network.file(machine)),
        ..Place::here(&format!("{name}{machine}"))
    };
    let mut swarm = Swarm::on(vec![place("m", 0, &ips[0])]);
    let mut workers = [1, 2, 3].map(|machine| swarm.worker(place("w", machine, "0.0.0.0")));
    let manager = &swarm.managers[0];
    let folder = tempfile::tempdir().expect("a temporary folder");
    let create = |flags: &str| create(manager, folder.path(), flags);
    create(
        "--name web --replicas 3 --env VERSION=first --update-order start-first \
         --constraint node.role==worker --constraint node.hostname!=w3 \
         --publish name=http,published=8000,target=80",
    );
    // These two ignore their variables, and listen on loopback.
    let fixed = "--constraint node.role==manager --restart-condition none --env VERSION=fixed";
    create(&format!("--name outer {fixed} --env FIXED=8001 --publish 8001:81"));
    create(&format!("--name inner {fixed} --env FIXED=8082 --publish 8002:8082"));
    manager.await_replicas("web", "3/3");
    await_version(&ips, 8000, "first");
    await_version(&ips[1..], 8001, "fixed");
    await_version(&ips, 8002, "fixed");

    let failures = failures_during(&ips, 8000, || {
        manager.swarmctl("service update web --env VERSION=second");
        await_update(manager, "web", "COMPLETED");
        await_running(manager, 3);
    });
    assert_eq!(failures, [""; 0]);
    await_version(&ips, 8000, "second");

    // The next daemons adopt the tasks.
    for worker in &mut workers[..2] {
        worker.kill();
        worker.spawn();
    }
    await_version(&ips, 8000, "second");
    manager.swarmctl("service remove inner");
    eventually("a closed port", || match TcpStream::connect((&*ips[3], 8002)) {
        Ok(_) => Err("it is open".to_owned()),
        Err(_) => Ok(()),
    });
    let tasks = fleet::tasks(manager, "web").expect("a list");
    swarm.managers[0].kill();
    await_version(&ips[1..], 8000, "second");

    // Also without a leader, a restarted relay serves nodes, and no other host.
    let is_there = |task: &&Value| {
        task["node_id"] == node_id(&workers[0]) && task["status"]["state"] == "RUNNING"
    };
    let task = tasks.iter().find(is_there).and_then(|task| task["id"].as_str()).expect("a task");
    workers[0].kill();
    workers[0].spawn();
    eventually("a relay that serves a node", || {
        within(&network.file(3), || call_relay(&ips[1], task)).map_err(|it| it.to_string())
    });
    assert!(
        call_relay(&ips[1], task).is_err() && workers[0].log().contains("relay connection refused")
    );
}

/// Asks a relay for a task of the port 8000, and waits until it is connected.
fn call_relay(ip: &str, task: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect((ip, 7947))?;
    stream.write_all(&[&b"SWI1"[..], &8000_u16.to_be_bytes(), &[25], task.as_bytes()].concat())?;
    stream.read_exact(&mut [0])
}

#[test]
fn daemons_on_one_machine_leave_the_published_port_to_a_program_that_listens_there() {
    let swarm = Swarm::of(1);
    let _worker = swarm.worker(Place::here("w1"));
    let (folder, port) = (tempfile::tempdir().expect("a temporary folder"), free_port());
    let flags = format!(
        "--name web --restart-condition none --env VERSION=fixed --env FIXED={port} --publish {port}:80"
    );
    create(&swarm.managers[0], folder.path(), &flags);
    await_version(&["127.0.0.1".to_owned()], port, "fixed");
}

#[test]
fn ingress_address_of_another_machine_is_refused() {
    let daemon = Daemon::idle();
    let (status, said) = ends(daemon.command().args(["--ingress-addr", "192.0.2.1"]));
    assert_eq!(status.code(), Some(1));
    assert!(error_line(&said).contains("192.0.2.1 is not an address of this machine"), "{said}");
    assert!(!daemon.state().exists());
}
