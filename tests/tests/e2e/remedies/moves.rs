//! A move hangs, or has left its old copy behind.

use std::{fs, process::Stdio};

use super::{ROW, ThreeManagers};
use crate::{
    daemon::swarmctl,
    printed_remedy::printed,
    volume_data::assert_has,
    volumes::{await_output, create},
};

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn cancelled_move_leaves_the_service_with_its_data() {
    let cluster = ThreeManagers::start();
    let operator = cluster.operator();
    cluster.put_row("db", "m3");

    // The task ends only once a file exists, so the move waits for it.
    let may_end = cluster.path("may-end");
    let target = cluster.path("db.mount");
    let mount = format!("--mount source=db,target={target} --workdir {target}");
    let script = format!(
        "trap 'until [ -e {may_end} ]; do sleep 0.1; done; exit' TERM; while :; do sleep 1; done"
    );
    create(
        operator,
        &format!("--name db --sticky require --stop-grace-period 5m {mount}"),
        &script,
    );
    cluster.await_data("db", Some(ROW));

    let mut command = swarmctl(&operator.socket(), &["volume", "move", "db", "--to", "m2"]);
    let client = command.stderr(Stdio::piped()).spawn().expect("swarmctl starts");
    await_output(operator, "volume inspect db", "is being moved from m3 to m2 (stopping)");

    cluster.run(&printed(&cluster.run("swarmctl volume inspect db"), "--cancel"));

    let report = client.wait_with_output().expect("it ends").stderr;
    assert_has(&String::from_utf8_lossy(&report), "stays on m3: the move was cancelled");

    fs::write(may_end, "").expect("a file");
    operator.await_replicas("db", "1/1");
    cluster.await_data("db", Some(ROW));
    assert!(!cluster.volume_folder("db", "m2").exists());
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn removal_of_the_remaining_copy_gives_a_fresh_start() {
    let cluster = with_moved_database();
    cluster.run("swarmctl service scale --wait db=0");

    let warning = cluster.run("swarmctl volume rm db --node m2");
    assert_has(&warning, "another copy remains");
    cluster.run(&printed(&warning, "volume rm"));

    cluster.run("swarmctl service scale --detach db=1");
    cluster.await_data("db", None);
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn second_replica_starts_empty_once_the_old_copy_on_its_node_is_deleted() {
    let cluster = with_moved_database();
    cluster.run("swarmctl node pause m1");
    cluster.run("swarmctl service scale --detach db=2");

    cluster.follow("db", "found a superseded copy", "volume rm");

    cluster.await_data_in_slot("db", 2, None);
    cluster.await_data("db", Some(ROW));
}

/// Starts the service `db`, and moves its data from `m3` to `m2`. The old copy stays on `m3`.
fn with_moved_database() -> ThreeManagers {
    let cluster = ThreeManagers::start();
    cluster.put_row("db", "m3");
    cluster.create("db", "--sticky require --replicas-max-per-node 1");
    cluster.await_data("db", Some(ROW));

    cluster.run("swarmctl volume move db --to m2");
    cluster.await_data("db", Some(ROW));
    cluster
}
