//! Managers whose syncs to disk hang or take long. A preloaded library adds the delay.

use std::{fs, path::Path, process::Command, thread};

use crate::{
    daemon::{Daemon, Place, eventually},
    fleet::lasting,
    metrics::value,
    monitoring::await_text,
    swarm::{Swarm, invitation},
};

/// Delays of a sync, in milliseconds.
const HEALTHY: u32 = 0;
const SLOW: u32 = 1_500;
const HUNG: u32 = u32::MAX;

const STALLED: &str = "disk of the raft log is stalled";

/// Compiles to `path` the library that delays each sync. The library reads the delay from the file
/// that the variable `SYNC_DELAY_FILE` names.
fn build_slow_sync_library(path: &Path) {
    let status = Command::new("rustc")
        .args(["--edition=2024", "--crate-type=cdylib", "-Dwarnings", "data/slow_sync.rs", "-o"])
        .arg(path)
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .status();
    assert!(status.expect("it starts").success());
}

/// Starts managers whose syncs obey `set_sync_millis`.
fn start(count: usize) -> Swarm {
    let mut swarm = Swarm { managers: Vec::new() };
    for number in 1..=count {
        let mut daemon = Daemon::at(Place { metrics: true, ..lasting(&format!("m{number}")) });
        let library = daemon.state().with_file_name("slow_sync.so");
        build_slow_sync_library(&library);

        let mut command = daemon.command();
        command.env("LD_PRELOAD", library);
        command.env("SYNC_DELAY_FILE", daemon.state().with_file_name("delay"));
        if let Some(first) = swarm.managers.first() {
            command.args(invitation(first, "manager"));
        }

        daemon.spawn_command(command);
        swarm.managers.push(daemon);
        swarm.await_reachable(number);
    }
    swarm
}

/// Sets the delay of a daemon's syncs, through the file that its preloaded library reads.
fn set_sync_millis(daemon: &Daemon, millis: u32) {
    fs::write(daemon.state().with_file_name("delay"), millis.to_string()).expect("a file");
}

/// Waits until a write through this manager succeeds, which needs a working leader.
fn await_write(manager: &Daemon) {
    eventually("a write", || manager.try_swarmctl("service create --replicas 0 host true"));
}

#[test]
fn leader_whose_disk_hangs_gives_way_and_names_the_disk() {
    let swarm = start(3);
    let leader = swarm.await_reachable(3);
    let hung = &swarm.managers[leader];
    let follower = &swarm.managers[(leader + 1) % 3];

    // Another manager takes over, and the former leader forwards writes to it.
    set_sync_millis(hung, HUNG);
    await_write(follower);
    await_write(hung);

    for probe in ["/healthz", "/readyz"] {
        assert!(await_text(hung, probe, STALLED).starts_with("HTTP/1.1 503 "));
    }
    let page = await_text(hung, "/metrics", "swarm_manager_leader 0");
    // A disk counts as stalled once a write has waited for four seconds.
    assert!(value(&page, "swarm_raft_disk_wait_seconds") >= Some(4.0), "{page}");
    assert!(hung.log().contains(STALLED));

    set_sync_millis(hung, HEALTHY);
    await_text(hung, "/readyz", "HTTP/1.1 200 ");
}

#[test]
fn single_manager_waits_for_its_disk() {
    let swarm = start(1);
    let manager = &swarm.managers[0];
    set_sync_millis(manager, HUNG);

    // The write blocks, and must succeed once the disk works again.
    thread::scope(|scope| {
        scope.spawn(|| manager.swarmctl("service create --replicas 0 host true"));
        await_text(manager, "/healthz", STALLED);
        set_sync_millis(manager, HEALTHY);
    });
    await_text(manager, "/readyz", "HTTP/1.1 200 ");
}

/// Each vote and each registration waits for a slow sync, and must not time out for ever. `/readyz`
/// answers 200 only once the node's agent has a session.
#[test]
fn managers_with_slow_disks_elect_a_leader_and_register_their_agents() {
    let mut swarm = start(3);
    let leader = swarm.await_reachable(3);
    for manager in swarm.running() {
        set_sync_millis(manager, SLOW);
    }

    swarm.managers.remove(leader).kill();

    await_write(&swarm.managers[0]);
    for manager in swarm.running() {
        await_text(manager, "/readyz", "HTTP/1.1 200 ");
    }
}
