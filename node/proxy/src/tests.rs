//! What a forwarded request costs, in a count that does not depend on the machine.
//!
//! If a change needs more, raise the budget and give the reason in the commit. If it needs less, lower the budget.

use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, mpsc},
    thread,
};

use protocol::swarm::{HttpRoute, HttpService, HttpTable, HttpTask, RelayedTask};
use tokio::{runtime::Builder, task::LocalSet};

use crate::{
    client::{ClientStream, HttpClient, SourceUsage},
    connection,
    logic::headers::ClientScheme,
    pool::ConnectionPool,
    routing::Routing,
    state::ProxyState,
    tls::TlsSettings,
};

/// The recorded allocations of one request over HTTP/1.1, without TLS.
const ALLOCATIONS: u64 = 9;

const REQUESTS: u64 = 200;
const OPEN_FILES_MAX: u64 = 4096;
const TARGET: u32 = 80;

const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: example.com\r\n\r\n";
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nConnection: keep-alive\r\nContent-Length: 0\r\n\r\n";

/// Reads a message without a body, and returns its first line.
fn read_message(socket: &TcpStream) -> Option<String> {
    let lines = BufReader::new(socket).lines().map_while(Result::ok);
    let head = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
    head.into_iter().next()
}

/// Starts a task that answers the requests of any number of connections.
fn start_task() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();

    thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || {
                while read_message(&socket).is_some() {
                    socket.write_all(RESPONSE).unwrap();
                }
            });
        }
    });
    address
}

/// Returns a proxy with one route, which leads to a local process.
fn proxy_for(address: SocketAddr) -> &'static ProxyState {
    let route = HttpRoute {
        host: "example.com".into(),
        target: TARGET,
        tls: "off".into(),
        ..Default::default()
    };
    let task =
        HttpTask { address: address.to_string(), targets: vec![TARGET], ..Default::default() };
    let service = HttpService {
        routes: vec![route],
        tasks: [("t".into(), task)].into(),
        ..Default::default()
    };
    let table = HttpTable { services: [("web".into(), service)].into(), ..Default::default() };
    let process =
        RelayedTask { addresses: [(TARGET, address.to_string())].into(), is_draining: false };

    let (access_log, _) = mpsc::sync_channel(0);
    let state = Box::leak(Box::new(ProxyState::new(OPEN_FILES_MAX, access_log)));
    state.routing.store(Arc::new(Routing::new(table, &Routing::default())));
    state.relay.update_tasks([("t".into(), process)].into(), |_| true);
    state
}

async fn serve_one_client(state: &'static ProxyState, listener: TcpListener) {
    let (socket, peer) = listener.accept().unwrap();
    socket.set_nonblocking(true).unwrap();
    let client = HttpClient::new(
        peer.ip(),
        peer.ip(),
        peer.ip(),
        ClientScheme::Http,
        SourceUsage::default(),
        &state.connections,
    );
    let stream = ClientStream { socket: socket.try_into().unwrap(), client };

    let tls = TlsSettings::new(|_| None).unwrap();
    connection::serve(ConnectionPool::new(state, state.limit), tls, stream).await.unwrap();
}

/// Counts the allocations for a connection with some requests. The client and the task have threads of their own.
fn allocations_with(state: &'static ProxyState, requests: u64) -> u64 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let client = thread::spawn(move || {
        for _ in 0..requests {
            socket.write_all(REQUEST).unwrap();
            assert_eq!(read_message(&socket).unwrap(), "HTTP/1.1 200 OK");
        }
    });

    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let serve = || LocalSet::new().block_on(&runtime, serve_one_client(state, listener));
    let allocated = allocation_counter::measure(serve);

    client.join().unwrap();
    allocated.count_total
}

#[test]
fn forwarding_a_request_stays_within_its_budget() {
    let state = proxy_for(start_task());
    let _warm_up = allocations_with(state, 1);

    let of_connection = allocations_with(state, 1);
    let of_requests = allocations_with(state, 1 + REQUESTS) - of_connection;

    let rounded_mean = (of_requests + REQUESTS / 2) / REQUESTS;
    assert_eq!(rounded_mean, ALLOCATIONS, "{REQUESTS} requests took {of_requests}");
}
