//! A daemon with more tasks than it may open files.

use crate::daemon::{Daemon, Place};

const ARGUMENT: &str = "100601";

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn daemon_with_more_tasks_than_open_files_writes_and_restarts() {
    let place = Place { open_files: Some(OPEN_FILES), ..Place::here("node-1") };
    let mut daemon = Daemon::at(place);
    daemon.launch();
    let create = "service create --image host --name";
    daemon.swarmctl(&format!("{create} web --command sleep --args {ARGUMENT} --replicas {TASKS}"));
    daemon.await_replicas("web", &format!("{TASKS}/{TASKS}"));
    let running = daemon.await_processes(ARGUMENT, TASKS);
    // These writes need more than one log segment.
    let label = format!("x={}", "y".repeat(100_000));
    for number in 0..200 {
        daemon.swarmctl(&format!("{create} s{number} --command true --replicas 0 --label {label}"));
    }
    daemon.kill();
    daemon.launch();
    daemon.await_replicas("web", &format!("{TASKS}/{TASKS}"));
    assert_eq!(daemon.processes(ARGUMENT), running, "the tasks run on");
    daemon.swarmctl("service remove web");
    daemon.await_processes(ARGUMENT, 0);
}

/// The daemon's limit of open files, and the number of its tasks.
const OPEN_FILES: u32 = 128;
const TASKS: usize = 150;
