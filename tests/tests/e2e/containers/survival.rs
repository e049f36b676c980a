//! Containers outlive the daemon, and what a daemon or an engine leaves behind is found again.

use nix::sys::signal::Signal;

use super::{await_containers, await_stopped, await_task, beside, clear, create, start};
use crate::{
    daemon::{Daemon, Place, eventually},
    docker_engine::{Engine, IMAGE},
    logs::{LogFollower, logs},
    monitoring::await_text,
    swarm::{self, Swarm},
};

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn containers_are_adopted_after_a_restart_of_the_daemon_or_the_engine() {
    let mut engine = Engine::isolated();
    let mut manager = Daemon::at(Place { metrics: true, ..beside(&engine, "node-1") });
    manager.launch();
    create(&manager, "--name web --replicas 3", &[IMAGE]);
    let job = "until [ -e /end ]; do sleep 1; done; exit 7";
    create(&manager, "--name job --restart-condition none", &[IMAGE, "sh", "-c", job]);
    create(&manager, "--name lost --restart-condition none", &[IMAGE]);
    let before = await_containers(&manager, &engine, "web", 3);
    let job = &await_containers(&manager, &engine, "job", 1)[0];
    let lost = &await_containers(&manager, &engine, "lost", 1)[0];

    manager.kill();
    engine.shell(job, ">/end");
    engine.docker(&format!("rm --force {lost}"));
    await_stopped(&engine, "job");
    assert_eq!(engine.running("web"), Ok(before.clone()), "they run without the daemon");

    manager.launch();
    let status = &await_task(&manager, "job", "FAILED")["status"];
    assert_eq!(status["err"], "task: non-zero exit (7)");
    assert_eq!(status["container"]["exit_code"], 7);
    let status = &await_task(&manager, "lost", "FAILED")["status"];
    assert_eq!(status["err"], "dockerexec: container destroyed");
    manager.swarmctl("service update web --replicas 4");
    let after = await_containers(&manager, &engine, "web", 4);
    assert!(before.iter().all(|name| after.contains(name)), "{before:?} are not in {after:?}");

    engine.end(Signal::SIGKILL);
    let [out, err] = logs(&manager, "service logs web");
    assert!(out.is_empty() && err.contains("cannot be read: Docker engine at unix://"), "{err}");
    LogFollower::begin(&manager, "web").await_error("interrupted, retrying: Docker engine at");
    await_engine_label(&manager, Some("unreachable"));
    for command in ["node ls", "service explain web", "events"] {
        eventually(command, || {
            let shown = manager.try_swarmctl(command)?;
            if shown.contains("engine stopped") { Ok(()) } else { Err(shown) }
        });
    }
    assert!(await_text(&manager, "/readyz", "engine stopped").starts_with("HTTP/1.1 503 "));
    await_text(&manager, "/healthz", "HTTP/1.1 200 ");
    manager.await_replicas("web", "4/4");
    engine.launch_with(&["--live-restore"]);
    await_engine_label(&manager, None);
    await_text(&manager, "/readyz", "HTTP/1.1 200 ");
    assert_eq!(await_containers(&manager, &engine, "web", 4), after);
    // The daemon watches them again.
    engine.docker(&format!("kill {}", after[0]));
    await_task(&manager, "web", "FAILED");
    clear(&manager, &engine);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn server_that_exits_with_its_engine_fails_while_the_engine_is_away() {
    let mut engine = Engine::isolated();
    let manager = start(&engine);
    let server = "trap 'exit 0' TERM; while true; do sleep 1; done";
    create(&manager, "--name web --restart-condition on-failure", &[IMAGE, "sh", "-c", server]);
    await_containers(&manager, &engine, "web", 1);

    engine.end(Signal::SIGTERM);

    let status = &await_task(&manager, "web", "FAILED")["status"];
    assert!(status["err"].to_string().contains("its Docker engine"), "{status}");
    engine.launch();
    clear(&manager, &engine);
}

/// Waits until the only node is ready, and its label `swarm.engine` has this first word.
#[track_caller]
fn await_engine_label(manager: &Daemon, expected: Option<&str>) {
    eventually(&format!("the label {expected:?}"), || {
        let node = &swarm::nodes(manager)?[0];
        let label = node["description"]["engine"]["labels"]["swarm.engine"].as_str();
        let fits = label.and_then(|label| label.split(':').next()) == expected;
        if fits && node["status"]["state"] == "READY" { Ok(()) } else { Err(node.to_string()) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn node_removes_its_own_leftovers_and_nothing_else() {
    let engine = Engine::isolated();
    let swarm = Swarm::on(vec![beside(&engine, "node-1")]);
    let mut worker = swarm.worker(beside(&engine, "node-2"));
    let (manager, node) = (&swarm.managers[0], swarm::node_id(&worker));
    create(manager, "--name near --constraint node.hostname==node-1", &[IMAGE]);
    create(manager, "--name far --constraint node.hostname==node-2", &[IMAGE]);
    let near = await_containers(manager, &engine, "near", 1);
    await_containers(manager, &engine, "far", 1);

    worker.kill();
    manager.swarmctl("service remove far");
    // The container `ours` looks as if the daemon had been killed before it stored the task. The
    // other one belongs to a user.
    for (name, owner) in [("ours", "swarmd"), ("mine", "me")] {
        engine.docker(&format!(
            "run --detach --name {name} --label swarm.executor={owner} \
             --label com.docker.swarm.node.id={node} --label com.docker.swarm.task.id=t {IMAGE}"
        ));
    }
    worker.spawn();
    eventually("the end of the leftovers", || {
        let mut expected = vec!["mine".to_owned(), near[0].clone()];
        expected.sort();
        let listed = engine.try_docker("ps --all --format {{.Names}}")?;
        let mut names: Vec<_> = listed.lines().map(str::to_owned).collect();
        names.sort();
        if names == expected { Ok(()) } else { Err(listed + &worker.log()) }
    });
    assert_eq!(await_containers(manager, &engine, "near", 1), near);
    clear(manager, &engine);
    assert_eq!(engine.docker("ps --format {{.Names}}"), "mine");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn killed_daemon_and_engine_continue_with_exactly_the_wanted_containers() {
    let mut engine = Engine::isolated();
    let mut manager = start(&engine);
    create(&manager, "--name web --restart-delay 0s", &[IMAGE]);
    await_containers(&manager, &engine, "web", 1);
    for is_daemon_first in [true, false] {
        manager.swarmctl("service update web --replicas 10");
        eventually("containers that are being started", || match engine.running("web")?.len() {
            count @ 0..3 => Err(format!("{count} containers\n{}", manager.log())),
            _ => Ok(()),
        });
        if is_daemon_first {
            manager.kill();
            engine.end(Signal::SIGKILL);
            manager.launch();
            engine.launch();
        } else {
            engine.end(Signal::SIGKILL);
            manager.kill();
            engine.launch();
            manager.launch();
        }
        await_containers(&manager, &engine, "web", 10);
        manager.swarmctl("service update web --replicas 1");
        await_containers(&manager, &engine, "web", 1);
    }
    clear(&manager, &engine);
}
