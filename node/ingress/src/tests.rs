//! Tests of the proxy on loopback. The tests listen in place of the tasks.

use actors_agent::published_ports::table::Route;
use actors_runtime::supervision::{ActorRegistry, RestartBudget};
use futures_util::FutureExt;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::LocalSet,
    time::{sleep, timeout},
};

use super::*;

/// The address of the published ports. No other test uses it, so its free ports stay free.
const IP: Ipv4Addr = Ipv4Addr::new(127, 17, 5, 1);

/// Two nodes: clients connect to `entry`, and `host` has the tasks.
struct Rig {
    entry: Ingress,
    host: Ingress,
    port: u16,
}

/// Runs a test. `number` gives it a port of its own.
fn run(number: u16, open_files_max: u64, test: impl AsyncFnOnce(&Rig)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.unwrap(), async {
        let budget = RestartBudget { restarts: 0, window: Duration::from_secs(60) };
        let tree = Tree::root("test", budget, ActorRegistry::default(), |_| {});
        let start = |name| {
            let config = Config { ip: IP.into(), relay_port: 0, open_files_max };
            Ingress::start(&tree.subtree(name, budget), config)
        };
        let port = 10_000 + (std::process::id() % 500) as u16 * 20 + number;
        let rig = Rig { entry: start("entry"), host: start("host"), port };
        timeout(Duration::from_secs(60), test(&rig)).await.expect("the test ends");
        tree.stop().await;
    });
}

impl Rig {
    /// Adds a task and its route. Returns its socket, which does not listen yet.
    async fn task(&self, id: &str) -> TcpSocket {
        self.task_on(&self.host, id).await
    }

    async fn task_on(&self, node: &Ingress, id: &str) -> TcpSocket {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let port = TaskPort {
            published: self.port,
            target: 1,
            variable: String::new(),
            own: Some(socket.local_addr().unwrap().port()),
            listener: TaskListener::OwnPort,
        };
        self.route(id, node.relay().unwrap()).await;
        node.open(&id.into(), &[port]).await;
        socket
    }

    async fn route(&self, id: &str, relay: SocketAddr) {
        self.entry.routes().send_modify(|routes| {
            routes.entry(self.port).or_insert_with(Route::default).tasks.insert(id.into(), relay);
        });
        self.entry.proxy.send(UpdateListeners).await.unwrap();
    }

    async fn client(&self) -> TcpStream {
        TcpStream::connect((IP, self.port)).await.unwrap()
    }

    /// Returns a client and its task's end of the connection, once bytes pass between them.
    async fn connection(&self, task: &TcpListener) -> (TcpStream, TcpStream) {
        let mut client = self.client().await;
        client.write_u8(1).await.unwrap();
        loop {
            let mut server = task.accept().await.unwrap().0;
            if server.read_u8().await.is_ok() {
                return (client, server);
            }
        }
    }

    /// Returns the same nodes with another published port.
    fn with_port(&self, offset: u16) -> Self {
        Self { entry: self.entry.clone(), host: self.host.clone(), port: self.port + offset }
    }
}

fn reset(stream: TcpStream) {
    copy::reset_on_close(&stream);
}

/// Checks that a connection delivers these bytes and then a reset.
async fn expect_reset(mut stream: TcpStream, expected: &[u8]) {
    let mut received = Vec::new();
    let error = stream.read_to_end(&mut received).await.unwrap_err();
    assert_eq!((error.kind(), &received[..]), (io::ErrorKind::ConnectionReset, expected));
}

/// Sends a request with a half-close, and the response after it.
async fn exchange(mut client: TcpStream, task: &TcpListener) {
    client.write_all(b"request").await.unwrap();
    client.shutdown().await.unwrap();
    let mut server = loop {
        let (mut server, mut request) = (task.accept().await.unwrap().0, String::new());
        // An attempt that timed out on a busy machine leaves a connection that is reset.
        if server.read_to_string(&mut request).await.is_ok() {
            assert_eq!(request, "request");
            break server;
        }
    };
    server.write_all(b"response").await.unwrap();
    drop(server);
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    assert_eq!(response, "response");
}

#[test]
fn client_waits_for_a_task_that_listens_and_passes_those_that_refuse() {
    run(0, 1024, async |rig| {
        let (_silent, late) = (rig.task("silent").await, rig.task("late").await);
        rig.route("ended", rig.host.relay().unwrap()).await;
        let closed = TcpSocket::new_v4().unwrap();
        closed.bind((IP, 0).into()).unwrap();
        rig.route("lost", closed.local_addr().unwrap()).await;
        let client = rig.client().await;
        let mut unreachable = rig.entry.state.unreachable.subscribe();
        unreachable.wait_for(|relays| !relays.is_empty()).await.unwrap();
        exchange(client, &late.listen(8).unwrap()).await;
    });
}

#[test]
fn drain_sends_new_clients_elsewhere_and_waits_for_open_connections() {
    run(1, 1024, async |rig| {
        let (id, long) = (TaskId::from("old"), Duration::from_secs(60));
        let old = rig.task("old").await.listen(8).unwrap();
        let (client, server) = (rig.client().await, old.accept().await.unwrap());
        let new = rig.task("new").await.listen(8).unwrap();
        assert!(rig.host.drain(&id, long).now_or_never().is_none());
        for _ in 0..2 {
            exchange(rig.client().await, &new).await;
        }
        drop((client, server));
        rig.host.drain(&id, long).await;
        assert_eq!(rig.host.state.tasks.borrow()[&id].connections.receiver_count(), 0);
        // The limit ends the drain of a task whose client stays.
        let _open = (rig.client().await, new.accept().await.unwrap());
        rig.host.drain(&"new".into(), Duration::from_millis(1)).await;
    });
}

#[test]
fn taken_port_is_opened_later_and_closed_for_a_task_that_needs_it() {
    run(2, 1024, async |rig| {
        let address = SocketAddr::from((IP, rig.port));
        let opened = async || {
            while TcpStream::connect(address).await.is_err() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let taken = sockets::listen(address).unwrap();
        rig.route("a", rig.host.relay().unwrap()).await;
        drop(taken);
        opened().await;
        let port = TaskPort {
            published: 1,
            target: rig.port,
            variable: String::new(),
            own: None,
            listener: TaskListener::Unknown,
        };
        rig.entry.open(&"b".into(), &[port]).await;
        // A process that another test forks holds a copy of the listener for a moment.
        while sockets::listen(address).is_err() {
            sleep(Duration::from_millis(10)).await;
        }
        rig.entry.set_listener(&"b".into(), 1, TaskListener::OwnPort);
        opened().await;
    });
}

#[test]
fn client_beyond_the_limit_waits_for_the_end_of_another() {
    run(3, 32, async |rig| {
        let task = rig.task("a").await.listen(8).unwrap();
        let first = (rig.client().await, task.accept().await.unwrap());
        let second = rig.client().await;
        rig.entry.state.clients.reported(rig.port).await;
        assert!(timeout(Duration::from_millis(100), task.accept()).await.is_err(), "it waits");
        drop(first);
        exchange(second, &task).await;
    });
}

/// The reset stands for the answer to a keepalive probe, which a closed socket gives after a minute.
#[test]
fn half_closed_connection_ends_when_its_closed_side_is_gone() {
    run(5, 1024, async |rig| {
        let task = rig.task("a").await.listen(8).unwrap();
        for is_client_gone in [true, false] {
            let (client, server) = rig.connection(&task).await;
            let (mut gone, mut idle) =
                if is_client_gone { (client, server) } else { (server, client) };
            gone.shutdown().await.unwrap();
            assert_eq!(idle.read(&mut [0]).await.unwrap(), 0);
            reset(gone);
            rig.entry.state.clients.emptied().await;
            rig.host.state.relayed.emptied().await;
        }
    });
}

#[test]
fn closed_connections_to_a_frozen_task_leave_room_for_other_ports() {
    run(8, 4 * 32, async |rig| {
        let _frozen = rig.task("frozen").await.listen(64).unwrap();
        for _ in 0..20 {
            drop(rig.client().await);
        }
        while rig.entry.state.clients.count(rig.port) < 4 {
            sleep(Duration::from_millis(10)).await;
        }
        rig.entry.state.clients.reported(rig.port).await;
        // Other nodes use up the share of the port at the relay.
        let (relay, id) = (rig.host.relay().unwrap(), TaskId::from("frozen"));
        let mut callers = Vec::new();
        while let Some(caller) = relay::connect_remote(relay, &id, rig.port).await.unwrap() {
            callers.push(caller);
        }
        rig.host.state.relayed.reported(rig.port).await;
        let other = rig.with_port(1);
        let healthy = other.task("healthy").await.listen(8).unwrap();
        exchange(other.client().await, &healthy).await;
    });
}

#[test]
fn reset_stays_a_reset_in_both_directions_on_one_node_and_across_two() {
    run(10, 1024, async |rig| {
        for (offset, node) in [(0, &rig.entry), (1, &rig.host)] {
            let rig = rig.with_port(offset);
            let task = rig.task_on(node, &format!("t{offset}")).await.listen(8).unwrap();
            for is_client_first in [true, false] {
                let (client, server) = rig.connection(&task).await;
                let (mut first, second) =
                    if is_client_first { (client, server) } else { (server, client) };
                first.write_all(b"half").await.unwrap();
                reset(first);
                expect_reset(second, b"half").await;
            }
        }
    });
}

#[test]
fn connection_that_the_proxy_drops_is_reset() {
    run(12, 1024, async |rig| {
        let ended =
            Tree::root("ended", actors_runtime::supervision::AGENT, ActorRegistry::default(), drop);
        let rig = Rig { entry: Ingress::start(&ended, rig.entry.state.config), ..rig.with_port(0) };
        let task = rig.task("a").await.listen(8).unwrap();
        let (client, server) = rig.connection(&task).await;
        ended.stop().await;
        expect_reset(client, b"").await;
        expect_reset(server, b"").await;
    });
}

#[test]
fn port_without_tasks_leaves_room_for_other_clients_and_is_no_relay() {
    run(6, 8 * 32, async |rig| {
        // Another node has the same port.
        let other = TcpListener::bind((Ipv4Addr::new(127, 17, 5, 9), rig.port)).await.unwrap();
        rig.route("looping", other.local_addr().unwrap()).await;
        let _clients = futures_util::future::join_all((0..8).map(|_| rig.client())).await;
        assert!(timeout(Duration::from_millis(300), other.accept()).await.is_err(), "no relay");
        assert!(rig.entry.state.clients.count(rig.port) <= 1);
    });
}

#[test]
fn port_stays_open_for_a_new_task_until_one_fails_without_listening() {
    run(7, 1024, async |rig| {
        let task = rig.task("a").await.listen(8).unwrap();
        exchange(rig.client().await, &task).await;
        let new = [TaskPort {
            published: rig.port,
            target: 1,
            variable: String::new(),
            own: None,
            listener: TaskListener::Unknown,
        }];
        rig.entry.open(&"b".into(), &new).await;
        exchange(rig.client().await, &task).await;
        rig.entry.close(&"b".into());
        exchange(rig.client().await, &task).await;
        rig.entry.open(&"c".into(), &new).await;
        while sockets::listen((IP, rig.port).into()).is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    });
}

#[test]
fn relay_closes_invalid_requests() {
    run(4, 1024, async |rig| {
        let _task = rig.task("a").await.listen(8).unwrap();
        let port = rig.port.to_be_bytes();
        for (parts, expected) in [
            ([&b"SWI1"[..], &port, b"\x01a"], Some(1)),
            ([b"GET ", &port, b"\x01a"], None),
            ([b"SWI1", b"\0\x01", b"\x01a"], None),
            ([b"SWI1", &port, b"\x01b"], None),
            ([b"SWI1", &port, b"\x01\xff"], None),
            ([b"SWI1", &port, b"\x09a"], None),
        ] {
            let mut caller = TcpStream::connect(rig.host.relay().unwrap()).await.unwrap();
            caller.write_all(&parts.concat()).await.unwrap();
            caller.shutdown().await.ok();
            assert_eq!(caller.read_u8().await.ok(), expected, "{parts:?}");
        }
    });
}

/// Without another task, waiting for the open connection would only lengthen the outage of the
/// port.
#[test]
fn drain_ends_when_no_other_task_serves_the_port() {
    let test_number = 19;
    let open_files_max = 1024;
    run(test_number, open_files_max, async |rig| {
        let old = rig.task_on(&rig.entry, "old").await.listen(8).unwrap();
        let _open_connection = rig.connection(&old).await;
        let _other_task = rig.task("other").await;
        let is_drained = || rig.entry.drain(&"old".into(), Duration::MAX).now_or_never().is_some();
        assert!(!is_drained(), "it waits for its connection while another task serves");

        let without_tasks = Route::default();
        rig.entry.routes().send_modify(|routes| {
            routes.insert(rig.port, without_tasks);
        });

        assert!(is_drained());
    });
}

#[test]
fn port_that_one_daemon_has_given_to_a_task_is_not_free_for_another() {
    run(19, 1024, async |rig| {
        let given = rig.host.free_port().unwrap();

        // The other daemon tries that port first.
        rig.entry.next_port.store((given - OWN_PORTS.start()).into(), Ordering::Relaxed);

        assert_ne!(rig.entry.free_port().unwrap(), given);
    });
}
