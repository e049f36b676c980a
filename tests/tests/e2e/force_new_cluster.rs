//! A cluster that has permanently lost most of its managers continues with the remaining one.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;

use crate::{
    daemon::{Daemon, Place, eventually},
    swarm::{self, Swarm},
    writer::Writer,
};

/// Waits until a manager reports that there is no leader.
pub(crate) fn await_no_leader(manager: &Daemon) {
    eventually("a manager without a leader", || match manager.try_swarmctl("service ls") {
        Err(said) if said.contains("The swarm does not have a leader") => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// The IDs of the nodes that a manager lists.
fn node_ids(manager: &Daemon) -> BTreeSet<String> {
    let listed = manager.swarmctl("node ls -q");
    listed.lines().map(str::to_owned).collect()
}

/// Writes through every manager that runs.
fn write_through_each(swarm: &Swarm, prefix: &str) {
    for (number, manager) in swarm.running().enumerate() {
        let writer = Writer::start(&format!("{prefix}{number}-"), [manager]);
        writer.await_more(5);
        writer.end().check_all(swarm);
    }
}

/// Restarts the first of three managers with `--force-new-cluster` still set from its recovery. The
/// flag acts only once, so the manager must return as a normal member and learn of a missed write.
fn flag_has_no_effect_on_the_next_start(swarm: &mut Swarm) {
    swarm.managers[0].kill();
    swarm.await_reachable(2);
    swarm.managers[1].swarmctl("service create --name missed --replicas 0 host true");

    let restarted = &mut swarm.managers[0];
    restarted.launch_with(&["--force-new-cluster"]);
    restarted.swarmctl("service inspect missed");
    assert!(restarted.log().contains("To force again, delete "));

    restarted.swarmctl("service rm missed");
    swarm.await_reachable(3);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn last_manager_continues_alone_with_all_acknowledged_writes() {
    let mut swarm = Swarm::of(3);
    let writer = Writer::start("s", swarm.running());
    writer.await_more(40);
    let results = writer.end();
    // The remaining manager must have everything, because all other copies are lost.
    results.check_all(&swarm);
    let last = (swarm.await_reachable(3) + 1) % 3;
    let last = swarm.managers.remove(last);
    let lost: Vec<_> = swarm.managers.iter().map(swarm::node_id).collect();
    // The machines of the other managers are lost with their data.
    swarm.managers = vec![last];
    await_no_leader(&swarm.managers[0]);
    let advice = "if the others are lost, restart this one with --force-new-cluster";
    eventually("a manager that says what to do", || {
        let log = swarm.managers[0].log();
        if log.contains(advice) { Ok(()) } else { Err(log) }
    });

    assert!(swarm.managers[0].end(Signal::SIGTERM).success());
    swarm.managers[0].launch_with(&["--force-new-cluster"]);
    assert_eq!(swarm.await_reachable(1), 0);
    results.check_all(&swarm);
    for id in &lost {
        let line = format!("node rm {id}");
        // A new leader first assumes that the nodes still have their last known state.
        eventually("a lost node that is removed", || swarm.managers[0].try_swarmctl(&line));
    }
    write_through_each(&swarm, "alone");

    for name in ["m4", "m5"] {
        swarm.add(Place { metrics: true, ..Place::here(name) });
    }
    swarm.await_reachable(3);
    write_through_each(&swarm, "joined");
    let before = node_ids(&swarm.managers[0]);
    assert_eq!(before.len(), 3, "the lost ones are gone from the list: {before:?}");

    flag_has_no_effect_on_the_next_start(&mut swarm);
    assert_eq!(node_ids(&swarm.managers[0]), before);
    write_through_each(&swarm, "again");
    results.check_all(&swarm);
}
