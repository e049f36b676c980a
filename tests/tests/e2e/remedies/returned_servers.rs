//! A server that was thought to be lost comes back with its disk.

use std::fs;

use super::{ROW, ThreeManagers};
use crate::{
    daemon::{Daemon, eventually},
    fleet::{cut_power, lasting},
    printed_remedy::{printed, run_in_shell},
    swarm,
    volume_data::assert_has,
    volumes::await_output,
};

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn pinned_service_follows_its_disk_once_the_old_node_is_removed() {
    let mut cluster = ThreeManagers::start();
    let old_id = swarm::node_id(cluster.node("m3"));
    cluster.put_row("db", "m3");
    cluster.create("db", &format!("--sticky require --constraint node.id=={old_id}"));
    cluster.await_data("db", Some(ROW));

    // The cluster recognizes the disk only if it has recorded the identity of the copy.
    await_output(cluster.operator(), "volume ls --node m3", "newest");

    // The machine keeps its name and its volumes, but joins as a new node.
    cut_power(&mut cluster.swarm.managers[2]);
    let mut rejoined = Daemon::at(lasting("m3"));
    let old_volumes = cluster.node("m3").state().join("volumes");
    fs::create_dir_all(rejoined.state()).expect("a folder");
    fs::rename(old_volumes, rejoined.state().join("volumes")).expect("it can be moved");
    rejoined.launch_with(&swarm::invitation(cluster.operator(), "manager"));

    cluster.follow("db", "if its machine has joined again", "node rm");

    cluster.await_data("db", Some(ROW));
}

#[test]
#[ignore = "long: --include-ignored"]
fn manager_that_a_forced_recovery_has_removed_shows_the_write_that_the_cluster_lacks() {
    let mut cluster = ThreeManagers::start();
    let swarm = &mut cluster.swarm;

    // The first manager misses a write, and then forces a new cluster.
    swarm.managers[0].kill();
    swarm.await_reachable(2);
    swarm.managers[1].swarmctl("service create --name missed --replicas 0 host true");
    swarm.managers[1..].iter_mut().for_each(Daemon::kill);
    swarm.managers[0].launch_with(&["--force-new-cluster"]);

    let removed = &mut swarm.managers[1];
    removed.spawn_with_words(&["--idle"]);
    let warning = eventually("a log that is set aside", || {
        let log = removed.log();
        let line = log.lines().find(|line| line.contains("raft log set aside"));
        line.map(str::to_owned).ok_or_else(|| log.clone())
    });

    let listing = run_in_shell(removed, &printed(&warning, "swarmd inspect"));

    assert_has(&listing, " missed\n");
}
