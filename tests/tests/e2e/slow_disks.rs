//! Managers whose syncs hang or take long.

use std::{fs, process::Command, thread};

use crate::{
    daemon::{Daemon, Place, eventually},
    fleet::lasting,
    metrics::value,
    monitoring::await_text,
    swarm::{Swarm, invitation},
};

const HUNG: u32 = u32::MAX;
const STALLED: &str = "disk of the raft log is stalled";

/// Starts managers whose syncs obey `set_sync_millis`.
fn start(count: usize) -> Swarm {
    let mut swarm = Swarm { managers: Vec::new() };
    for number in 1..=count {
        let mut daemon = Daemon::at(Place { metrics: true, ..lasting(&format!("m{number}")) });
        let library = daemon.state().with_file_name("slow_sync.so");
        let mut rustc = Command::new("rustc");
        rustc
            .args([
                "--edition=2024",
                "--crate-type=cdylib",
                "-Dwarnings",
                "data/slow_sync.rs",
                "-o",
            ])
            .arg(&library);
        assert!(
            rustc.current_dir(env!("CARGO_MANIFEST_DIR")).status().expect("it starts").success()
        );
        let mut command = daemon.command();
        command
            .env("LD_PRELOAD", library)
            .env("SYNC_DELAY_FILE", daemon.state().with_file_name("delay"));
        command.args(
            swarm.managers.first().into_iter().flat_map(|first| invitation(first, "manager")),
        );
        daemon.spawn_command(command);
        swarm.managers.push(daemon);
        swarm.await_reachable(number);
    }
    swarm
}

fn set_sync_millis(daemon: &Daemon, millis: u32) {
    fs::write(daemon.state().with_file_name("delay"), millis.to_string()).expect("a file");
}

fn write(manager: &Daemon) {
    eventually("a write", || manager.try_swarmctl("service create --replicas 0 host true"));
}

#[test]
fn leader_whose_disk_hangs_gives_way_and_names_the_disk() {
    let swarm = start(3);
    let first = swarm.await_reachable(3);
    let hung = &swarm.managers[first];
    set_sync_millis(hung, HUNG);
    write(&swarm.managers[(first + 1) % 3]);
    write(hung);
    for probe in ["/healthz", "/readyz"] {
        assert!(await_text(hung, probe, STALLED).starts_with("HTTP/1.1 503 "));
    }
    let page = await_text(hung, "/metrics", "swarm_manager_leader 0");
    assert!(value(&page, "swarm_raft_disk_wait_seconds") >= Some(4.0), "{page}");
    assert!(hung.log().contains(STALLED));
    set_sync_millis(hung, 0);
    await_text(hung, "/readyz", "HTTP/1.1 200 ");
}

#[test]
fn single_manager_waits_for_its_disk() {
    let swarm = start(1);
    let manager = &swarm.managers[0];
    set_sync_millis(manager, HUNG);
    thread::scope(|scope| {
        scope.spawn(|| manager.swarmctl("service create --replicas 0 host true"));
        await_text(manager, "/healthz", STALLED);
        set_sync_millis(manager, 0);
    });
    await_text(manager, "/readyz", "HTTP/1.1 200 ");
}

#[test]
fn managers_with_slow_disks_elect_a_leader_and_register_their_agents() {
    let mut swarm = start(3);
    let first = swarm.await_reachable(3);
    swarm.running().for_each(|manager| set_sync_millis(manager, 1_500));
    swarm.managers.remove(first).kill();
    write(&swarm.managers[0]);
    for manager in swarm.running() {
        await_text(manager, "/readyz", "HTTP/1.1 200 ");
    }
}
