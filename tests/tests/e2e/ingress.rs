//! Published ports of processes, on four daemons with a loopback address each.

use std::{
    fs,
    io::{self, Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use crate::{
    daemon::{Daemon, Place, binary, ends, error_line, eventually},
    fleet::{self, lasting},
    swarm::Swarm,
    updates::await_update,
};

/// The addresses of the manager and of the workers `w1` to `w3`.
const IPS: [&str; 4] = ["127.0.0.1", "127.17.5.2", "127.17.5.3", "127.17.5.4"];

/// A web server that listens a moment after its start, and drops its connections when it is stopped.
/// It answers with `VERSION`. With `FIXED` it ignores its own port.
const SERVER: &str = r#"sleep 0.3
SAMPLE_PORT_BASE=${FIXED:-$SWARM_PORT_HTTP} SAMPLE_SLOT=0 SAMPLE_HOST=$VERSION exec "$1" sample-http"#;

fn free_port() -> u16 {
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
fn await_version(ips: &[&str], port: u16, version: &str) {
    for ip in ips {
        eventually(version, || {
            let response = get(ip, port)?;
            if response.contains(version) { Ok(()) } else { Err(response) }
        });
    }
}

/// Returns the failures of the requests that all nodes get during `work`.
fn failures_during(port: u16, work: impl FnOnce() + Send) -> Vec<String> {
    let is_done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let client = |ip| {
            scope.spawn(move || {
                let running = (0..).take_while(|_| !is_done.load(Ordering::Relaxed));
                running.filter_map(|_: u64| get(ip, port).err()).take(3).collect::<Vec<_>>()
            })
        };
        let clients: Vec<_> = IPS.into_iter().chain(IPS).map(client).collect();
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

#[test]
fn web_service_answers_on_every_node_during_an_update() {
    let mut swarm = Swarm::of(1);
    let place =
        |n: usize| Place { address: format!("{}:0", IPS[n]), ..Place::here(&format!("w{n}")) };
    let mut workers = [1, 2, 3].map(|number| swarm.worker(place(number)));
    let manager = &swarm.managers[0];
    let folder = tempfile::tempdir().expect("a temporary folder");
    let script = folder.path().join("server");
    fs::write(&script, SERVER).expect("written");
    let create = |flags: String| {
        let (script, swarmd) = (script.display(), binary("swarmd").display());
        manager.swarmctl(&format!(
            "service create --image host --command sh --args {script},{swarmd} {flags}"
        ));
    };
    let [web, same, published, target, outer] = [(); 5].map(|()| free_port());
    create(format!(
        "--name web --replicas 3 --env VERSION=first --update-order start-first \
         --constraint node.role==worker --constraint node.hostname!=w3 \
         --publish name=http,published={web},target=80"
    ));
    // These two listen on their target ports.
    let fixed = "--constraint node.role==manager --restart-condition none --env VERSION=fixed";
    create(format!("--name same {fixed} --env FIXED={same} --publish {same}:{same}"));
    create(format!("--name other {fixed} --env FIXED={target} --publish {published}:{target}"));
    // This one listens on its published port.
    create(format!("--name outer {fixed} --env FIXED={outer} --publish {outer}:80"));
    await_version(&IPS[..1], outer, "fixed");
    manager.await_replicas("web", "3/3");
    await_version(&IPS, web, "first");
    await_version(&IPS[..1], same, "fixed");
    await_version(&IPS, published, "fixed");

    let failures = failures_during(web, || {
        manager.swarmctl("service update web --env VERSION=second");
        await_update(manager, "web", "COMPLETED");
        await_running(manager, 3);
    });
    assert_eq!(failures, [""; 0]);
    await_version(&IPS, web, "second");

    // The next daemons adopt the tasks.
    for worker in &mut workers[..2] {
        worker.kill();
        worker.spawn();
    }
    await_version(&IPS, web, "second");
    manager.swarmctl("service remove other");
    eventually("a closed port", || match TcpStream::connect((IPS[3], published)) {
        Ok(_) => Err("it is open".to_owned()),
        Err(_) => Ok(()),
    });
    swarm.managers[0].kill();
    await_version(&IPS[1..], web, "second");
}

#[test]
fn ingress_address_of_another_machine_is_refused() {
    let daemon = Daemon::idle();
    let (status, said) = ends(daemon.command().args(["--ingress-addr", "192.0.2.1"]));
    assert_eq!(status.code(), Some(1));
    assert!(error_line(&said).contains("192.0.2.1 is not an address of this machine"), "{said}");
    assert!(!daemon.state().exists());
}
