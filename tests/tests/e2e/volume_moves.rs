//! What the signals of its client mean for a move.
//!
//! The task of `db` on `m1` ends only once a file exists, so each move stays in its phase `STOPPING` until then.

use std::{
    fs,
    path::Path,
    process::{Child, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    daemon::{Daemon, Place, swarmctl},
    swarm::Swarm,
    volume_data::{assert_has, said},
    volumes::{await_output, await_text, create},
};

const MOVE: &str = "volume move data --to w1";

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn move_survives_a_killed_client_but_not_ctrl_c() {
    let swarm = Swarm::of(1);
    let manager = &swarm.managers[0];
    let folder = tempfile::tempdir().expect("a folder");
    create_db(manager, folder.path());
    let _worker = swarm.worker(Place::here("w1"));

    ctrl_c_cancels(manager, MOVE);
    ctrl_c_cancels(manager, "node drain m1 --move-volumes");
    another_client_cancels(manager);
    move_completes_without_its_client(manager, folder.path());
}

fn create_db(manager: &Daemon, folder: &Path) {
    let top = folder.display();
    let flags = format!(
        "--name db --sticky require --stop-grace-period 5m --mount source=data,target={top}/d --workdir {top}"
    );
    let script = "trap 'until [ -e may-end ]; do sleep 0.1; done; exit' TERM
                  echo yes >started; while :; do sleep 1; done";

    create(manager, &flags, script);
    await_text(manager, &folder.join("started"), "yes\n");
}

/// Starts a command, and returns its process once the move waits for the task.
fn begin_move(manager: &Daemon, line: &str) -> Child {
    let words = Vec::from_iter(line.split(' '));
    let client = swarmctl(&manager.socket(), &words).stderr(Stdio::piped()).spawn();

    await_output(manager, "volume inspect data", "is being moved from m1 to w1 (stopping)");
    client.expect("swarmctl starts")
}

#[track_caller]
fn assert_cancelled(client: Child) {
    let output = client.wait_with_output().expect("it ends");
    assert!(!output.status.success());
    assert_has(&String::from_utf8_lossy(&output.stderr), "stays on m1: the move was cancelled");
}

fn ctrl_c_cancels(manager: &Daemon, line: &str) {
    let client = begin_move(manager, line);
    kill(Pid::from_raw(client.id().cast_signed()), Signal::SIGINT).expect("it can be signalled");
    assert_cancelled(client);
}

fn another_client_cancels(manager: &Daemon) {
    let client = begin_move(manager, MOVE);
    manager.swarmctl("volume move data --cancel");
    assert_cancelled(client);
}

fn move_completes_without_its_client(manager: &Daemon, folder: &Path) {
    let mut client = begin_move(manager, MOVE);
    client.kill().expect("it runs");
    client.wait().expect("it ends");

    fs::write(folder.join("may-end"), "").expect("a file");
    await_output(manager, "volume ls --node w1", "db.1");
    assert_has(&said(manager, MOVE), "moved data to w1 already");
}
