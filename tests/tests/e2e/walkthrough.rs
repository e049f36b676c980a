//! What the tutorial says about one machine. `tutorial.rs` runs its commands.

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::daemon::{Daemon, eventually, now};

#[test]
fn cluster_and_node_are_shown_as_in_the_original_walkthrough() {
    let daemon = Daemon::start();
    let page = daemon.swarmctl("cluster inspect default");
    for line in [
        "Name        : default",
        "Orchestration settings:",
        "  Task history entries: 5",
        "Dispatcher settings:",
        "  Dispatcher heartbeat period: 5s",
        "Certificate Authority settings:",
        "  Certificate Validity Duration: 2160h0m0s",
        "  Join Tokens:",
    ] {
        assert!(page.lines().any(|found| found == line), "no line {line:?} in:\n{page}");
    }
    for role in ["Worker", "Manager"] {
        let start = format!("    {role}: SWMTKN-1-");
        let token = page.lines().find(|line| line.starts_with(&start)).expect("a join token");
        assert_eq!(token.len(), start.len() + 50 + 1 + 25, "{token}");
    }
    let listing = eventually("a node that is ready", || {
        let listing = daemon.swarmctl("node ls");
        if listing.contains("READY") { Ok(listing) } else { Err(listing) }
    });
    let node: Vec<_> = listing.lines().nth(2).expect("one node").split_whitespace().collect();
    assert_eq!(node[1..], ["node-1", "ACCEPTED", "READY", "ACTIVE", "REACHABLE", "*"]);
    let page = daemon.swarmctl("node inspect node-1");
    assert!(page.contains(": node-1") && page.contains("Operating System"), "{page}");
    let actors = daemon.swarmctl("node inspect --actors");
    let core = ["raft", "store", "scheduler", "replicated", "dispatcher", "agent"];
    let peers = ["announcer", "gossip-relay", "certificate-checker", "manager-recorder"];
    for actor in [&core[..], &peers, &["sender", "remotes-writer", "docker-events"]].concat() {
        assert!(actors.contains(actor), "no actor {actor} in:\n{actors}");
    }
}

#[test]
fn a_killed_process_comes_back_after_the_restart_delay() {
    let daemon = Daemon::start();
    daemon.swarmctl(
        "service create --name web --image host --command sleep --args 100002 --restart-delay 2s",
    );
    daemon.await_processes("100002", 1);
    daemon.swarmctl("service update web --replicas 2");
    let before = daemon.await_processes("100002", 2);
    let killed = now();
    // The first task has an earlier version of the service spec, which makes no difference.
    let oldest = nix::unistd::Pid::from_raw(before[0]);
    nix::sys::signal::kill(oldest, Signal::SIGKILL).unwrap();
    eventually("another process", || {
        let found = daemon.processes("100002");
        let is_back = found.len() == 2 && found != before;
        if is_back { Ok(()) } else { Err(format!("{found:?}")) }
    });
    assert!(killed.elapsed() >= Duration::from_secs(2), "the restart delay");
    daemon.await_replicas("web", "2/2");
    let tasks = daemon.swarmctl("task ls -a");
    let failed = tasks.lines().find(|line| line.contains("FAILED")).expect("the killed task");
    let id = failed.split_whitespace().next().expect("an id");
    let page = daemon.swarmctl(&format!("task inspect {id}"));
    assert!(page.contains(": task: non-zero exit (137)"), "{page}");
    assert!(
        page.lines().any(|line| line.contains("ExitCode") && line.ends_with(": 137")),
        "{page}"
    );
}

#[test]
fn a_changed_command_replaces_the_process() {
    let daemon = Daemon::start();
    daemon.swarmctl("service create --name web --image host --command sleep --args 100003");
    daemon.await_processes("100003", 1);
    daemon.swarmctl("service update web --args 100004");
    daemon.await_processes("100004", 1);
    daemon.await_processes("100003", 0);
    daemon.await_replicas("web", "1/1");
}

#[test]
fn daemon_exits_on_signals_and_its_tasks_keep_running() {
    let mut daemon = Daemon::start();
    daemon.swarmctl("service create --name web --image host --command sleep --args 100005");
    let before = daemon.await_processes("100005", 1);
    for signal in [Signal::SIGINT, Signal::SIGTERM] {
        assert_eq!(daemon.end(signal).code(), Some(0), "{signal} is a clean end");
        assert!(!daemon.socket().exists(), "the socket goes with the daemon");
        daemon.launch();
        daemon.await_replicas("web", "1/1");
        assert_eq!(daemon.await_processes("100005", 1), before, "the task was left alone");
    }
}
