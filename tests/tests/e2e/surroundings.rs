//! Addresses and disks that arrive after the daemon, or change while it runs.

use std::fs;

use crate::{
    checks::require,
    containers::project_machine::Machine,
    daemon::{Daemon, Place, eventually},
    disks::Mounted,
    docker_engine::IMAGE,
    metrics::ask,
    network::{Network, within},
    volume_data::assert_has,
    volumes::await_output,
};

/// Creates a cluster with a task on the only machine of a network.
fn found(network: &Network, flags: &str) -> Daemon {
    let place = Place {
        address: "0.0.0.0:4242".to_owned(),
        network: Some(network.file(0)),
        ..Place::here("m1")
    };
    let mut manager = Daemon::at(place);
    manager.spawn_with_words(&["--idle"]);
    await_log(&manager, "waiting for init or join");

    manager.swarmctl(&format!("cluster init {flags}"));
    manager.swarmctl("service create --name web host sleep 1000");
    manager.await_replicas("web", "1/1");
    manager
}

#[track_caller]
fn await_log(daemon: &Daemon, text: &str) {
    eventually(text, || require(daemon.log().contains(text), daemon.log()));
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn running_manager_follows_its_interface_and_keeps_its_task() {
    let network = Network::of(1);
    let mut manager = found(&network, "");
    let tasks = manager.tasks();

    network.run(0, "ip addr flush dev cable");
    network.run(0, "ip link add virbr0 up type bridge");
    network.run(0, "ip addr add 192.168.122.1/24 dev virbr0");
    manager.kill();
    manager.launch_with(&["--idle"]);
    assert_has(&manager.swarmctl("cluster join-token worker"), "10.77.0.1:4242");

    network.run(0, "ip addr add 10.77.0.9/24 dev cable");
    await_output(&manager, "node inspect m1", "10.77.0.9:4242");
    manager.await_replicas("web", "1/1");
    assert_eq!(manager.tasks(), tasks);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn manager_starts_before_its_interface_has_a_new_address() {
    let network = Network::of(1);
    let mut manager = found(&network, "--listen-addr cable --data-path-addr cable");
    manager.kill();
    network.run(0, "ip addr flush dev cable");

    manager.spawn_with_words(&["--idle", "--listen-metrics", "10.77.0.9:9324"]);
    await_log(&manager, "waiting for the listen address");
    network.run(0, "ip addr add 10.77.0.9/24 dev cable");

    eventually("only the new address", || {
        let node = manager.try_swarmctl("node inspect m1 --format json")?;
        require(node.contains("10.77.0.9:4242") && !node.contains("10.77.0.1"), node)
    });
    assert_has(&within(&network.file(0), || ask("10.77.0.9:9324", "GET /metrics")), "swarm_");
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn daemon_ends_when_its_real_state_appears() {
    let mut daemon = Daemon::idle();
    daemon.spawn_with_words(&["--idle"]);
    await_log(&daemon, "waiting for init or join");

    let _disk = Mounted::new(&daemon.state());
    fs::write(daemon.state().join("swarmd.lock"), "").expect("a file");

    assert!(!daemon.wait().success());
    assert_has(&daemon.log(), "another disk was mounted at the state directory");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn container_waits_for_the_disk_of_a_plain_bind_mount() {
    let machine = Machine::start();
    let source = machine.folder.path().join("disk");
    let disk = Mounted::new(&source);
    machine.run(&format!(
        "service create --name db --wait --no-resolve-image --stop-signal SIGKILL \
         --mount type=bind,source={},target=/data {IMAGE}",
        source.display()
    ));

    drop(disk);
    machine.run("service scale db=2");
    await_output(&machine.manager, "service explain db", "waiting for the disk");

    let _disk = Mounted::new(&source);
    machine.manager.await_replicas("db", "2/2");
}
