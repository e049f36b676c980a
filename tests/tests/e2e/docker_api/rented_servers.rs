//! Two servers behind one-to-one NAT, with networks, engine settings and firewalls of their own.
//!
//! The manager `h0` runs the service `web`, which publishes 8080:80 and 5353:5000/udp. The worker
//! `h1` runs `db`. Both services are in the overlay network `app`, and serve the file `/seed/file`
//! of the test image. The network interface of each machine is called `cable`.

use std::{
    io::{ErrorKind, Read, Write},
    net::{TcpListener, UdpSocket},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use hickory_proto::rr::RecordType::A;
use nix::sys::signal::Signal;

use super::{Hosts, IdleNode};
use crate::{
    checks::require,
    daemon::{Daemon, Place, binary, eventually},
    docker_engine::{Engine, IMAGE},
    network::{Network, within},
    routers::clients::{
        ANSWER_TIMEOUT, SERVED_ADDRESS, connect, get, is_reachable, look_up, serve_name,
    },
    volume_data::assert_has,
};

/// The machines of the two servers.
const MANAGER: usize = 0;
const WORKER: usize = 1;

/// The machine that translates addresses. It is also the client and the name server.
const CLOUD: usize = 2;

/// Starts a cluster of two servers that reach each other only at their public addresses. Each
/// server also has an address in a subnet that the cluster would otherwise give to an overlay
/// network.
fn start() -> Hosts {
    let mut hosts =
        Hosts { nodes: Vec::new(), engines: Vec::new(), network: Arc::new(Network::of(3)) };
    // The cloud routes between the servers, and must not redirect them to a path without NAT.
    hosts.network.run(
        CLOUD,
        "sysctl -w net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 \
         net.ipv4.conf.cable.send_redirects=0",
    );

    put_behind_nat(&hosts.network, MANAGER, "203.0.113.1");
    hosts.network.run(MANAGER, "ip addr add 10.0.0.1/24 dev cable");
    let mut engine = Engine::on(&hosts.network, MANAGER);
    // The engine restarts with DNS settings, which the containers of tasks must inherit.
    engine.end(Signal::SIGTERM);
    engine.launch_with(&["--dns", &hosts.network.host(CLOUD), "--dns-search=corp.example"]);
    add_node(&mut hosts, "h0", engine, &[]);

    put_behind_nat(&hosts.network, WORKER, "203.0.113.2");
    hosts.network.run(WORKER, "ip addr add 10.0.2.1/32 dev cable");
    let engine = Engine::on(&hosts.network, WORKER);
    add_node(&mut hosts, "h1", engine, &["--gateway-subnet=10.99.0.0/24"]);

    let manager = &hosts.nodes[MANAGER];
    let worker = &hosts.nodes[WORKER];
    manager.docker("swarm init --advertise-addr 203.0.113.1");
    let token = manager.docker("swarm join-token --quiet worker");
    worker.docker(&format!("swarm join --data-path-addr 203.0.113.2 --token {token} 203.0.113.1"));
    // The manager knows the name `h1` once the worker has sent its description.
    eventually("a described node", || manager.0.try_swarmctl("node inspect h1"));
    hosts
}

/// Makes the machine `CLOUD` translate between a public address and the private address of a
/// server, and cuts the server's direct path to the other server.
fn put_behind_nat(network: &Network, server: usize, public: &str) {
    let private = network.host(server);
    let inbound = format!("iptables -t nat -A PREROUTING -d {public} -j DNAT --to {private}");
    let outbound = format!("iptables -t nat -A POSTROUTING -s {private} -j SNAT --to {public}");
    network.run(CLOUD, &inbound);
    network.run(CLOUD, &outbound);

    let other_server = if server == MANAGER { WORKER } else { MANAGER };
    network.run(server, &format!("ip route add default via {}", network.host(CLOUD)));
    network.run(server, &format!("ip route add blackhole {}", network.host(other_server)));
}

/// Starts a daemon without a cluster on the machine of an engine. Adds the daemon and the engine to
/// `hosts`.
fn add_node(hosts: &mut Hosts, hostname: &str, engine: Engine, flags: &[&str]) {
    let place =
        Place { network: Some(engine.network()), engine: engine.host(), ..Place::here(hostname) };
    let mut node = IdleNode(Daemon::at(place));
    node.launch_with(flags);

    hosts.nodes.push(node);
    hosts.engines.push(engine);
}

/// The only task of a service in the network `app`.
struct WebServer {
    container: String,
    /// The file of its network namespace.
    namespace: PathBuf,
}

impl WebServer {
    /// Creates the service on one host, and waits for its container.
    fn start(hosts: &Hosts, name: &str, host: usize, flags: &str) -> Self {
        let manager = &hosts.nodes[MANAGER];
        manager.docker(&format!(
            "service create --detach --no-resolve-image --name {name} \
             --constraint node.hostname==h{host} --stop-signal KILL --network app {flags} {IMAGE} \
             httpd -f -h /"
        ));
        manager.0.await_replicas(name, "1/1");

        let engine = &hosts.engines[host];
        let container = engine.running(name).expect("it answers").concat();
        let pid = &engine.inspect(&container)["State"]["Pid"];
        Self { container, namespace: format!("/proc/{pid}/ns/net").into() }
    }

    /// Returns the address that the name server of the container gives for a name.
    fn resolve(&self, name: &str) -> String {
        // 127.0.0.11 is the address at which Docker's containers expect their name server.
        let is_tcp = false;
        within(&self.namespace, || look_up("127.0.0.11", name, A, is_tcp)).concat()
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn servers_behind_nat_give_programs_the_network_that_they_expect() {
    let hosts = start();
    let manager = &hosts.nodes[MANAGER];
    manager.docker("network create -d overlay app");
    let web_flags = "-p 8080:80 -p 5353:5000/udp --host gate:host-gateway";
    let web = WebServer::start(&hosts, "web", MANAGER, web_flags);
    let db = WebServer::start(&hosts, "db", WORKER, "--dns 127.0.0.1");

    subnets_avoid_those_of_the_servers(&hosts);
    eventually("a tunnel", || {
        hosts.engines[MANAGER].try_shell(&web.container, "wget -qO- db/seed/file")
    });
    container_has_the_address_and_files_that_docker_gives(&hosts, &web);
    names_of_a_bridge_network_resolve(manager, &web);
    other_names_go_to_the_configured_servers(&hosts, &web, &db);
    ports_answer_on_ipv6_on_request(&hosts);
    udp_over_ipv6_is_answered_from_the_called_address(&hosts, &web);
    dropping_chain_is_named(&hosts);

    let listener =
        within(&db.namespace, || TcpListener::bind("0.0.0.0:7000")).expect("a free port");
    waiting_clients_are_reset_when_the_worker_dies(&hosts, &web, &listener);
    only_task_stops_without_waiting_for_its_connections(&hosts);
}

fn subnets_avoid_those_of_the_servers(hosts: &Hosts) {
    let show_subnets = "network inspect -f {{range.IPAM.Config}}{{.Subnet}}{{end}}";
    let overlays = hosts.nodes[MANAGER].docker(&format!("{show_subnets} ingress app"));
    // `start` gave the servers addresses in 10.0.0.0/24 and 10.0.2.0/24, so both are skipped.
    assert_eq!(overlays, "10.0.1.0/24\n10.0.3.0/24");

    // The manager has the default subnet. `start` gave the worker a `--gateway-subnet`.
    let gateway_route = |host| hosts.network.run(host, "ip route show dev swarm_gateway");
    assert_has(&gateway_route(MANAGER), "172.16.240.0/20 ");
    assert_has(&gateway_route(WORKER), "10.99.0.0/24 ");
}

fn container_has_the_address_and_files_that_docker_gives(hosts: &Hosts, web: &WebServer) {
    let shell = |script| hosts.engines[MANAGER].shell(&web.container, script);

    // The host name and the first interface belong to the network `app`, which has 10.0.3.0/24.
    let address = shell("busybox hostname -i");
    assert!(address.starts_with("10.0.3."), "{address}");
    assert_has(&shell("busybox ip addr show eth0"), &format!("{address}/24"));

    // Both files are writable. The search domain comes from the engine's `--dns-search`. `web` has
    // `--host gate:host-gateway`, which stands for the address of the engine's default bridge.
    let files =
        shell("echo >>/etc/resolv.conf && echo >>/etc/hosts && cat /etc/resolv.conf /etc/hosts");
    assert_has(&files, "search corp.example");
    assert_has(&files, "172.17.0.1\tgate");
}

/// Under Docker, a container that also joins a local bridge network can resolve the containers
/// there. That must hold for a task too, although only the engine knows the name `cache`.
fn names_of_a_bridge_network_resolve(manager: &IdleNode, web: &WebServer) {
    manager.docker("network create --subnet 10.98.0.0/24 local");
    manager.docker(&format!("run -d --name cache --network local --ip 10.98.0.9 {IMAGE}"));
    manager.docker(&format!("network connect local {}", web.container));

    eventually("a name of the bridge", || {
        let address = web.resolve("cache");
        require(address == "10.98.0.9", address)
    });
}

fn other_names_go_to_the_configured_servers(hosts: &Hosts, web: &WebServer, db: &WebServer) {
    // `web` uses the name server of its engine, whose `--dns` names the machine `CLOUD`.
    let server = serve_name(&hosts.network.file(CLOUD), "0.0.0.0");
    assert_eq!(web.resolve("outside.example"), SERVED_ADDRESS.to_string());
    server.join().expect("it has answered");

    // `db` has `--dns 127.0.0.1`, which is the loopback of its own container.
    let server = serve_name(&db.namespace, "127.0.0.1");
    assert_eq!(db.resolve("outside.example"), SERVED_ADDRESS.to_string());
    server.join().expect("it has answered");
}

/// Checks that a published port answers on IPv6 only after `--publish-ipv6`. The worker's second
/// address is for the next step, which checks UDP.
fn ports_answer_on_ipv6_on_request(hosts: &Hosts) {
    let client = hosts.network.file(CLOUD);
    hosts.network.run(WORKER, "ip addr add 2001:db8::1/64 dev cable nodad");
    hosts.network.run(WORKER, "ip addr add 2001:db8::2/64 dev cable nodad");
    hosts.network.run(CLOUD, "ip addr add 2001:db8::3/64 dev cable nodad");
    assert!(!within(&client, || is_reachable("[2001:db8::1]:8080")));

    hosts.nodes[MANAGER].0.swarmctl("cluster update default --publish-ipv6");
    eventually("an answer over IPv6", || {
        within(&client, || get("[2001:db8::1]:8080", "/seed/file"))
    });
}

/// Opens a socket in a network namespace. Its reads time out, so that a lost datagram fails the
/// test.
fn bind_udp(namespace: &Path, address: &str) -> UdpSocket {
    let socket = within(namespace, || UdpSocket::bind(address)).expect("a free port");
    socket.set_read_timeout(Some(ANSWER_TIMEOUT)).expect("a timeout");
    socket
}

/// Calls the UDP port of `web` at both IPv6 addresses of the worker. A real client would drop a
/// reply that comes from the other address.
fn udp_over_ipv6_is_answered_from_the_called_address(hosts: &Hosts, web: &WebServer) {
    let cloud = hosts.network.file(CLOUD);
    let server = bind_udp(&web.namespace, "0.0.0.0:5000");
    let client = bind_udp(&cloud, "[::]:0");

    // Each source port is a flow. One subnet of clients may have 1,024 flows, and the datagrams of
    // further flows must still pass.
    within(&cloud, || {
        for port in 2000..3100 {
            let sender = UdpSocket::bind(("::", port)).expect("a free port");
            sender.send_to(b"?", "[2001:db8::1]:5353").expect("it is sent");
            drop(sender);
            server.recv(&mut [0]).expect("a request");
        }
    });

    for called in ["[2001:db8::1]:5353", "[2001:db8::2]:5353"] {
        client.send_to(b"?", called).expect("it is sent");
        let (_, caller) = server.recv_from(&mut [0]).expect("a request");
        server.send_to(b"!", caller).expect("it is sent");

        let (_, source) = client.recv_from(&mut [0]).expect("a reply");
        assert_eq!(source.to_string(), called);
    }
}

/// Adds a firewall chain that drops forwarded packets. Checks that `service explain`, `network
/// check` and `swarmd check` name the chain, and that the rules that they advise open the port.
fn dropping_chain_is_named(hosts: &Hosts) {
    let network = &hosts.network;
    let manager = &hosts.nodes[MANAGER].0;
    let warning = "chain inet own pass drops published ports and outgoing";

    network.run(
        WORKER,
        "nft table inet own { chain pass { type filter hook forward priority 0; policy drop; \
         ct state established,related accept; }; }",
    );
    eventually("the warning", || {
        let page = manager.swarmctl("service explain web");
        require(page.contains(warning), page)
    });

    let network_check = manager.run_words(&["network", "check", "app"]);
    let mut command = Command::new(binary("swarmd"));
    command.args(["check", "--engine-addr", &hosts.engines[WORKER].host()]);
    let machine_check = within(&network.file(WORKER), || command.output()).expect("it starts");
    for output in [network_check, machine_check] {
        assert!(String::from_utf8_lossy(&output.stdout).contains(warning), "{output:?}");
    }

    // The advised rules accept packets from and to the interfaces of the cluster.
    for key in ["iifname", "oifname"] {
        network.run(WORKER, &format!("nft insert rule inet own pass {key} \"swarm*\" accept"));
    }
    eventually("the end of the warning", || {
        let page = manager.swarmctl("service explain web");
        require(!page.contains(warning), page)
    });
    let port_on_worker = format!("{}:8080", network.host(WORKER));
    within(&network.file(CLOUD), || get(&port_on_worker, "/seed/file"))
        .expect("the named rules are enough");
}

/// Checks that connections to the virtual IP (`db`) and to the task (`tasks.db`) are reset when the
/// task's node is lost. Without a reset, a client that only reads would wait forever. `db_listener`
/// listens on port 7000 in the container of `db`.
fn waiting_clients_are_reset_when_the_worker_dies(
    hosts: &Hosts,
    web: &WebServer,
    db_listener: &TcpListener,
) {
    let connections = ["db", "tasks.db"].map(|name| {
        let address = format!("{}:7000", web.resolve(name));
        let client = within(&web.namespace, || connect(&address, ANSWER_TIMEOUT));
        (client.expect("a connection"), db_listener.accept())
    });

    hosts.network.unplug(WORKER);
    hosts.nodes[MANAGER].docker("node rm --force h1");

    for (mut client, _server) in connections {
        let error = client.read(&mut [0]).expect_err("the connection breaks");
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
}

/// Replaces the only task of `web` while a connection is open. No other task could serve in the
/// meantime, so waiting for the connection to end would only lengthen the outage.
fn only_task_stops_without_waiting_for_its_connections(hosts: &Hosts) {
    let manager = &hosts.nodes[MANAGER].0;
    let port_on_manager = format!("{}:8080", hosts.network.host(MANAGER));
    let mut idle = within(&hosts.network.file(CLOUD), || connect(&port_on_manager, ANSWER_TIMEOUT))
        .expect("a connection");
    idle.write_all(b"GET ").expect("it is open");

    manager.swarmctl("service update web --force --update-monitor 1ms --wait");

    let has_drain_timed_out = manager.log().contains("task stops with open connections");
    assert!(!has_drain_timed_out, "the only task does not wait");
}
