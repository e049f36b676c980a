//! Full and read-only disks. These tests mount file systems, and need the permission to do so.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use crate::{
    audit::await_line,
    checks::require,
    daemon::{Daemon, Place, ends, error_line, eventually},
    fleet::{await_nodes, processes_on},
    metrics::value,
    monitoring::await_text,
    swarm::{Swarm, invitation},
    volume_data::assert_has,
    volumes::await_output,
};

/// An in-memory file system, mounted on a daemon's state directory.
pub(crate) struct Mounted(PathBuf);

impl Mounted {
    pub(crate) fn new(at: &Path) -> Self {
        fs::create_dir_all(at).expect("the folder can be made");
        mount(&["-t", "tmpfs", "-o", "size=40m,mode=700", "tmpfs"], at);
        Self(at.to_owned())
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        // Tasks that are being killed may still use the file system.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.0).status();
        assert!(unmounted.is_ok_and(|status| status.success()), "it can be unmounted");
    }
}

fn mount(options: &[&str], at: &Path) {
    let mounted = Command::new("mount").args(options).arg(at).status();
    assert!(mounted.is_ok_and(|status| status.success()), "it can be mounted");
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn full_disk_ends_the_daemon_without_losing_data() {
    let mut daemon = Daemon::idle();
    let mounted = Mounted::new(&daemon.state());
    daemon.launch();
    let filler = daemon.state().join("filler");
    let free = fill(&filler);
    assert!(free.is_err(), "the disk is full");
    // Each service is a log entry of this size. There is no space for the next log segment.
    let label = format!("x={}", "y".repeat(100_000));
    let create = |number: u32| {
        format!(
            "service create --name s{number} --image host --command true --replicas 0 --label {label}"
        )
    };
    let acknowledged = (0..400).take_while(|number| daemon.try_swarmctl(&create(*number)).is_ok());
    let acknowledged = acknowledged.count();
    assert!((10..400).contains(&acknowledged), "{acknowledged} writes were taken");
    let status = daemon.wait();
    assert_eq!(status.code(), Some(1));
    let log = daemon.log();
    let line = error_line(&log);
    assert!(line.contains("raft log closed") && line.contains("No space left"), "{line}");
    fs::remove_file(&filler).expect("the filler can be removed");
    daemon.launch();
    let services = daemon.swarmctl("service ls -q").lines().count();
    assert!((acknowledged..=acknowledged + 1).contains(&services), "{services} services");
    daemon.swarmctl(&create(1_000));
    daemon.kill();
    drop(mounted);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn temporarily_full_disk_stops_no_task() {
    const ARGUMENT: &str = "100301";
    let mut daemon = Daemon::idle();
    let mounted = Mounted::new(&daemon.state());
    daemon.launch();
    daemon.swarmctl(&format!(
        "service create --name web --image host --command sleep --args {ARGUMENT} --replicas 2"
    ));
    daemon.await_replicas("web", "2/2");
    let running = daemon.await_processes(ARGUMENT, 2);
    let filler = daemon.state().join("filler");
    fill(&filler).expect_err("the disk is full");
    // The log has preallocated space for this change. The new task has none.
    daemon.swarmctl("service update web --replicas 3");
    eventually("a task that cannot start", || {
        let reason = daemon.swarmctl("service explain web");
        if reason.contains("No space left") { Ok(()) } else { Err(reason) }
    });
    fs::remove_file(&filler).expect("the filler can be removed");
    daemon.await_replicas("web", "3/3");
    fill(&filler).expect_err("the disk is full");
    daemon.kill();
    for _ in 0..2 {
        let (status, said) = ends(&mut daemon.command());
        assert_eq!(status.code(), Some(1));
        let line = error_line(&said);
        assert!(line.contains("No space left") || line.contains("StorageFull"), "{line}");
    }
    fs::remove_file(&filler).expect("the filler can be removed");
    daemon.launch();
    daemon.await_replicas("web", "3/3");
    let still = daemon.processes(ARGUMENT);
    assert!(running.iter().all(|pid| still.contains(pid)), "{running:?} became {still:?}");
    daemon.swarmctl("service remove web");
    daemon.await_processes(ARGUMENT, 0);
    daemon.kill();
    drop(mounted);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn worker_with_a_full_disk_stops_tasks_and_gets_none_until_it_has_space() {
    let swarm = Swarm::of(1);
    let (manager, mut worker) = (&swarm.managers[0], Daemon::at(Place::here("w1")));
    let mounted = Mounted::new(&worker.state());
    worker.spawn_with_words(&invitation(manager, "worker"));
    await_nodes(manager, &[("m1", "READY"), ("w1", "READY")]);
    let create = |name: &str, flags: &str, argument: u32| {
        manager.swarmctl(&format!(
            "service create --name {name} --image host --command sleep --args {argument} \
             --restart-delay 100ms {flags}"
        ))
    };
    create("pinned", "--constraint node.hostname==w1", 100_311);
    manager.await_replicas("pinned", "1/1");
    let filler = worker.state().join("filler");
    fill(&filler).expect_err("the disk is full");
    // The worker usually gets some of these tasks before it has noticed.
    create("web", "--replicas 4 --restart-condition none", 100_312);
    manager.await_replicas("web", "4/4");
    assert_eq!(processes_on(manager, 100_312).len(), 4);
    await_output(manager, "node inspect w1", "State : READY Disk : cannot write /");
    manager.swarmctl("service remove pinned");
    worker.await_processes("100311", 0);
    create("waiting", "--constraint node.hostname==w1", 100_313);
    await_output(manager, "service explain waiting", "its disk is full or not writable: cannot");
    fs::remove_file(&filler).expect("the filler can be removed");
    worker.await_processes("100313", 1);
    assert!(!manager.swarmctl("node inspect w1").contains("No space left"));
    assert_eq!(processes_on(&worker, 100_312).len(), 0);
    manager.swarmctl("service remove waiting");
    worker.await_processes("100313", 0);
    worker.kill();
    drop(mounted);
}

/// Writes until the disk is full.
fn fill(path: &Path) -> std::io::Result<()> {
    use std::io::Write;
    let mut file = fs::File::create(path)?;
    for _ in 0..100 {
        file.write_all(&[0; 1 << 20])?;
    }
    file.sync_all()
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn read_only_disk_is_reported() {
    let daemon = Daemon::idle();
    let mounted = Mounted::new(&daemon.state());
    mount(&["-o", "remount,ro"], &daemon.state());
    let (status, said) = ends(&mut daemon.command());
    assert_eq!(status.code(), Some(1));
    let line = error_line(&said);
    assert!(line.contains(&daemon.state().display().to_string()), "{line}");
    assert!(line.contains("Read-only file system"), "{line}");
    drop(mounted);
}

#[test]
#[ignore = "long, and needs root: --include-ignored"]
fn manager_with_a_full_disk_fails_autolock_and_counts_lost_audit_lines() {
    let mut swarm = Swarm::of(1);
    let mut follower = Daemon::at(Place { metrics: true, ..Place::here("m2") });
    let _mounted = Mounted::new(&follower.state());
    follower.launch_with(&invitation(&swarm.managers[0], "manager"));
    swarm.managers.push(follower);
    swarm.await_reachable(2);

    let leader = &swarm.managers[0];
    let follower = &swarm.managers[1];
    // An audited call shows that the follower's audit log works before its disk fills up.
    follower.swarmctl("cluster unlock-key");
    await_line(follower, &json!({ "call": "CA/GetUnlockKey" }));

    let filler = follower.state().join("filler");
    fill(&filler).expect_err("the disk is full");
    // Autolock fails, because the follower cannot write its key in encrypted form.
    let error =
        leader.try_swarmctl("cluster update default --autolock").expect_err("a key is in clear");
    assert_has(&error, "manager m2 is unchanged");
    assert_has(&error, "No space left");
    lose_audit_lines(follower);

    fs::remove_file(&filler).expect("the filler can be removed");
    await_count_of_lost_lines(follower);
    leader.swarmctl("cluster update default --autolock");
}

/// Makes audited calls on a manager whose disk is full, until its metrics count several lost lines.
/// The number of calls varies, because some lines may still fit into the last block of the audit
/// log.
fn lose_audit_lines(manager: &Daemon) {
    eventually("a lost line", || {
        manager.swarmctl("cluster unlock-key");
        let page = await_text(manager, "/metrics", "swarm_disk_full 1");
        require(value(&page, "swarm_audit_lost_lines_total") > Some(2.0), page)
    });
}

/// Waits until the audit log says how many lines it has lost, and has no partly written line.
fn await_count_of_lost_lines(manager: &Daemon) {
    eventually("a line with the count", || {
        let log = fs::read_to_string(manager.state().join("audit.log")).expect("it exists");
        let are_lines_whole = log.lines().all(|line| serde_json::from_str::<Value>(line).is_ok());
        require(are_lines_whole && log.contains("\"lost\":"), log)
    });
}
