//! Recoveries that need no leader, lose nothing, and work as they are printed. Also the help that operators get on
//! the way: usable join commands, a hint for a wrong mount, and an unlock prompt that restores the terminal.

use std::{fs, net::TcpListener, path::Path, process::Command};

use serde_json::json;

use crate::{
    autolock::start_locked,
    backup::swarmd,
    checks::require,
    daemon::{Daemon, Place, binary, eventually},
    fleet::{await_nodes, lasting},
    force_new_cluster::await_no_leader,
    swarm::{self, Swarm, invitation},
    volume_data::assert_has,
};

/// Identifies the process of the service `kept` among the processes of all tests.
const SLEEP_ARGUMENT: &str = "104702";

/// Waits until a daemon has logged a text.
#[track_caller]
fn await_log(daemon: &Daemon, text: &str) {
    eventually(text, || {
        let log = daemon.log();
        require(log.contains(text), log)
    });
}

/// Writes the file `backup` to a folder, and its passphrase to the file `pass`.
fn write_backup(manager: &Daemon, folder: &Path) {
    fs::write(folder.join("pass"), "a passphrase").expect("a file");
    manager.swarmctl(&format!(
        "cluster backup --passphrase-file {0}/pass {0}/backup",
        folder.display()
    ));
}

/// Starts a daemon that waits for `init` or `join`, as after the installation of the package.
fn start_as_packaged(place: Place) -> Daemon {
    let mut daemon = Daemon::at(place);
    daemon.spawn_with_words(&["--idle"]);
    await_log(&daemon, "waiting for init or join");
    daemon
}

#[test]
#[ignore = "long: --include-ignored"]
fn managers_that_a_forced_recovery_removes_set_their_locked_logs_aside() {
    let mut swarm = Swarm::on(["m1", "m2", "m3"].map(lasting).into());
    let folder = tempfile::tempdir().expect("a folder");
    let key = folder.path().join("key");
    swarm.managers[0].swarmctl("cluster update default --autolock");
    fs::write(&key, swarm.managers[0].swarmctl("cluster unlock-key -q")).expect("a file");
    let unlock = format!("--unlock-key-file={}", key.display());

    // The first manager misses a write, and then forces a new cluster without that write.
    swarm.managers[0].kill();
    swarm.await_reachable(2);
    swarm.managers[1].swarmctl("service create --name newer --replicas 0 host true");
    swarm.managers[1..].iter_mut().for_each(Daemon::kill);
    swarm.managers[0].launch_with(&[&unlock, "--force-new-cluster"]);
    swarm::persist(&swarm.managers[0], "node rm --force m3");

    // The other managers keep the write: each sets its raft log aside in `former-manager.1`.
    // Reading that log still needs the unlock key.
    for removed in &mut swarm.managers[1..] {
        removed.spawn_with_words(&[&unlock, "--idle"]);
        await_log(removed, "raft log set aside");

        let inspect = format!("inspect {}", removed.state().join("former-manager.1").display());
        assert!(swarmd(folder.path(), &inspect).is_err_and(|error| error.contains("is locked")));
        let listing = swarmd(folder.path(), &format!("{inspect} {unlock}")).expect("a listing");
        assert!(listing.contains(" newer\n"), "{listing}");
    }
}

/// The raft log of `m2` may have writes that the recovered `m1` lacks. A demoted manager deletes
/// its log when it starts, so the operator is warned.
#[test]
fn demotion_after_a_forced_recovery_says_how_to_keep_the_log() {
    let mut swarm = Swarm::on(["m1", "m2"].map(lasting).into());
    swarm.managers.iter_mut().for_each(Daemon::kill);
    swarm.managers[0].launch_with(&["--force-new-cluster"]);

    let said = eventually("a demotion", || {
        let output = swarm.managers[0].run("node demote m2");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        if output.status.success() { Ok(said) } else { Err(said) }
    });
    assert!(said.contains("copy its state directory before you start the node"), "{said}");
}

#[test]
#[ignore = "long: --include-ignored"]
fn manager_without_a_leader_gives_its_key_and_a_backup_and_leaves_while_locked() {
    let mut swarm = Swarm::of(2);
    let other = swarm.managers.remove(0);
    let mut manager = swarm.managers.remove(0);
    let folder = manager.state().with_file_name("");
    manager.swarmctl(&format!(
        "service create --name kept --constraint node.hostname==m2 host sleep {SLEEP_ARGUMENT}"
    ));
    manager.await_processes(SLEEP_ARGUMENT, 1);
    manager.swarmctl("cluster update default --autolock");
    let key = manager.swarmctl("cluster unlock-key -q");

    // One of two managers is no majority.
    drop(other);
    await_no_leader(&manager);
    assert_eq!(manager.swarmctl("cluster unlock-key -q"), key);
    backup_without_a_leader_says_that_it_may_be_behind(&manager, &folder);
    locked_manager_leaves_by_force_and_stops_its_task(&mut manager);

    // The backup brings the service back.
    swarmd(&folder, "restore -d state --passphrase-file pass backup").expect("no cluster is left");
    manager.launch();
    manager.swarmctl("service rm kept");
}

/// Without a leader, a manager cannot know whether it has all committed writes. It saves what it
/// has, and marks the backup.
fn backup_without_a_leader_says_that_it_may_be_behind(manager: &Daemon, folder: &Path) {
    write_backup(manager, folder);

    let listing = swarmd(folder, "inspect --passphrase-file pass backup").expect("a listing");
    assert_has(&listing, "possibly behind");
    // The calling test has created the service `kept`.
    assert_has(&listing, " kept\n");
}

/// Autolock is on, so the restarted manager waits for its unlock key. An operator who has lost the
/// key must still be able to leave, without leaving the process of the service `kept` behind.
fn locked_manager_leaves_by_force_and_stops_its_task(manager: &mut Daemon) {
    manager.kill();
    start_locked(manager);
    assert_has(&manager.refused("cluster leave"), "--force");

    manager.swarmctl("cluster leave --force");
    manager.await_processes(SLEEP_ARGUMENT, 0);
    manager.wait();
}

/// Runs on a worker the command that `cluster join-token` prints, as an operator would.
fn join_as_printed(worker: &Daemon, manager: &Daemon) {
    let printed = manager.swarmctl("cluster join-token worker");
    let command = printed.lines().find_map(|line| line.trim().strip_prefix("swarmctl "));
    worker.swarmctl(command.expect("a command"));
}

#[test]
#[ignore = "long: --include-ignored"]
fn packaged_nodes_follow_a_restore_and_a_newer_worker_joins_again() {
    let swarm = Swarm::of(1);
    let lost_manager = &swarm.managers[0];

    // The worker `known` joins before the backup, and `newer` after it.
    let known = start_as_packaged(Place::here("known"));
    join_as_printed(&known, lost_manager);
    let mut restored = start_as_packaged(Place::here("m1"));
    let folder = restored.state().with_file_name("");
    write_backup(lost_manager, &folder);
    let mut newer = swarm.worker(Place::here("newer"));
    drop(swarm);

    restored.kill();
    swarmd(&folder, "restore -d state --passphrase-file pass backup").expect("it is restored");
    restored.launch_with(&["--idle"]);
    let address = swarm::address(&restored);

    // The new address is enough for `known`, but `newer` needs a token again.
    known.swarmctl(&format!("cluster reconnect {address}"));
    newer.kill();
    newer.spawn_with_words(&["--idle", "--join-addr", &address]);
    await_log(&newer, "the cluster has no record of this node");
    newer.kill();
    newer.spawn_with_words(&invitation(&restored, "worker"));
    await_nodes(&restored, &[("known", "READY"), ("m1", "READY"), ("newer", "READY")]);
}

#[test]
fn silent_managers_do_not_hide_one_that_answers() {
    let swarm = Swarm::of(1);
    let mut worker = start_as_packaged(Place::here("w1"));

    // Three addresses that never answer come before that of the manager.
    let silent = Vec::from_iter((0..3).map(|_| TcpListener::bind("127.0.0.1:0").expect("a port")));
    let mut addresses: Vec<String> =
        silent.iter().map(|listener| listener.local_addr().expect("bound").to_string()).collect();
    addresses.push(swarm::address(&swarm.managers[0]));

    // The worker joins. It would log the download of the root certificate only if an attempt
    // failed.
    let token = swarm::token(&swarm.managers[0], "worker");
    worker.swarmctl(&format!("cluster join --token {token} {}", addresses.join(" ")));
    assert!(!worker.log().contains("root certificate download"), "{}", worker.log());

    // The worker also registers after a restart with these addresses in `state.json`, its list of
    // managers. The log is removed so that the first registration cannot satisfy the wait.
    worker.kill();
    let known = Vec::from_iter(addresses.iter().map(|addr| json!({ "node_id": "", "addr": addr })));
    fs::write(worker.state().join("state.json"), json!(known).to_string()).expect("a file");
    fs::remove_file(worker.state().with_file_name("swarmd.log")).expect("it exists");
    worker.spawn();
    await_log(&worker, "registered with dispatcher");
}

/// A manager can listen on 0.0.0.0, but another machine cannot join it at that address.
#[test]
fn join_command_has_no_unspecified_address() {
    let mut daemon = Daemon::at(Place { address: "0.0.0.0:0".to_owned(), ..Place::here("m1") });
    daemon.launch();

    let printed = daemon.swarmctl("cluster join-token worker");
    assert!(!printed.contains(" 0.0.0.0"), "{printed}");
}

/// As in Docker, a mount without `type` is a volume. A user who writes the path `/srv` as its
/// source means a bind mount.
#[test]
fn path_as_the_source_of_a_volume_is_refused_with_a_hint() {
    let daemon = Daemon::start();

    let error = daemon.refused("service create --mount source=/srv,target=/data redis");

    assert_has(&error, "type=bind");
}

#[test]
fn interrupted_unlock_prompt_turns_echo_on_again() {
    /// Runs the command in its arguments on a terminal, and ends the command at its prompt. Echo
    /// must be off at the prompt and on afterwards. Item 3 of `tcgetattr` has the terminal's local
    /// modes.
    const TERMINAL: &str = "
import os, pty, signal, subprocess, sys, termios
outer, inner = pty.openpty()
child = subprocess.Popen(sys.argv[1:], stdin=inner, stderr=inner)
os.read(outer, 1)
assert not termios.tcgetattr(inner)[3] & termios.ECHO
child.send_signal(signal.SIGTERM)
child.wait()
assert termios.tcgetattr(inner)[3] & termios.ECHO
";
    let daemon = Daemon::start();

    let mut python = Command::new("python3");
    python.args(["-c", TERMINAL]).arg(binary("swarmctl")).args(["cluster", "unlock"]);
    assert!(python.env("SWARM_SOCKET", daemon.socket()).status().expect("it starts").success());
}
