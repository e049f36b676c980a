//! Locked managers, and new keys for their logs.

use std::{fs, io::Write, path::Path, process::Stdio};

use node::identity::{KeyFile, KeyFileAccess};
use protocol::unlock_key::UnlockKey;

use crate::{
    daemon::{Daemon, Place, eventually, swarmctl},
    fleet::{self, lasting},
    swarm::{self, Swarm},
    writer::Writer,
};

/// Reads the key file of a node as its daemon would with this unlock key. An empty one is none.
fn key_file(daemon: &Daemon, key: &str) -> Result<KeyFile, String> {
    let (lock, folder) = (KeyFileAccess::default(), daemon.state().join("certificates"));
    lock.unlock(&folder, key.trim().parse::<UnlockKey>().into_iter().collect());
    lock.edit(&folder, |_| {}).map_err(|error| format!("{error:?}\n{}", daemon.log()))
}

/// Waits until a node has exactly this unlock key, and a single data key if any.
#[track_caller]
pub(crate) fn await_key(daemon: &Daemon, key: &str) -> KeyFile {
    eventually("a key file with the unlock key", || {
        let file = key_file(daemon, key)?;
        let is_settled = file.unlock_key.is_some() != key.is_empty() && file.pending_key.is_none();
        if is_settled { Ok(file) } else { Err(daemon.log()) }
    })
}

#[track_caller]
fn await_new_data_key(daemon: &Daemon, before: &KeyFile) -> KeyFile {
    eventually("another data key", || {
        Some(await_key(daemon, ""))
            .filter(|it| it.data_key != before.data_key)
            .ok_or_else(|| daemon.log())
    })
}

pub(crate) fn unlock(daemon: &Daemon, key: &str) -> Result<(), String> {
    let mut command = swarmctl(&daemon.socket(), &["cluster", "unlock"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("swarmctl starts");
    child.stdin.take().expect("a pipe").write_all(key.as_bytes()).expect("it reads");
    let output = child.wait_with_output().expect("it ends");
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| String::from_utf8_lossy(&output.stderr).into())
}

#[track_caller]
pub(crate) fn start_locked(daemon: &mut Daemon) {
    daemon.spawn();
    eventually("a locked manager", || match daemon.try_swarmctl("node ls") {
        Err(error) if error.contains("this manager is locked") => Ok(()),
        other => Err(format!("{other:?}\n{}", daemon.log())),
    });
}

/// Locks the only manager of a cluster, and starts it again.
pub(crate) fn lock_and_restart(daemon: &mut Daemon) {
    daemon.swarmctl("cluster update default --autolock");
    let key = daemon.swarmctl("cluster unlock-key -q");
    await_key(daemon, &key);
    daemon.kill();
    start_locked(daemon);
    assert_eq!(unlock(daemon, &key), Ok(()));
}

/// Whether a file in a folder contains the bytes.
pub(crate) fn contains(path: &Path, bytes: &[u8]) -> bool {
    match fs::read_dir(path) {
        Ok(files) => files.flatten().any(|file| contains(&file.path(), bytes)),
        // Opening a named pipe would block.
        Err(_) if !path.is_file() => false,
        Err(_) => fs::read(path)
            .unwrap_or_default()
            .windows(bytes.len())
            .any(|it| it[0] == bytes[0] && it == bytes),
    }
}

/// Checks a copy of the disk of a stopped manager, also with the files from before it was locked.
fn check_unreadable(daemon: &Daemon, key: &str, earlier: &Path) {
    let file = await_key(daemon, key);
    let unlock_key: UnlockKey = key.trim().parse().expect("a key");
    let data_key = file.data_key.expect("it is a manager");
    for secret in [
        b"planted-secret",
        &unlock_key.0[..],
        data_key.bytes(),
        file.key.secret_pkcs8_der(),
        b"BEGIN PRIVATE KEY",
    ] {
        assert!(!contains(&daemon.state(), secret), "{secret:?}");
    }
    let mut thief = Daemon::at(Place::here("thief"));
    copy(&daemon.state().join("raft"), &thief.state().join("raft"));
    copy(earlier, &thief.state().join("certificates"));
    thief.spawn();
    assert!(!thief.wait().success() && thief.log().contains("cannot decrypt"), "{}", thief.log());
}

/// Waits until the nodes have reported that `count` tasks of a service run.
fn await_reported_running(manager: &Daemon, service: &str, count: usize) {
    eventually("tasks that are reported as running", || {
        let tasks = fleet::tasks(manager, service)?;
        let running = tasks.iter().filter(|task| task["status"]["state"] == "RUNNING");
        if running.count() == count { Ok(()) } else { Err(format!("{tasks:?}")) }
    });
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for file in fs::read_dir(from).expect("a folder").flatten() {
        fs::copy(file.path(), to.join(file.file_name())).expect("a file");
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn three_locked_managers_restart_wait_and_lead() {
    let mut swarm = Swarm::on(["m1", "m2"].map(lasting).into());
    let (folder, first) = (tempfile::tempdir().expect("a folder"), &swarm.managers[0]);
    let [secret, earlier, keys] = ["secret", "earlier", "keys"].map(|it| folder.path().join(it));
    fs::write(&secret, "planted-secret").expect("a file");
    first.swarmctl(&format!("secret create password {}", secret.display()));
    first.swarmctl("service create --name a --mode global --secret password host sleep 103301");
    // `m3` will be off during two rotations of keys. However long they take, it must not count as down,
    // because its task would then be replaced.
    first.swarmctl("cluster update default --heartbeatperiod 2m");
    copy(&first.state().join("certificates"), &earlier);
    let plain = await_key(first, "");

    assert!(first.swarmctl("cluster update default --autolock").contains("SWMKEY-1-"));
    let old = first.swarmctl("cluster unlock-key --quiet");
    eventually("another private key", || {
        (await_key(first, &old).key != plain.key).then_some(()).ok_or_else(|| first.log())
    });
    assert!(first.refused("cluster unlock").contains("not locked"));
    swarm.add(lasting("m3"));
    swarm.await_reachable(3);
    await_reported_running(&swarm.managers[0], "a", 3);
    let tasks = swarm.managers[0].await_processes("103301", 3);
    await_key(&swarm.managers[2], &old);
    swarm.managers[2].kill();
    swarm.await_reachable(2);
    let new = swarm.managers[0].swarmctl("cluster unlock-key --quiet --rotate");
    swarm.running().for_each(|manager| drop(await_key(manager, &new)));
    swarm.managers[..2].iter_mut().for_each(Daemon::kill);
    check_unreadable(&swarm.managers[0], &new, &earlier);

    swarm.managers[..2].iter_mut().for_each(start_locked);
    for manager in &swarm.managers[..2] {
        assert!(unlock(manager, &old).is_err_and(|error| error.contains("invalid key provided")));
        assert!(unlock(manager, "hello").is_err_and(|error| error.contains("SWMKEY-1-")));
        assert_eq!(unlock(manager, &new), Ok(()));
    }
    fs::write(&keys, format!("\u{feff}{}\r\n\r\n{old}", new.trim())).expect("a file");
    swarm.managers[2].launch_with(&["--unlock-key-file".as_ref(), keys.as_os_str()]);
    swarm.await_reachable(3);
    await_key(&swarm.managers[2], &new);
    assert_eq!(swarm.managers[0].processes("103301"), tasks);

    swarm::persist(&swarm.managers[0], "node demote m3");
    assert!(await_key(&swarm.managers[2], "").data_key.is_none(), "a worker is not locked");
    swarm::persist(&swarm.managers[0], "cluster update default --autolock=false");
    await_key(&swarm.managers[0], "");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn data_key_is_replaced_on_request_and_after_a_demotion_without_losing_a_write() {
    let mut swarm =
        Swarm::on(["m1", "m2", "m3"].map(|it| Place { metrics: true, ..lasting(it) }).into());
    let mut files = Vec::from_iter(swarm.running().map(|manager| await_key(manager, "")));
    let writer = Writer::start("w", &swarm.managers[..1]);
    for round in 0..3 {
        swarm::persist(&swarm.managers[0], "cluster update default --rotate-data-key");
        writer.await_more(3);
        // It may be anywhere in its rotation.
        std::thread::sleep(std::time::Duration::from_millis(40) * round);
        swarm.managers[1].kill();
        swarm.managers[1].launch();
        files =
            swarm.running().zip(&files).map(|(it, file)| await_new_data_key(it, file)).collect();
    }
    let written = writer.end();
    swarm.await_reachable(3);
    swarm::persist(&swarm.managers[0], "node demote m3");
    swarm.running().zip(&files).take(2).for_each(|(it, file)| drop(await_new_data_key(it, file)));
    swarm.managers.iter_mut().for_each(Daemon::kill);
    swarm.managers[..2].iter_mut().for_each(Daemon::spawn);
    swarm.await_reachable(2);
    written.check_all(&swarm);
}
