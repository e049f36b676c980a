//! The container network on hosts in network namespaces: its speed against Docker's overlay network, how soon
//! a healthy task gets traffic, and the cost of one change. Needs root, and what the tests with an engine need.

mod changes;
#[expect(dead_code, reason = "other benches use the rest")]
#[path = "../common/mod.rs"]
mod common;
mod hosts;
#[expect(dead_code, reason = "the end-to-end tests use the rest")]
#[path = "../../tests/e2e/network.rs"]
mod machines;
mod traffic;

use std::{
    net::TcpStream,
    thread,
    time::{Duration, UNIX_EPOCH},
};

use self::{
    hosts::{Hosts, IMAGE, retry},
    machines::within,
    traffic::TrafficPath,
};

/// The allocator of `swarmd`, because [`changes`] runs a part of the daemon in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const ROUNDS: usize = 11;

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Measures everything, or with the argument `changes` only the part that needs no Docker Engine.
fn main() {
    if std::env::args().any(|argument| argument == "changes") {
        return changes::measure();
    }

    let hosts = Hosts::start(3);
    compare_traffic(&hosts);
    measure_propagation(&hosts);
    drop(hosts);
    changes::measure();
}

/// The paths take turns, so that other work on the machine slows both.
fn compare_traffic(hosts: &Hosts) {
    hosts.swarmctl("network create --name ours");
    hosts.docker(3, "network create --driver overlay theirs");
    for (name, ours, theirs) in [("client", "h1", "manager"), ("server", "h2", "worker")] {
        hosts.swarmctl(&format!(
            "service create --name {name} --network ours --constraint node.hostname=={ours} \
             --stop-signal KILL --image {IMAGE}"
        ));
        // Virtual IPs of Docker need IPVS.
        hosts.docker(
            3,
            &format!(
                "service create --detach --no-resolve-image --name {name} --network theirs \
             --endpoint-mode dnsrr --constraint node.role=={theirs} --stop-signal KILL {IMAGE}"
            ),
        );
    }
    let paths = [(1, 2), (3, 4)].map(|(client, server)| {
        let (name, address) = retry(|| {
            let name = hosts.container(client, "client")?;
            let answer = hosts
                .try_docker(client, &format!("exec {name} busybox nslookup -type=a server"))?;
            let address =
                answer.split("Address: ").nth(1)?.split_whitespace().next()?.parse().ok()?;
            Some((name, address))
        });
        let of_server = retry(|| hosts.container(server, "server"));
        TrafficPath::open(
            hosts.namespace(client, &name),
            &hosts.namespace(server, &of_server),
            address,
        )
    });
    compare_paths("virtual IP", "Docker's overlay", &paths);

    // Docker's container reaches the outside through a bridge. Each path leads to the machine of the other side's server.
    let paths = [(1, 4), (3, 2)].map(|(client, outside)| {
        let name = hosts.container(client, "client").expect("it runs");
        let address = hosts.network.host(outside).parse().expect("an address");
        TrafficPath::open(hosts.namespace(client, &name), &hosts.network.file(outside), address)
    });
    compare_paths("way out", "Docker's bridge", &paths);
}

/// Measures our path and Docker's, which have these names.
fn compare_paths(our_name: &str, their_name: &str, paths: &[TrafficPath; 2]) {
    let rounds = Vec::from_iter((0..ROUNDS).map(|_| paths.each_ref().map(TrafficPath::measure)));
    for (index, what) in ["throughput in Gbit/s", "round trips per millisecond"].iter().enumerate()
    {
        let [ours, theirs] =
            [0, 1].map(|path| median(rounds.iter().map(|it| it[path][index]).collect()));
        let ratio =
            median(rounds.iter().map(|[ours, theirs]| ours[index] / theirs[index]).collect());
        println!("{what}: {our_name} {ours:.1}, {their_name} {theirs:.1}, ratio {ratio:.2}");
    }
}

/// The time from the engine's event that a container is healthy until its port answers on all hosts.
fn measure_propagation(hosts: &Hosts) {
    let delays = Vec::from_iter((0..ROUNDS).map(|round| {
        let (name, port) = (format!("healthy{round}"), 8000 + round);
        let now = || UNIX_EPOCH.elapsed().expect("it is later").as_secs_f64();
        let (since, host) = (now(), round % 3);
        hosts.swarmctl(&format!(
            "service create --name {name} --network ours --publish {port}:80 --health-cmd exit \
             --health-interval 2s --constraint node.hostname==h{host} --stop-signal KILL --image {IMAGE}"
        ));
        let answered = within(&hosts.network.file(3), || {
            let mut closed = Vec::from_iter((0..3).map(|host| format!("{}:{port}", hosts.network.host(host))));
            while !closed.is_empty() {
                closed.retain(|address| TcpStream::connect(address).is_err());
                thread::sleep(Duration::from_millis(2));
            }
            now()
        });
        let events = hosts.docker(host, &format!(
            "events --since {since} --until {answered} --filter event=health_status --format {{{{.TimeNano}}}}"
        ));
        hosts.swarmctl(&format!("service update {name} --replicas 0 --wait"));
        let healthy: f64 = events.lines().last().and_then(|nanos| nanos.parse().ok()).expect("an event");
        (answered - healthy / 1e9) * 1e3
    }));
    let longest = delays.iter().copied().fold(0.0, f64::max);
    println!(
        "from healthy until three hosts route: median {:.0} ms, at most {longest:.0} ms",
        median(delays)
    );
}
