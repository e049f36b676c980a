//! Every long-lived task of a daemon is in the supervision tree, where a panic is noticed.

use crate::{
    assert_none,
    sources::{Source, sources},
};

/// The files that start tasks or threads outside the tree: how many, and why none can fail unnoticed.
const UNSUPERVISED: &[(&str, usize, &str)] = &[
    ("actors/runtime/src/supervision/tree.rs", 3, "the tree itself"),
    ("node/api/src/service/backup.rs", 1, "one backup"),
    ("node/os/src/companion/hung.rs", 1, "one look at a process, after ten seconds"),
    ("node/os/src/companion/started.rs", 1, "only waits for a process"),
    ("node/network/src/resolver/server.rs", 4, "another process, which replaces ended listeners"),
    ("node/containers/src/engine/read_ahead.rs", 1, "one answer, whose reader repeats a panic"),
    ("node/containers/src/streams/exec.rs", 1, "one call of the engine"),
    ("node/containers/src/images/mod.rs", 1, "one pull, which is repeated after a panic"),
    ("node/containers/src/streams/log_rotation.rs", 1, "one probe, whose caller repeats a panic"),
    ("node/containers/src/stop_guard.rs", 1, "logs a panic and begins again"),
    ("node/executor/src/volumes/mirror/store.rs", 1, "one deletion, which a sweep repeats"),
    ("node/processes/src/exec.rs", 1, "only waits for a process"),
    ("node/processes/src/logs/writes.rs", 1, "the next reader replaces it if it has ended"),
    ("node/transport/src/incoming/mod.rs", 1, "one handshake"),
    ("node/proxy/src/listeners.rs", 2, "another process, which ends with any thread"),
    ("node/proxy/src/transport.rs", 1, "one connection"),
    ("node/ingress/src/proxy.rs", 1, "one connection"),
    (
        "node/transport/src/remote/selector/dedicated_thread.rs",
        1,
        "its jobs report a panic to their actor",
    ),
    ("node/transport/src/remote/gossip_relay.rs", 1, "one connection"),
    ("node/docker-api/src/engine.rs", 2, "one connection to the engine"),
    ("node/docker-api/src/server/connection.rs", 1, "one connection"),
    ("node/docker-api/src/routes/containers/start.rs", 1, "one start of a container"),
    (
        "node/network/src/resolver/ipv6_relay/mod.rs",
        2,
        "another process, which replaces ended listeners",
    ),
    ("node/network/src/resolver/ipv6_relay/tcp.rs", 1, "one connection"),
    ("node/network/src/resolver/ipv6_relay/udp.rs", 1, "one flow"),
    ("node/restic/src/process.rs", 1, "only waits for a process"),
    ("node/restic/src/relay.rs", 1, "another process, which ends with any thread"),
    ("node/os/src/thread.rs", 1, "the thread of a tree"),
];

/// Calls that start a process, or something that belongs to an actor or to the caller.
const OWNED: &[&str] = &[
    ".spawn()",
    "fn spawn(",
    "posix_spawn(",
    "shim::spawn(",
    "RunningHealthCheck::spawn(",
    "ctx.spawn(",
    "AbortOnDrop::spawn(",
    "scope.spawn(",
];

/// Counts the tasks and threads that a text starts.
fn count_spawns(text: &str) -> usize {
    let code = text.lines().map(str::trim).filter(|line| !line.starts_with("//"));
    let code = OWNED.iter().fold(String::from_iter(code), |code, call| code.replace(call, ""));
    let calls = ["spawn(", "spawn_local(", "spawn_on(", "spawn_local_on(", "spawn_fn("];
    calls.iter().map(|call| code.matches(call).count()).sum()
}

fn is_of_a_daemon(source: &Source) -> bool {
    let others = ["tests", "testing", "node/tools/src/bench/", "node/tools/src/dev/"];
    ["node/", "actors/"].iter().any(|folder| source.path.starts_with(folder))
        && !others.iter().any(|part| source.path.contains(part))
}

#[test]
fn tasks_and_threads_are_counted_but_not_futures_of_actors() {
    for (text, expected) in [
        ("background.spawn(run());\ntokio::spawn(run());", 2),
        ("set\n    .spawn_local(run());", 1),
        ("Handle::current().spawn(\n    run(),\n);", 1),
        ("ctx\n    .spawn(run()); command.spawn()?; spawn_blocking(work);", 0),
        ("// tokio::spawn(run());", 0),
    ] {
        assert_eq!(count_spawns(text), expected, "{text}");
    }
}

#[test]
fn long_lived_tasks_are_in_the_supervision_tree() {
    let mut complaints = Vec::new();
    for source in sources().iter().filter(|source| is_of_a_daemon(source)) {
        let listed = UNSUPERVISED.iter().find(|(path, ..)| *path == source.path);
        let listed = listed.map_or(0, |(_, count, _)| *count);
        let found = count_spawns(source.shipped());
        if found != listed {
            complaints.push(format!("{}: starts {found}, {listed} are listed", source.path));
        }
    }
    let rule = "tasks outside the tree: use `background::supervise`, or list a short-lived one";
    assert_none(rule, &complaints);
}
