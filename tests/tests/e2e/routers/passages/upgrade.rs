//! The containers of release 0.6 keep their three networks, and lose two of them at a start after all have stopped.

use std::io::{Read, Write};

use super::server::{CLIENT, SERVER, Server};
use crate::{
    checks::require,
    daemon::eventually,
    network::within,
    released::Version,
    routers::clients::{ANSWER_TIMEOUT, connect},
};

const SERVICES: [&str; 4] = ["web", "private", "closed", "other"];

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_RELEASED: --include-ignored"]
fn containers_of_the_last_release_change_their_networks_only_while_they_are_stopped() {
    let mut server = Server::start(Version::Released);
    server.await_port(8080);
    let containers = SERVICES.map(|service| server.container(service));

    open_connection_outlasts_the_upgrade(&mut server);
    assert_eq!(server.listed_addresses("web").len(), 3);
    check_traffic(&server);

    crashed_container_keeps_its_networks(&server);

    // `private` still runs in the network that the engine has as internal, so `web` needs the bridge.
    server.compose("restart web");
    assert_eq!(server.listed_addresses("web").len(), 2);
    check_traffic(&server);

    server.compose("stop");
    server.compose("start");
    assert_eq!(server.listed_addresses("web"), [server.address("web")]);
    assert_eq!(server.routed_address("private"), server.address("private"));
    check_traffic(&server);

    assert_eq!(SERVICES.map(|service| server.container(service)), containers);
}

fn open_connection_outlasts_the_upgrade(server: &mut Server) {
    let address = format!("{}:8080", server.network.host(SERVER));
    let stream = within(&server.network.file(CLIENT), || connect(&address, ANSWER_TIMEOUT));
    let mut stream = stream.expect("it is open");

    server.manager.kill();
    server.version = Version::UnderTest;
    server.manager.install(&server.version.program("swarmd"));
    server.manager.launch();
    eventually("routers with a way out", || {
        let links = server.network.run(SERVER, "ip link show master swarm_gateway");
        require(links.contains(": sw4"), links)
    });

    let mut answer = String::new();
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").expect("it is still open");
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.contains(&server.network.host(CLIENT)), "{answer}");
}

fn crashed_container_keeps_its_networks(server: &Server) {
    let container = server.container("web");
    let first_start = server.engine.inspect(&container)["State"]["StartedAt"].clone();

    server.engine.crash(&container);
    eventually("a restart", || {
        let state = &server.engine.inspect(&container)["State"];
        require(state["Running"] == true && state["StartedAt"] != first_start, state.to_string())
    });

    assert_eq!(server.listed_addresses("web").len(), 3);
    check_traffic(server);
}

#[track_caller]
fn check_traffic(server: &Server) {
    for port in [8080, 8081, 8082] {
        server.await_port(port);
    }
    server.exchange_datagrams("private", 5001);
    server.exchange_datagrams("closed", 5002);

    assert!(server.reaches_outside("web") && server.reaches_outside("private"));
    let neighbour = server.shell("private", "wget -qO- web");
    assert!(neighbour.contains(&server.address("private")), "{neighbour}");
}
