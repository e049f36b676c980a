//! A container has only the networks that its file names. Their routers are its way out, and the entrance for its ports.

mod plain_containers;
mod seaweedfs;
mod server;
mod upgrade;

use std::{
    net::{Ipv4Addr, TcpListener},
    ops::RangeInclusive,
};

use self::server::{CLIENT, SERVER, Server};
use super::{await_clean, clients::is_reachable};
use crate::{
    checks::require, daemon::eventually, docker_engine::IMAGE, network::within, released::Version,
};

/// The subnet from which the host sees its containers.
const GATEWAY_SUBNET: RangeInclusive<Ipv4Addr> =
    Ipv4Addr::new(172, 16, 240, 0)..=Ipv4Addr::new(172, 16, 255, 255);

/// The address of the host on the engine's default bridge, which is `host-gateway`.
const HOST_GATEWAY: &str = "172.17.0.1";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn routers_are_the_way_out_and_the_entrance_of_containers() {
    let mut server = Server::start(Version::UnderTest);

    container_has_one_interface_and_sees_its_clients(&server);
    way_out_works_at_the_first_instruction(&server);
    host_sees_containers_in_the_subnet_of_the_gateway(&server);
    internal_network_has_an_entrance_but_no_way_out(&server);
    networks_stay_apart(&server);
    container_with_a_port_in_host_mode_finds_its_overlay_address_first(&server);
    bridge_does_not_reach_the_loopback_of_a_container(&server);
    rules_of_the_manual_let_containers_through(&server);
    deleted_links_return(&server);
    traffic_continues_without_the_daemon_and_after_a_prune(&mut server);
    bridges_of_the_engine_stay_out_of_reach(&server);
    container_that_an_operator_has_stopped_starts_after_a_prune(&server);

    server.compose("down");
    await_clean(&server.network, SERVER, &server.engine);
}

fn container_has_one_interface_and_sees_its_clients(server: &Server) {
    server.await_port(8080);

    assert_eq!(server.shell("web", "cd /sys/class/net; echo eth* gw*"), "eth0 gw*");
    let address = server.address("web");
    assert_eq!(server.listed_addresses("web"), [&*address]);
    assert_eq!(server.routed_address("web"), address);
}

fn way_out_works_at_the_first_instruction(server: &Server) {
    let outside = within(&server.network.file(CLIENT), || TcpListener::bind("0.0.0.0:7000"));
    let outside = outside.expect("a free port");
    let client = server.network.host(CLIENT);

    // The command fails at once if the container has no route yet.
    server.compose(&format!("run --rm -T other busybox nc -w 20 {client} 7000 -e true"));

    let (_, source) = outside.accept().expect("it has connected");
    assert_eq!(source.ip().to_string(), server.network.host(SERVER));
}

/// Scripts find the host as `host-gateway`, or as the gateway of the default route.
fn host_sees_containers_in_the_subnet_of_the_gateway(server: &Server) {
    assert!(server.shell("web", "cat /etc/hosts").contains(&format!("{HOST_GATEWAY}\thost")));
    let default_route = server.shell("web", "busybox ip route show default");
    let router = default_route.split_whitespace().nth(2).expect("a default route");

    for host in [HOST_GATEWAY, router, &server.network.host(SERVER)] {
        let source = server.source_seen("web", SERVER, host);
        assert!(
            source.is_some_and(|source| GATEWAY_SUBNET.contains(&source)),
            "{host}: {source:?}"
        );
    }
}

fn internal_network_has_an_entrance_but_no_way_out(server: &Server) {
    server.await_port(8082);
    server.exchange_datagrams("closed", 5002);

    assert_eq!(server.listed_addresses("closed"), [server.address("closed")]);
    assert!(!server.reaches_outside("closed"));
    assert_eq!(server.source_seen("closed", SERVER, HOST_GATEWAY), None);
}

fn networks_stay_apart(server: &Server) {
    let reaches = |from: &str, to: &str| {
        within(&server.namespace(from), || is_reachable(&format!("{to}:80")))
    };
    let web = server.address("web");
    let on_bridge =
        server.listed_addresses("private").into_iter().find(|address| address.starts_with("172."));

    eventually("a neighbour", || require(reaches("private", &web), "no connection".to_owned()));
    assert!(!reaches("other", &web));
    assert!(!reaches("web", &server.address("closed")));
    assert!(!reaches("other", &on_bridge.expect("it has a port in host mode")));

    // Not even the host gets in through a way out.
    for last in [253, 254] {
        server.network.run(SERVER, &format!("ip route replace {web} via 172.16.255.{last}"));
        assert!(!within(&server.network.file(SERVER), || is_reachable(&format!("{web}:80"))));
    }
    server.network.run(SERVER, &format!("ip route delete {web}"));
}

fn container_with_a_port_in_host_mode_finds_its_overlay_address_first(server: &Server) {
    server.await_port(8081);
    server.exchange_datagrams("private", 5001);

    let address = server.address("private");
    assert_eq!(server.listed_addresses("private")[0], address);
    assert_eq!(server.routed_address("private"), address);
    assert!(server.reaches_outside("private"));
}

fn bridge_does_not_reach_the_loopback_of_a_container(server: &Server) {
    let links = server.shell("private", "grep -l 1 /proc/sys/net/ipv4/conf/*/route_localnet");

    assert_eq!(links, "/proc/sys/net/ipv4/conf/eth0/route_localnet");
}

fn rules_of_the_manual_let_containers_through(server: &Server) {
    let nft = |command: &str| server.network.run(SERVER, &format!("nft -- {command}"));
    nft("add table inet own");
    nft("add chain inet own pass { type filter hook forward priority 0; policy drop; }");
    assert!(!server.reaches_outside("web"));

    let manual = include_str!("../../../../../docs/reference/networks.md");
    for rule in manual.lines().filter(|line| line.ends_with(r#""swarm*" accept"#)) {
        nft(&format!("add rule inet own pass {rule}"));
    }

    assert!(server.reaches_outside("web"));
    server.await_port(8080);
}

fn deleted_links_return(server: &Server) {
    let container = server.container("web");
    for router in server.network.routers(SERVER) {
        for link in ["in", "out"] {
            let links = server.network.run(SERVER, &format!("ip -n {router} link"));
            if links.contains(&format!(": {link}@")) {
                server.network.run(SERVER, &format!("ip -n {router} link delete {link}"));
            }
        }
    }

    server.await_port(8080);
    eventually("a way out", || require(server.reaches_outside("web"), String::new()));
    assert_eq!(server.container("web"), container);
}

/// The engine takes the gateway's network for unused once no container with a port in host mode runs.
fn traffic_continues_without_the_daemon_and_after_a_prune(server: &mut Server) {
    server.compose("stop private");
    server.manager.kill();

    let pruned = server.engine.docker("network prune --force");
    assert!(pruned.contains("swarm_gateway"), "{pruned}");
    server.await_port(8080);
    assert!(server.reaches_outside("web"));

    server.manager.launch();
    await_gateway_network(server);
    server.engine.docker("network prune --force");
    await_gateway_network(server);
}

#[track_caller]
fn await_gateway_network(server: &Server) {
    eventually("the network of the gateway", || {
        let networks = server.engine.docker("network ls");
        require(networks.contains("swarm_gateway"), networks)
    });
}

fn container_that_an_operator_has_stopped_starts_after_a_prune(server: &Server) {
    let container = server.container("other");
    server.engine.docker(&format!("stop {container}"));
    let pruned = server.engine.docker("network prune --force");
    assert!(pruned.contains("shop_apart"), "{pruned}");

    eventually("a start", || server.engine.try_docker(&format!("start {container}")));

    eventually("a way out", || require(server.reaches_outside("other"), String::new()));
}

fn bridges_of_the_engine_stay_out_of_reach(server: &Server) {
    server.engine.docker(&format!("run -d --name plain {IMAGE} httpd -f"));
    let container = server.engine.inspect("plain");
    let address = container["NetworkSettings"]["Networks"]["bridge"]["IPAddress"].as_str();
    let address = format!("{}:80", address.expect("an address"));

    let is_reachable_from = |namespace| within(namespace, || is_reachable(&address));
    let host = server.network.file(SERVER);
    let web = server.namespace("web");
    eventually("a server", || require(is_reachable_from(&host), String::new()));
    assert!(!is_reachable_from(&web));

    server.engine.docker("rm --force plain");
}
