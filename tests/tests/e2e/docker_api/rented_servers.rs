//! Two servers behind one-to-one NAT, with networks, engine settings and firewalls of their own.

use std::{
    io::{ErrorKind, Read, Write},
    net::{TcpListener, UdpSocket},
    path::PathBuf,
    process::Command,
    sync::Arc,
};

use hickory_proto::rr::RecordType::A;
use nix::sys::signal::Signal;

use super::{Hosts, IdleNode};
use crate::{
    daemon::{Daemon, Place, binary, eventually},
    docker_engine::{Engine, IMAGE},
    network::{Network, within},
    routers::clients::{ANSWER_TIMEOUT, connect, get, is_reachable, look_up, serve_name},
};

/// The machine that translates addresses. It is also the client and the name server.
const CLOUD: usize = 2;

fn start() -> Hosts {
    let mut hosts =
        Hosts { nodes: Vec::new(), engines: Vec::new(), network: Arc::new(Network::of(3)) };
    let network = &hosts.network;
    network.run(CLOUD, "sysctl -w net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.cable.send_redirects=0");
    for host in 0..CLOUD {
        let (private, public) = (network.host(host), format!("203.0.113.{}", host + 1));
        network.run(
            CLOUD,
            &format!("iptables -t nat -A PREROUTING -d {public} -j DNAT --to {private}"),
        );
        network.run(
            CLOUD,
            &format!("iptables -t nat -A POSTROUTING -s {private} -j SNAT --to {public}"),
        );
        network.run(host, &format!("ip route add default via {}", network.host(CLOUD)));
        network.run(host, &format!("ip route add blackhole {}", network.host(1 - host)));
        network.run(host, &format!("ip addr add 10.0.{}.1/{} dev cable", 2 * host, [24, 32][host]));
        let mut engine = Engine::on(network, host);
        if host == 0 {
            engine.end(Signal::SIGTERM);
            engine.launch_with(&["--dns", &network.host(CLOUD), "--dns-search=corp.example"]);
        }
        let mut node = IdleNode(Daemon::at(Place {
            network: Some(engine.network()),
            engine: engine.host(),
            ..Place::here(&format!("h{host}"))
        }));
        node.launch_with(&["--gateway-subnet=10.99.0.0/24"][..host]);
        hosts.nodes.push(node);
        hosts.engines.push(engine);
    }
    hosts.nodes[0].docker("swarm init --advertise-addr 203.0.113.1");
    let token = hosts.nodes[0].docker("swarm join-token --quiet worker");
    hosts.nodes[1]
        .docker(&format!("swarm join --data-path-addr 203.0.113.2 --token {token} 203.0.113.1"));
    eventually("a described node", || hosts.nodes[0].0.try_swarmctl("node inspect h1"));
    hosts
}

/// Creates a web server in the network `app`. Returns the name and the namespace of its container.
fn serve(hosts: &Hosts, name: &str, host: usize, flags: &str) -> (String, PathBuf) {
    hosts.nodes[0].docker(&format!(
        "service create --detach --no-resolve-image --name {name} --constraint node.hostname==h{host} \
         --stop-signal KILL --network app {flags} {IMAGE} httpd -f -h /"
    ));
    hosts.nodes[0].0.await_replicas(name, "1/1");
    let container = hosts.engines[host].running(name).expect("it answers").concat();
    let namespace =
        format!("/proc/{}/ns/net", hosts.engines[host].inspect(&container)["State"]["Pid"]);
    (container, namespace.into())
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn servers_behind_nat_give_programs_the_network_that_they_expect() {
    let hosts = start();
    let (manager, subnet) =
        (&hosts.nodes[0], "network inspect -f {{range.IPAM.Config}}{{.Subnet}}{{end}}");
    manager.docker("network create -d overlay app");
    let (web, near) =
        serve(&hosts, "web", 0, "-p 8080:80 -p 5353:5000/udp --host gate:host-gateway");
    let (_, far) = serve(&hosts, "db", 1, "--dns 127.0.0.1");
    assert_eq!(manager.docker(&format!("{subnet} ingress app")), "10.0.1.0/24\n10.0.3.0/24");
    let gateways = Vec::from_iter(
        hosts.engines.iter().map(|it| it.docker(&format!("{subnet} swarm_gateway"))),
    );
    assert_eq!(gateways, ["172.16.240.0/20", "10.99.0.0/24"]);
    eventually("a tunnel", || hosts.engines[0].try_shell(&web, "wget -qO- db/seed/file"));

    let shell = |script| hosts.engines[0].shell(&web, script);
    let own = shell("busybox hostname -i");
    assert!(
        own.starts_with("10.0.3.")
            && shell("busybox ip addr show eth0").contains(&format!("{own}/24")),
        "{own}"
    );
    let files =
        shell("echo >>/etc/resolv.conf && echo >>/etc/hosts && cat /etc/resolv.conf /etc/hosts");
    assert!(files.contains("search corp.example") && files.contains("172.17.0.1\tgate"), "{files}");
    let ask = |from: &PathBuf, name: &str| {
        within(from, || look_up("127.0.0.11", name, A, false)).concat()
    };
    manager.docker("network create --subnet 10.98.0.0/24 local");
    manager.docker(&format!("run -d --name cache --network local --ip 10.98.0.9 {IMAGE}"));
    manager.docker(&format!("network connect local {web}"));
    eventually("a name of the bridge", || {
        Some(ask(&near, "cache")).filter(|it| it == "10.98.0.9").ok_or(String::new())
    });
    for (client, server, address) in
        [(&near, &hosts.network.file(CLOUD), "0.0.0.0"), (&far, &far, "127.0.0.1")]
    {
        let served = serve_name(server, address);
        assert_eq!(ask(client, "outside.example"), "198.51.100.7");
        served.join().expect("it has answered");
    }

    ports_answer_on_ipv6_on_request(&hosts, &near);
    dropping_chain_is_named(&hosts);

    // Clients that only wait learn that the node has died.
    let server = within(&far, || TcpListener::bind("0.0.0.0:7000")).expect("a free port");
    let open = |address: String| {
        within(&near, || connect(&format!("{address}:7000"), ANSWER_TIMEOUT)).expect("a connection")
    };
    let clients = ["db", "tasks.db"].map(|name| (open(ask(&near, name)), server.accept()));
    hosts.network.unplug(1);
    manager.docker("node rm --force h1");
    for (mut client, _server) in clients {
        assert_eq!(
            client.read(&mut [0]).map_err(|error| error.kind()),
            Err(ErrorKind::ConnectionReset)
        );
    }

    let mut idle = within(&hosts.network.file(CLOUD), || connect("10.77.0.1:8080", ANSWER_TIMEOUT))
        .expect("a connection");
    idle.write_all(b"GET ").expect("it is open");
    manager.0.swarmctl("service update web --force --update-monitor 1ms --wait");
    assert!(
        !manager.0.log().contains("task stops with open connections"),
        "the only task does not wait"
    );
}

fn ports_answer_on_ipv6_on_request(hosts: &Hosts, web: &std::path::Path) {
    let (network, client) = (&hosts.network, hosts.network.file(CLOUD));
    for (machine, last) in [(1, 1), (1, 2), (CLOUD, 3)] {
        network.run(machine, &format!("ip addr add 2001:db8::{last}/64 dev cable nodad"));
    }
    assert!(!within(&client, || is_reachable("[2001:db8::1]:8080")));
    hosts.nodes[0].0.swarmctl("cluster update default --publish-ipv6");
    eventually("an answer over IPv6", || {
        within(&client, || get("[2001:db8::1]:8080", "/seed/file"))
    });
    let [server, socket] =
        [(web, "0.0.0.0:5000"), (&client, "[::]:0")].map(|(namespace, address)| {
            let socket = within(namespace, || UdpSocket::bind(address)).expect("a free port");
            socket.set_read_timeout(Some(ANSWER_TIMEOUT)).map(|()| socket).expect("a timeout")
        });
    // More flows than one network may have.
    within(&client, || {
        for port in 2000..3100 {
            UdpSocket::bind(("::", port))
                .and_then(|it| it.send_to(b"?", "[2001:db8::1]:5353"))
                .expect("it is sent");
            server.recv(&mut [0]).expect("a request");
        }
    });
    for called in ["[2001:db8::1]:5353", "[2001:db8::2]:5353"] {
        socket.send_to(b"?", called).expect("it is sent");
        server.send_to(b"!", server.recv_from(&mut [0]).expect("a request").1).expect("it is sent");
        assert_eq!(socket.recv_from(&mut [0]).expect("a reply").1.to_string(), called);
    }
}

fn dropping_chain_is_named(hosts: &Hosts) {
    let (network, manager, named) = (
        &hosts.network,
        &hosts.nodes[0].0,
        "chain inet own pass drops published ports and outgoing",
    );
    network.run(1, "nft table inet own { chain pass { type filter hook forward priority 0; policy drop; ct state established,related accept; }; }");
    let await_warning = |is_expected| {
        eventually("another explanation", || match manager.swarmctl("service explain web") {
            page if page.contains(named) == is_expected => Ok(()),
            page => Err(page),
        })
    };
    await_warning(true);
    let check = || {
        Command::new(binary("swarmd"))
            .args(["check", "--engine-addr", &hosts.engines[1].host()])
            .output()
    };
    for output in [
        manager.run_words(&["network", "check", "app"]),
        within(&network.file(1), check).expect("it starts"),
    ] {
        assert!(String::from_utf8_lossy(&output.stdout).contains(named), "{output:?}");
    }
    for key in ["iifname", "oifname"] {
        network.run(1, &format!("nft insert rule inet own pass {key} \"swarm*\" accept"));
    }
    await_warning(false);
    within(&network.file(CLOUD), || get("10.77.0.2:8080", "/seed/file"))
        .expect("the named rules are enough");
}
