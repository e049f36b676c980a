//! Compares the proxy of HTTP routes with HAProxy, Caddy and Traefik, over TLS and in front of one nginx. `cargo
//! bench -p tests --bench http` prints the figures. It needs these programs, `wrk` and `h2load`. Our proxy is also
//! measured with many idle connections and with 1,000 routes.

#[path = "../common/mod.rs"]
#[expect(dead_code, reason = "it needs only the binary")]
mod common;
mod load;
mod servers;

use std::{path::Path, thread::sleep, time::Duration};

use rustls::pki_types::CertificateDer;

use self::{
    load::{Figures, idle_connections},
    servers::{OTHER_PROXIES, SWARM, Server, run},
};

const ROUNDS: usize = 3;

fn main() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let certificate = servers::write_files(folder);
    let daemon = SWARM.start(folder);
    let _others = OTHER_PROXIES.map(|proxy| proxy.start(folder));
    servers::deploy_backend(folder);

    compare_proxies(folder);
    measure_idle_memory(folder, &daemon, certificate);
    measure_many_routes(folder);

    // nginx must stop before the daemon is killed, or it would keep running.
    run(folder, "swarmctl service rm web");
    sleep(Duration::from_secs(2));
}

/// Prints the median figures of each proxy. The proxies take turns, so that other work on the
/// machine slows all of them.
fn compare_proxies(folder: &Path) {
    let proxies = [SWARM].into_iter().chain(OTHER_PROXIES);
    let mut results = Vec::from_iter(proxies.map(|proxy| (proxy, Vec::new())));

    for _ in 0..ROUNDS {
        for (proxy, rounds) in &mut results {
            rounds.push(Figures::measure(folder, proxy.port));
        }
    }

    for (proxy, rounds) in results {
        println!("{}: {}", proxy.name, Figures::median(&rounds));
    }
}

/// Prints the memory of our proxy, which is a child of the daemon, without and with many idle
/// connections.
fn measure_idle_memory(folder: &Path, daemon: &Server, certificate: CertificateDer<'_>) {
    let show_memory = format!("ps -o comm=,rss= --ppid {} | grep swarm-proxy", daemon.pid());

    let before = run(folder, &show_memory);
    let connections = idle_connections(SWARM.port, certificate);
    let after = run(folder, &show_memory);

    print!("KiB before and with {} idle connections:\n{before}{after}", connections.len());
}

/// Measures our proxy with one route and with 1,000 in turn, which shows whether finding a route gets slower.
fn measure_many_routes(folder: &Path) {
    let measure_after = |flag: &str| {
        // `web` has one route already. All routes lead to nginx, which listens on port 18000.
        let flags = (1..1000).map(|number| format!(" {flag} h{number}.localhost:18000"));
        run(folder, &format!("swarmctl service update web{}", String::from_iter(flags)));
        // The leader signs a certificate for each host, and that work must not count.
        sleep(Duration::from_secs(30));
        Figures::measure(folder, SWARM.port)
    };

    let mut with_many = Vec::new();
    let mut with_one = Vec::new();
    for _ in 0..ROUNDS {
        with_many.push(measure_after("--http-add"));
        with_one.push(measure_after("--http-rm"));
    }
    println!("swarm with 1,000 routes: {}", Figures::median(&with_many));
    println!("swarm with one route: {}", Figures::median(&with_one));
}
