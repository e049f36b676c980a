//! The logs of containers, as `swarmctl` shows them.

use super::{await_task, clear, create, start};
use crate::{
    daemon::eventually,
    docker_engine::{Engine, IMAGE},
    logs::{LogFollower, logs},
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn logs_of_containers_reach_the_client() {
    let engine = Engine::isolated();
    let manager = start(&engine);
    let create = |flags: &str, script: &str| {
        let flags = format!("--restart-condition none --stop-signal SIGKILL {flags}");
        create(&manager, &flags, &[IMAGE, "sh", "-c", script]);
    };
    let read = |line: &str| logs(&manager, &format!("service logs --raw {line}"));
    let both = "echo out; echo err >&2";
    create("--name both", both);
    create("--name terminal --tty", both);
    create("--name silent --log-driver none", both);
    create("--name count", "echo 1; sleep 0.1; echo 2; echo 3");
    let long = "echo 1; printf %01048576d 2; echo; printf %040000d 3";
    create("--name long", long);
    for service in ["both", "terminal", "silent", "count", "long"] {
        await_task(&manager, service, "COMPLETE");
    }
    assert_eq!(read("both"), ["out\n", "err\n"]);
    assert_eq!(read("terminal"), ["out\r\nerr\r\n", ""]);
    assert_eq!(read("count --tail 2"), ["2\n3\n", ""]);
    assert_eq!(read("count --tail 0"), ["", ""]);
    let lengths = |line| read(line)[0].lines().map(str::len).collect::<Vec<_>>();
    assert_eq!(lengths("long"), [1, 1 << 20, 40_000]);
    assert_eq!(logs(&manager, "task logs --raw --follow long.1"), read("long"));
    assert_eq!(lengths("long --tail 2"), [1 << 20, 40_000]);
    assert_eq!(lengths("long --tail 1"), [40_000]);
    let [timed, _] = read("count --timestamps");
    let times: Vec<_> = timed.lines().filter_map(|line| line.split(' ').next()).collect();
    // Lines that the engine reads at once have the same time.
    let later = timed.lines().filter(|line| *line >= times[1]).collect::<Vec<_>>();
    let [since, _] = read(&format!("count --timestamps --since {}", times[1]));
    assert_eq!((times.len(), since.lines().collect()), (3, later));

    let unreadable = "cannot be read: Error response from daemon: configured logging driver";
    let [out, err] = read("silent");
    assert!(out.is_empty() && err.starts_with("Warning: ") && err.contains(unreadable), "{err}");
    LogFollower::begin(&manager, "silent").await_error(unreadable);

    // Its container exists, and has never run.
    super::create(&manager, "--name never --restart-condition none", &[IMAGE, "/nope"]);
    await_task(&manager, "never", "FAILED");
    assert_eq!(read("never"), ["", ""]);

    create("--name web", "echo first; until [ -e /go ]; do sleep 0.1; done; echo last; sleep 1000");
    let follower = LogFollower::begin(&manager, "web");
    let await_lines = |expected: &[&[&str]]| {
        eventually(&format!("the lines {expected:?}"), || {
            let lines: Vec<_> = follower.lines().into_values().collect();
            if lines == expected { Ok(()) } else { Err(format!("{lines:?}")) }
        });
    };
    await_lines(&[&["first"]]);
    engine.shell(&engine.running("web").expect("a list")[0], ">/go");
    await_lines(&[&["first", "last"]]);
    manager.swarmctl("service update web --replicas 2");
    await_lines(&[&["first", "last"], &["first"]]);
    clear(&manager, &engine);
}
