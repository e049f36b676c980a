//! A client outside the cluster that keeps requesting a file through the route and the published port of each host.

use std::{
    io::{self, Read, Write},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use super::site::{CLIENT, HOSTS, Site};
use crate::{
    checks::require,
    daemon::eventually,
    network::within,
    routers::clients::{ANSWER_TIMEOUT, connect},
};

/// The port of the routes, and the port that the service `front` publishes.
const PORTS: [u16; 2] = [80, 8080];

/// Every image of the tests has this file, and `front` serves it.
const REQUEST: &str = "GET /seed/file HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n\r\n";

/// The pause between two rounds, each of which has one request for each address.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Progress {
    rounds: AtomicUsize,
    is_over: AtomicBool,
}

/// Dropping it ends the requests.
pub(super) struct Requests {
    progress: Arc<Progress>,
    /// It returns the failures.
    sender: Option<JoinHandle<Vec<String>>>,
}

impl Requests {
    /// Waits until each address serves the file, and then begins the requests that must not fail.
    pub(super) fn start(site: &Site) -> Self {
        let mut addresses = Vec::new();
        for host in 0..HOSTS {
            addresses.extend(PORTS.map(|port| format!("{}:{port}", site.network.host(host))));
        }

        let namespace = site.network.file(CLIENT);
        eventually("answers of all hosts", || {
            // Consecutive requests go to different tasks, so these reach each task from each address.
            let rounds = || (0..HOSTS).flat_map(|_| failures_of_round(&addresses)).collect();
            let failures: Vec<String> = within(&namespace, rounds);
            require(failures.is_empty(), failures.join("\n"))
        });

        let progress = Arc::new(Progress::default());
        let shared = progress.clone();
        let sender = thread::spawn(move || within(&namespace, || send(&addresses, &shared)));
        Self { progress, sender: Some(sender) }
    }

    /// Waits for some more rounds, and returns all requests that have failed.
    pub(super) fn end(mut self) -> Vec<String> {
        let last_round = self.progress.rounds.load(Relaxed) + 2 * HOSTS;
        eventually("more requests", || {
            let rounds = self.progress.rounds.load(Relaxed);
            require(rounds >= last_round, format!("{rounds} rounds"))
        });

        self.progress.is_over.store(true, Relaxed);
        self.sender.take().expect("it has not ended").join().expect("it does not panic")
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.progress.is_over.store(true, Relaxed);
    }
}

/// Sends requests until it is told to end, and returns the failures.
fn send(addresses: &[String], progress: &Progress) -> Vec<String> {
    let mut failures = Vec::new();
    while !progress.is_over.load(Relaxed) {
        let round = progress.rounds.fetch_add(1, Relaxed);
        for failure in failures_of_round(addresses) {
            failures.push(format!("round {round}, {failure}"));
        }
        thread::sleep(PAUSE);
    }
    failures
}

fn failures_of_round(addresses: &[String]) -> Vec<String> {
    let mut failures = Vec::new();
    for address in addresses {
        match request(address) {
            Ok(response) if response.split(' ').nth(1) == Some("200") => {}
            other => failures.push(format!("{address}: {other:?}")),
        }
    }
    failures
}

fn request(address: &str) -> io::Result<String> {
    let mut stream = connect(address, ANSWER_TIMEOUT)?;
    stream.write_all(REQUEST.as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
