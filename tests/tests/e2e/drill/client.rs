//! The client outside the cluster, which inserts rows through the route of each host in turn.

use std::{
    io::{self, Read, Write},
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::{Duration, Instant},
};

use super::{ledger::Rows, project::ROUTE};
use crate::{
    daemon::now,
    network::{Network, within},
    routers::{CLIENT, clients::connect},
};

const REQUEST_INTERVAL: Duration = Duration::from_millis(400);

/// Short, so that a disconnected host does not keep the client from the others.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The client pauses while this number of exchanges waits to be checked.
const UNCHECKED_MAX: usize = 10_000;

/// Shared by all clients, so that a restored row never stands in for a later one.
static NEXT_ROW: AtomicU64 = AtomicU64::new(1);

/// A request to insert a row, with its outcome.
pub(super) struct Exchange {
    pub(super) host: usize,
    pub(super) begun: Instant,
    pub(super) ended: Instant,
    pub(super) row: u64,
    /// All rows of the database after the commit.
    pub(super) answer: Result<Rows, String>,
}

/// Starts a client, which ends when the receiver is dropped. It sends one request at a time, so
/// each answer must contain the rows of all earlier ones.
pub(super) fn start(network: &Network) -> Receiver<Exchange> {
    let namespace = network.file(CLIENT);
    let addresses = Vec::from_iter((0..CLIENT).map(|host| format!("{}:80", network.host(host))));

    let (sender, receiver) = mpsc::sync_channel(UNCHECKED_MAX);
    thread::spawn(move || within(&namespace, || insert_rows(&addresses, &sender)));
    receiver
}

fn insert_rows(addresses: &[String], exchanges: &SyncSender<Exchange>) {
    for (host, address) in addresses.iter().enumerate().cycle() {
        let begun = now();
        let row = NEXT_ROW.fetch_add(1, Ordering::Relaxed);
        let answer = match request(address, row) {
            Ok(response) => listed_rows(&response).ok_or(response),
            Err(error) => Err(error.to_string()),
        };

        if exchanges.send(Exchange { host, begun, ended: now(), row, answer }).is_err() {
            return;
        }
        thread::sleep(REQUEST_INTERVAL);
    }
}

fn request(address: &str, row: u64) -> io::Result<String> {
    let request = format!("GET /cgi-bin/insert.sh?{row} HTTP/1.0\r\nHost: {ROUTE}\r\n\r\n");
    let mut stream = connect(address, CONNECT_TIMEOUT)?;
    stream.write_all(request.as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Returns the rows in a response, unless it is an error or was cut off.
pub(super) fn listed_rows(response: &str) -> Option<Rows> {
    let (_, rest) = response.split_once("rows=")?;
    let (list, _) = rest.split_once(';')?;
    list.split(',').map(|row| row.parse().ok()).collect()
}
