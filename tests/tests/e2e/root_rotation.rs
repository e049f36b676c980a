//! The rotation of the root certificate.

use std::fs;

use crate::{
    daemon::{Daemon, Place, ends, eventually},
    fleet::lasting,
    swarm::{self, Swarm},
    writer::Writer,
};

/// Waits until a node trusts only this root, and has a certificate of it.
#[track_caller]
pub(crate) fn await_root(daemon: &Daemon, root: &str) {
    eventually("a node of the new root", || {
        let trusted = fs::read_to_string(daemon.state().join("certificates/swarm-root-ca.crt"));
        let trusted = trusted.map_err(|error| error.to_string())?;
        let mut chain = swarm::certificate(daemon);
        chain.certificates.truncate(1);
        let is_issued = chain.verify(root.as_bytes(), &Default::default()).is_ok();
        if is_issued && trusted.trim() == root.trim() {
            Ok(())
        } else {
            Err(trusted + &daemon.log())
        }
    });
}

#[track_caller]
fn await_status(manager: &Daemon, text: &str) {
    eventually(text, || {
        let status = manager.try_swarmctl("cluster ca --status")?;
        if status.contains(text) { Ok(()) } else { Err(status) }
    });
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn root_rotates_under_load_on_five_nodes_and_the_absent_one_returns() {
    let mut swarm =
        Swarm::on(["m1", "m2", "m3"].map(|it| Place { metrics: true, ..lasting(it) }).into());
    let mut workers = ["w1", "w2"].map(|name| swarm.worker(Place::here(name)));
    let manager = &swarm.managers[0];
    manager.swarmctl(
        "service create --name a --replicas 4 --constraint node.hostname!=w2 host sleep 103401",
    );
    let (tasks, old_token) =
        (manager.await_processes("103401", 4), swarm::invitation(manager, "worker"));
    let old_root = manager.swarmctl("cluster ca");
    workers[1].kill();

    let writer = Writer::start("w", &swarm.managers);
    manager.swarmctl("cluster ca --rotate --detach");
    await_status(manager, "4 of 5 nodes have a new certificate");
    assert_eq!(manager.swarmctl("cluster ca"), old_root, "it waits for the last node");
    workers[1].spawn();
    await_status(manager, "No root rotation");
    let root = manager.swarmctl("cluster ca");
    swarm.running().chain(&workers).for_each(|daemon| await_root(daemon, &root));
    writer.await_more(10);
    let written = writer.end();
    assert!(
        written.not_written.is_empty()
            && written.unknown.is_empty()
            && written.unanswered.is_empty(),
        "{written:?}"
    );
    assert_eq!(manager.processes("103401"), tasks);
    let (_, said) = ends(Daemon::idle().command().args(old_token));
    assert!(root != old_root && said.contains("does not match fingerprint"), "{said}");

    // The next leader continues a rotation, and ends it without the first one and a worker.
    manager.swarmctl("cluster update default --heartbeatperiod 1s");
    workers[1].kill();
    manager.swarmctl("cluster ca --rotate --detach");
    swarm.managers[0].kill();
    let manager = &swarm.managers[1];
    await_status(manager, "--exclude-down");
    manager.swarmctl("cluster ca --exclude-down --detach");
    await_status(manager, "No root rotation");
    let root = manager.swarmctl("cluster ca");
    swarm.running().for_each(|daemon| await_root(daemon, &root));
    // The excluded manager is needed for the quorum that renews its certificate.
    swarm.managers[2].kill();
    swarm.managers[0].spawn();
    await_root(&swarm.managers[0], &root);
    swarm.managers[2].spawn();
    workers[1].spawn();
    swarm.running().chain(&workers).for_each(|daemon| await_root(daemon, &root));
    swarm.await_reachable(3);
    written.check_all(&swarm);
    await_root(&swarm.worker(Place::here("w3")), &root);
}
