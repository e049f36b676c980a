//! Nodes that share a machine and an engine, and nodes that cannot route.

use std::{fs, net::TcpListener, os::unix::fs::symlink, process::Stdio, sync::Arc};

use super::{STACK, await_clean, clients::get};
use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::{Engine, IMAGE},
    network::{Network, within},
    swarm::{Swarm, persist},
};

fn place(engine: &Engine, hostname: &str) -> Place {
    Place { network: Some(engine.network()), engine: engine.host(), ..Place::here(hostname) }
}

/// Returns the standard error of a command.
fn warnings(manager: &Daemon, line: &str) -> String {
    let output = manager.run_words(&Vec::from_iter(line.split_whitespace()));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[track_caller]
fn await_explanation(manager: &Daemon, service: &str, text: &str) {
    eventually(text, || match manager.try_swarmctl(&format!("service explain {service}"))? {
        page if page.contains(text) => Ok(()),
        page => Err(page),
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn nodes_share_the_routers_of_their_machine() {
    let network = Arc::new(Network::of(1));
    let engine = Engine::on(&network, 0);
    let swarm = Swarm::on(vec![place(&engine, "h0")]);
    let (manager, mut worker) = (&swarm.managers[0], swarm.worker(place(&engine, "h1")));
    let await_page = |end: &str| {
        eventually("an answer", || match within(&network.file(0), || get("127.0.0.1:8080", "/")) {
            Ok(answer) if answer.ends_with(end) => Ok(()),
            other => Err(format!("{other:?}\n{}", manager.swarmctl("stack ps --no-trunc app"))),
        });
    };
    manager.swarmctl(&format!("stack deploy -c {STACK} app"));
    manager.await_replicas("app_web", "2/2");
    await_page(" data");
    let tasks = manager.swarmctl("task ls -a");
    assert!(!tasks.contains("FAILED") && !tasks.contains("REJECTED"), "{tasks}");

    let mut stranger = Daemon::at(place(&engine, "other"));
    stranger.launch();
    eventually("a node that leaves the machine alone", || {
        match stranger.try_swarmctl("node inspect other")? {
            page if page.contains("unavailable: a node of another cluster") => Ok(()),
            page => Err(page),
        }
    });

    // `api` leaves with the worker, and the routers stay for the manager.
    persist(manager, "node rm --force h1");
    worker.wait();
    await_page("169.254.77.1]");
    manager.swarmctl("stack rm app");
    await_clean(&network, 0, &engine);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn node_without_nft_says_so_and_opens_ports_with_the_next_update() {
    let engine = Engine::isolated();
    let mut manager = Daemon::at(place(&engine, "h0"));
    let programs = tempfile::tempdir().expect("a folder");
    let nsenter =
        ["/usr/bin/nsenter", "/bin/nsenter"].into_iter().find(|path| fs::metadata(path).is_ok());
    symlink(nsenter.expect("util-linux"), programs.path().join("nsenter")).expect("a link");
    let mut limited = manager.command();
    manager.adopt(
        limited.env("PATH", programs.path()).stderr(Stdio::null()).spawn().expect("it starts"),
    );
    let missing = "node h0: the program nft is missing, install nftables";
    let server = format!("--image {IMAGE} --command httpd --args -f,-h,/seed --stop-signal KILL");
    manager.swarmctl("network create --name back");
    manager.swarmctl(&format!("service create --name inner --network back {server}"));
    await_explanation(
        &manager,
        "inner",
        &format!("overlay networks are not available on {missing}"),
    );
    let said = warnings(&manager, &format!("service create --name web --publish 8080:80 {server}"));
    assert!(said.contains(missing), "{said}");
    manager.await_replicas("web", "1/1");
    let before = engine.running("web");

    // A process has the same warning for a port that is taken.
    let holder =
        within(&engine.network(), || TcpListener::bind("127.0.0.1:8090")).expect("a free port");
    manager.swarmctl("service create --name plain --publish 8090:80 --image host --command sleep --args 100929 --env P=SWARM_PORT_80");
    await_explanation(
        &manager,
        "plain",
        "port 8090/tcp has a problem on node h0: another program holds it",
    );
    drop(holder);

    manager.kill();
    manager.launch();
    manager.await_replicas("inner", "1/1");
    await_explanation(&manager, "web", "the next update that replaces them opens the ports");
    let page = || within(&engine.network(), || get("127.0.0.1:8080", "/file"));
    assert!(page().is_err() && engine.running("web") == before);
    manager.swarmctl("service update web --force");
    eventually("an open port", page);

    encrypted_network_works_or_is_explained(&manager, &server);
}

/// Creates a service in an encrypted network. If the kernel has WireGuard, the task must run.
/// Otherwise `service explain` must say why the task cannot run.
fn encrypted_network_works_or_is_explained(manager: &Daemon, server_flags: &str) {
    manager.swarmctl("network create --name secret --opts encrypted");
    manager.swarmctl(&format!("service create --name hidden --network secret {server_flags}"));

    if ::network::probe_encryption().is_ok() {
        manager.await_replicas("hidden", "1/1");
    } else {
        let reason =
            "network secret is encrypted, and it cannot encrypt: the kernel has no WireGuard";
        await_explanation(manager, "hidden", reason);
        await_explanation(manager, "hidden", "encrypted networks not supported on 1 node");
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn container_runs_without_an_ingress_router_that_would_harm_another_program() {
    let network = Arc::new(Network::of(1));
    let engine = Engine::on(&network, 0);
    network.run(0, "ip link add other type vxlan id 4096 dstport 4789");
    let swarm = Swarm::on(vec![place(&engine, "h0")]);
    let manager = &swarm.managers[0];
    manager.swarmctl(&format!("service create --name web --publish 8080:80 --image {IMAGE}"));
    manager.await_replicas("web", "1/1");
    await_explanation(manager, "web", "another program on this machine uses VXLAN ID 4096");
    assert!(!network.run(0, "nft list tables").contains("ip swarm"));

    // The same holds for a network of the engine with the name.
    network.run(0, "ip link delete other");
    engine.docker("network create ingress");
    eventually("a router", || {
        network.run(0, "nft list tables").contains("ip swarm").then_some(()).ok_or(String::new())
    });
    manager.swarmctl(&format!("service create --name next --publish 8081:80 --image {IMAGE}"));
    manager.await_replicas("next", "1/1");
    assert!(manager.log().contains("another network named ingress"), "{}", manager.log());
}
