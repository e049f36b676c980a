//! Servers with public addresses. These addresses exist only in the network namespaces of a test, which have no way out.

use std::sync::Arc;

use crate::{
    checks::require,
    daemon::{Daemon, Place, ends, eventually},
    docker_engine::Engine,
    network::Network,
    swarm,
    volume_data::{assert_has, said},
};

const ENCRYPTS: &str = "Encryption of all networks: on";

/// Returns machines that have a public address beside their private one.
fn rented_servers(count: usize) -> Arc<Network> {
    let network = Network::of(count);
    for machine in 0..count {
        network.run(machine, &format!("ip addr add {}/24 dev cable", public(machine)));
    }
    Arc::new(network)
}

fn public(machine: usize) -> String {
    format!("11.77.0.{}", machine + 1)
}

fn daemon_on(network: &Network, machine: usize) -> Daemon {
    Daemon::at(Place {
        address: "0.0.0.0:4242".to_owned(),
        network: Some(network.file(machine)),
        ..Place::here(&format!("h{machine}"))
    })
}

fn idle_daemon_on(network: &Network, machine: usize) -> Daemon {
    let mut daemon = daemon_on(network, machine);
    daemon.spawn_with_words(&["--idle"]);

    eventually("an idle daemon", || {
        require(daemon.log().contains("waiting for init or join"), daemon.log())
    });
    daemon
}

fn private_manager_on(network: &Network) -> Daemon {
    let mut manager = daemon_on(network, 0);
    manager.launch_with(&["--data-path-addr", &network.host(0)]);
    manager
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn new_cluster_on_a_public_address_encrypts_and_admits_public_nodes() {
    let network = rented_servers(2);
    let manager = idle_daemon_on(&network, 0);

    let report = said(&manager, &format!("cluster init --advertise-addr {}", public(0)));

    assert_has(&report, "the cluster encrypts its networks");
    assert_eq!(report.contains("cannot encrypt"), ::network::probe_encryption().is_err());
    assert_has(&manager.swarmctl("cluster inspect default"), ENCRYPTS);

    let token = swarm::token(&manager, "worker");
    idle_daemon_on(&network, 1).swarmctl(&format!("cluster join --token {token} {}", public(0)));
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn first_public_node_is_refused_until_an_admin_turns_encryption_off() {
    let network = rented_servers(2);
    let manager = private_manager_on(&network);
    let token = swarm::token(&manager, "worker");
    let refusal = format!("the data path address {} is public", public(1));

    let flags = ["--join-addr", &public(0), "--join-token", &token];
    let (status, log) = ends(daemon_on(&network, 1).command().args(flags));
    assert!(!status.success());
    assert_has(&log, &refusal);

    let worker = idle_daemon_on(&network, 1);
    let join = format!("cluster join --token {token} {}", public(0));
    assert_has(&worker.refused(&join), &refusal);
    assert_eq!(manager.swarmctl("node ls --quiet").lines().count(), 1);

    worker.swarmctl(&format!("{join} --data-path-addr {}", network.host(1)));
    worker.swarmctl("cluster leave");

    manager.swarmctl("cluster update --encrypt-networks=false");
    worker.swarmctl(&join);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn stored_cluster_stays_unencrypted_and_lists_its_public_nodes() {
    let network = rented_servers(2);
    let mut manager = private_manager_on(&network);
    let token = swarm::token(&manager, "worker");

    manager.kill();
    manager.launch_with(&["--data-path-addr", &public(0)]);

    manager.await_cluster_status("a public data path address: h0");
    assert!(!manager.swarmctl("cluster inspect default").contains(ENCRYPTS));

    let worker = idle_daemon_on(&network, 1);
    worker.swarmctl(&format!("cluster join --token {token} {}", public(0)));
    manager.await_cluster_status("a public data path address: h0, h1");

    manager.swarmctl("cluster update --encrypt-networks");
    assert!(!manager.cluster_status().contains("public"));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn public_docker_engine_is_admitted_and_listed() {
    let network = rented_servers(2);
    let manager = private_manager_on(&network);
    let token = swarm::token(&manager, "worker");
    let engine = Engine::on(&network, 1);

    engine.docker(&format!("swarm join --token {token} {}:4242", public(0)));

    manager.await_cluster_status("these Docker engines have a public address");

    manager.swarmctl("cluster update --encrypt-networks=false");
    assert!(!manager.cluster_status().contains("public"));
}
