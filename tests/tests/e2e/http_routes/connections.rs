//! How long connections through the proxy last, how clients share the proxy, and that gRPC passes through it.
//!
//! In messages, a `|` stands for the end of a line. A `backend` is a socket on which the test
//! listens in the place of a task.

use std::{
    fs,
    io::{self, Read},
    net::{TcpListener, TcpStream},
    os::unix::net::UnixStream,
    path::Path,
    process::Command,
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use protocol::wire::{GetNodeRequest, ListNodesRequest, control_client::ControlClient};
use tokio::{
    net::TcpSocket,
    runtime::{Builder, Runtime},
};
use tonic::{Code, transport::Endpoint};

use super::{
    END_OF_HEAD, GET, OK, RoutedCluster, connect, read_head, read_until, receive,
    respond_and_close, send,
};
use crate::{
    checks::require,
    daemon::{Daemon, Place, binary, eventually, processes},
    fleet::lasting,
    volume_data::assert_has,
    volumes::await_output,
};

/// Returns the process IDs of the proxies of all tests.
fn all_proxies() -> Vec<i32> {
    processes(|command| command == ["swarm-proxy"])
}

/// Waits for a proxy that the current process of this daemon has started, and returns its process
/// ID.
fn await_proxy(daemon: &Daemon) -> i32 {
    let parent_line = format!("PPid:\t{}\n", daemon.pid());
    let is_child = |pid: &i32| {
        fs::read_to_string(format!("/proc/{pid}/status"))
            .is_ok_and(|status| status.contains(&parent_line))
    };

    eventually("a proxy", || all_proxies().into_iter().find(is_child).ok_or_else(|| daemon.log()))
}

#[track_caller]
fn assert_request_is_served(cluster: &RoutedCluster, backend: &TcpListener) {
    let mut client = cluster.request(GET);
    respond_and_close(backend, OK);
    assert_has(&read_head(&mut client), "200 OK");
}

/// Both ends of an upgraded connection through the proxy.
struct WebSocket {
    client: TcpStream,
    server: TcpStream,
}

impl WebSocket {
    /// Upgrades a connection, and checks that data right behind the response is not lost.
    fn open(cluster: &RoutedCluster, backend: &TcpListener) -> Self {
        let mut client =
            cluster.request("GET / HTTP/1.1|Host: a|Connection: Upgrade|Upgrade: websocket||");
        let (mut server, request) = receive(backend, END_OF_HEAD);
        assert_has(&request, "Upgrade: websocket");

        send(&mut server, "HTTP/1.1 101 OK|Connection: Upgrade|Upgrade: websocket||early");
        read_until(&mut client, "early").expect("the first data");
        Self { client, server }
    }
}

#[test]
fn connections_outlast_daemons_upgrades_and_other_routes_and_delay_the_stop_of_their_task() {
    let mut cluster = RoutedCluster::start();
    let backend = cluster.backend("--http host=a,tls=off");
    assert_request_is_served(&cluster, &backend);
    proxy_is_not_root_and_is_replaced_after_a_crash(&cluster.manager);

    let mut web_socket = WebSocket::open(&cluster, &backend);
    let tasks = cluster.worker.tasks();
    let old_proxy = await_proxy(&cluster.manager);

    // The proxy is a process of its own, so it serves while no daemon runs.
    cluster.manager.kill();
    cluster.worker.kill();
    assert_request_is_served(&cluster, &backend);

    // An upgraded daemon starts a new proxy. The old proxy stays for the open WebSocket.
    spawn_as_upgraded(&mut cluster.manager);
    cluster.worker.spawn();
    assert_ne!(await_proxy(&cluster.manager), old_proxy);
    added_route_redirects_to_https(&cluster);
    assert_request_is_served(&cluster, &backend);
    eventually("both nodes", || {
        let nodes = cluster.manager.try_swarmctl("node ls")?;
        require(nodes.matches("READY").count() == 2, nodes)
    });

    connection_works_after_scaling_to_zero(&cluster, &mut web_socket);
    assert_eq!(cluster.worker.tasks(), tasks);

    // The old proxy ends with its last connection, and the port closes with the last route.
    drop(web_socket);
    cluster.manager.swarmctl("service rm web");
    eventually("no port and no proxy", || {
        require(connect("127.0.0.1", cluster.http_port).is_err(), "the port is open")?;
        require(!all_proxies().contains(&old_proxy), "the old proxy runs")
    });
}

fn proxy_is_not_root_and_is_replaced_after_a_crash(manager: &Daemon) {
    let pid = await_proxy(manager);
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    assert!(!status.contains("Uid:\t0"), "{status}");

    kill(Pid::from_raw(pid), Signal::SIGKILL).expect("it runs");
    eventually("another proxy", || require(await_proxy(manager) != pid, "the same process"));
}

/// Simulates an upgrade by starting the daemon from a copy of `swarmd`. The running proxy comes
/// from another file, so the daemon treats that proxy as another version.
fn spawn_as_upgraded(daemon: &mut Daemon) {
    let copy = daemon.state().with_file_name("swarmd");
    let copied = Command::new("cp").args([binary("swarmd"), &copy]).status();
    assert!(copied.expect("cp starts").success());

    let mut upgraded = Command::new(copy);
    upgraded.args(daemon.command().get_args());
    daemon.spawn_command(upgraded);
}

/// Changes the routes while the caller's WebSocket is open. The new route `b` has TLS by default,
/// so its redirect shows that the change has reached the proxy.
fn added_route_redirects_to_https(cluster: &RoutedCluster) {
    cluster.manager.swarmctl("service update web --http-add b");

    let location = format!("Location: https://b:{}/x?y|", cluster.https_port);
    cluster.await_head("GET /x?y HTTP/1.1|Host: b||", &location);
}

/// A task that is asked to stop gets no new requests, but keeps running for its open connections.
fn connection_works_after_scaling_to_zero(cluster: &RoutedCluster, web_socket: &mut WebSocket) {
    cluster.manager.swarmctl("service scale web=0");
    await_output(&cluster.manager, "service explain web", "no task is running and healthy");
    // A task that did not wait for its connections would stop in this time.
    thread::sleep(Duration::from_secs(1));

    send(&mut web_socket.client, "late");
    read_until(&mut web_socket.server, "late").expect("the connection is open");
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime")
}

/// Connects to a local port from 127.0.0.2. The standard library cannot choose a source address.
fn connect_from_another_address(port: u16) -> io::Result<TcpStream> {
    let runtime = runtime();
    let socket = TcpSocket::new_v4()?;
    socket.bind(([127, 0, 0, 2], 0).into())?;

    let stream = runtime.block_on(socket.connect(([127, 0, 0, 1], port).into()))?.into_std()?;
    stream.set_nonblocking(false)?;
    Ok(stream)
}

/// Reads from a connection, and returns whether the proxy has closed it without a response.
fn is_closed(client: &mut TcpStream) -> bool {
    matches!(client.read(&mut [0]), Ok(0))
}

#[test]
fn slow_and_greedy_clients_leave_room_for_others() {
    // The proxy accepts a sixth as many clients as it may open files, so 100 here.
    let cluster = RoutedCluster::with_manager_at(Place { open_files: Some(600), ..lasting("m1") });
    // The proxy itself answers for `a`, with a 308 to HTTPS. The task behind `b` never answers.
    let _backend = cluster.backend("--http a --http host=b,tls=off");

    // One address uses up its share with unfinished requests. Another address is still served.
    let mut slow_clients = Vec::from_iter((0..60).map(|_| cluster.request("GET / HT")));
    let response = read_until(&mut cluster.request(GET), END_OF_HEAD);
    assert!(response.is_err(), "one address has half of 100");
    let mut other_client = connect_from_another_address(cluster.http_port).unwrap();
    send(&mut other_client, GET);
    assert_has(&read_head(&mut other_client), "308");

    // The unfinished requests time out. Each read waits for the end of its connection.
    assert!(is_closed(&mut slow_clients[0]));
    for client in &mut slow_clients {
        client.read_exact(&mut [0]).ok();
    }

    // Stalled uploads are closed when room is short.
    let half_an_upload = "POST / HTTP/1.1|Host: b|Content-Length: 2||a";
    let mut uploads = Vec::from_iter((0..30).map(|_| cluster.request(half_an_upload)));
    for upload in &uploads {
        upload.set_nonblocking(true).unwrap();
    }
    eventually("the end of a stalled upload", || {
        require(uploads.iter_mut().any(is_closed), "all are open")
    });

    // A client that sends a large body before it reads still gets its redirect.
    let body = "a".repeat(9_000_000);
    cluster.await_head(&format!("POST / HTTP/1.1|Host: a|Content-Length: 9000000||{body}"), "308");
}

/// Accepts one connection from the proxy, and passes its bytes to a Unix socket and back.
fn forward_to_socket(backend: &TcpListener, socket: &Path) {
    let (proxy, _) = backend.accept().expect("a request");
    let server = UnixStream::connect(socket).expect("it listens");

    // With `dyn Read`, `io::copy` uses plain reads and writes instead of `splice`.
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &proxy as &mut dyn Read, &mut &server));
        io::copy(&mut &server as &mut dyn Read, &mut &proxy).ok();
    });
}

#[test]
fn grpc_passes_with_its_trailers() {
    let cluster = RoutedCluster::start();
    let backend = cluster.backend("--http host=a,tls=off,protocol=h2c");

    // The control API of the manager stands in for the gRPC server of a task.
    let control_socket = cluster.manager.socket();
    thread::spawn(move || forward_to_socket(&backend, &control_socket));
    cluster.await_connection();

    runtime().block_on(async {
        let url = format!("http://127.0.0.1:{}", cluster.http_port);
        let endpoint = Endpoint::from_shared(url).unwrap().origin("http://a".parse().unwrap());
        let mut client = ControlClient::new(endpoint.connect_lazy());

        // gRPC sends the status of a successful call in trailers, so this call needs them.
        let listed = client.list_nodes(ListNodesRequest::default()).await.unwrap();
        assert_eq!(listed.into_inner().nodes.len(), 2, "the manager and the worker");

        let refusal = client.get_node(GetNodeRequest { node_id: "x".into() }).await.unwrap_err();
        assert_eq!(refusal.code(), Code::NotFound);
    });
}
