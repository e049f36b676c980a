//! How containers end, or fail to start, and what the managers learn about it.

use std::time::Duration;

use super::{await_containers, await_end, await_stopped, await_task, clear, create, start};
use crate::{
    daemon::{Daemon, eventually},
    docker_engine::{Engine, IMAGE},
};

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn ends_of_containers_reach_the_managers() {
    let engine = Engine::isolated();
    let manager = start(&engine);
    let create = |flags: &str, command: &[&str]| {
        let flags = format!("--restart-condition none {flags}");
        create(&manager, &flags, &[&[IMAGE][..], command].concat());
    };
    create("--name done", &["true"]);
    create("--name failed", &["sh", "-c", "exit 7"]);
    create("--name missing", &["/nope"]);
    let grow = "x=1; for i in $(busybox seq 27); do x=$x$x; done";
    create("--name greedy --memory-limit 32m --memory-swap 0", &["sh", "-c", grow]);
    create("--name killed", &[]);
    let name = &await_containers(&manager, &engine, "killed", 1)[0];
    engine.docker(&format!("kill {name}"));
    for (service, state, code, error) in [
        ("done", "COMPLETE", 0, ""),
        ("failed", "FAILED", 7, "task: non-zero exit (7)"),
        ("missing", "FAILED", 127, "exec: \"/nope\": stat /nope: no such file or directory"),
        ("greedy", "FAILED", 137, "task: non-zero exit (137)"),
        ("killed", "FAILED", 137, "task: non-zero exit (137)"),
    ] {
        let status = await_end(&manager, service, state, error);
        assert_eq!(status["container"]["exit_code"], code, "{service}: {status}");
    }
    create("--name unbound --bind /nowhere:/data", &[]);
    let error = "bind source path does not exist: /nowhere";
    await_end(&manager, "unbound", "REJECTED", error);
    create("--name apart --isolation hyperv", &[]);
    await_end(&manager, "apart", "REJECTED", "hyperv");

    create("--name removed", &[]);
    let name = &await_containers(&manager, &engine, "removed", 1)[0];
    engine.docker(&format!("rm --force {name}"));
    // The engine kills it first, and the daemon may look in between.
    let status = &await_task(&manager, "removed", "FAILED")["status"];
    let errors = ["dockerexec: container destroyed", "task: non-zero exit (137)"];
    assert!(errors.iter().any(|error| status["err"] == *error), "{status}");

    // A task does not run before its container is healthy, and fails when it no longer is.
    let checks = "--health-interval 200ms --health-retries 5";
    create(&format!("--name ill --health-cmd false {checks}"), &[]);
    let status = await_end(&manager, "ill", "FAILED", "unhealthy container");
    assert_eq!(status["message"], "starting");
    let script = "trap exit TERM; >/fine; sleep 1000000 & wait";
    create(&format!("--name fine --health-cmd </fine {checks}"), &["sh", "-c", script]);
    let name = &await_containers(&manager, &engine, "fine", 1)[0];
    engine.shell(name, "rm /fine");
    await_end(&manager, "fine", "FAILED", "unhealthy container");
    await_stopped(&engine, "fine");
    check_health_settings(&manager, &engine);
    check_shutdown_of_the_machine(&manager, &engine);
    clear(&manager, &engine);
}

/// Checks that a task counts as failed if a shutdown of the machine stops its container, even
/// though the container exits with 0.
fn check_shutdown_of_the_machine(manager: &Daemon, engine: &Engine) {
    // The file `/fine` shows that the trap is set.
    let script = "trap 'exit 0' TERM; >/fine; sleep 1000000 & wait";
    create(manager, "--restart-condition none --name interrupted", &[IMAGE, "sh", "-c", script]);
    let name = &await_containers(manager, engine, "interrupted", 1)[0];
    eventually("a trap", || engine.try_shell(name, "cat /fine"));

    // A machine that shuts down takes these two steps.
    assert!(manager.command().arg("stop-processes").status().expect("it starts").success());
    engine.docker(&format!("stop {name}"));

    await_end(manager, "interrupted", "FAILED", "interrupted by a shutdown");
}

/// Checks the health check of an image, the timeout and the start period.
fn check_health_settings(manager: &Daemon, engine: &Engine) {
    let create = |flags: &str, words: &[&str]| {
        let flags = format!("--restart-condition none --stop-signal SIGKILL {flags}");
        create(manager, &flags, &[words, &["sleep", "1000000"]].concat());
    };
    engine.import("ill:1", "HEALTHCHECK --interval=200ms --retries=1 CMD echo of the image; false");
    create("--name born-ill", &["ill:1"]);
    create("--name unchecked --no-healthcheck", &["ill:1"]);
    let checks = "--health-interval 200ms --health-retries 1";
    // It ends by itself, because the engine waits for a check that it has failed to kill.
    let slow = ["--health-cmd", "sleep 3", IMAGE];
    create(&format!("--name slow --health-timeout 1s {checks}"), &slow);
    create(&format!("--name late --health-cmd </fine --health-start-period 1h {checks}"), &[IMAGE]);
    await_end(manager, "born-ill", "FAILED", "unhealthy container: of the image");
    await_containers(manager, engine, "unchecked", 1);
    await_end(manager, "slow", "FAILED", "exceeded timeout (1s)");
    let name = eventually("checks that fail in the start period", || {
        let name = engine.running("late")?.pop().ok_or("no container")?;
        let health = &engine.inspect(&name)["State"]["Health"];
        if health["Log"][1].is_object() { Ok(name) } else { Err(health.to_string()) }
    });
    await_task(manager, "late", "STARTING");
    engine.shell(&name, ">/fine");
    await_containers(manager, engine, "late", 1);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn container_that_ignores_its_stop_signal_is_killed_after_the_grace_period() {
    let engine = Engine::isolated();
    let manager = start(&engine);
    let script = "trap '' TERM; sleep 1000000";
    create(&manager, "--name web --stop-grace-period 1s", &[IMAGE, "sh", "-c", script]);
    let name = &await_containers(&manager, &engine, "web", 1)[0];
    manager.swarmctl("service update web --force");
    await_end(&manager, "web", "SHUTDOWN", "");
    // The engine lists events only up to the last whole second.
    let first = |event: &str| -> u64 {
        eventually(&format!("the event {event}"), || {
            let events = engine.docker(&format!(
                "events --since 1h --until 0s --filter container={name} --filter event={event} \
                 --format {{{{.TimeNano}}}}"
            ));
            events.lines().next().and_then(|line| line.parse().ok()).ok_or(events)
        })
    };
    let period = Duration::from_nanos(first("die") - first("kill"));
    assert!((1..9).contains(&period.as_secs()), "{period:?}");
    clear(&manager, &engine);
}
