//! What an operator does to the containers of tasks with Docker's own commands.

use super::{
    await_containers, await_end, await_statuses, await_stopped, await_task, clear, create, start,
};
use crate::{
    daemon::eventually,
    docker_engine::{Engine, IMAGE},
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn manual_changes_of_containers_are_shown_or_corrected() {
    let engine = Engine::isolated();
    let mut manager = start(&engine);
    let services = ["seen", "unseen", "cut", "changed"];
    for service in services {
        let flags = format!("--name {service} --restart-condition none --stop-signal SIGKILL");
        create(&manager, &flags, &[IMAGE]);
    }
    let [seen, unseen, cut, changed] =
        services.map(|service| await_containers(&manager, &engine, service, 1).remove(0));

    engine.docker(&format!("restart {seen}"));
    await_task(&manager, "seen", "FAILED");
    await_stopped(&engine, "seen");
    engine.docker(&format!("start {seen}"));
    await_stopped(&engine, "seen");
    engine.docker(&format!("network disconnect bridge {cut}"));
    await_end(&manager, "cut", "FAILED", "has lost its interface to the network bridge");
    engine.docker(&format!("update --restart always {changed}"));
    eventually("a container without a restart policy", || {
        let policy = engine.inspect(&changed)["HostConfig"]["RestartPolicy"].take();
        if policy["Name"] == "no" { Ok(()) } else { Err(policy.to_string()) }
    });
    engine.docker(&format!("pause {changed}"));
    await_statuses(&manager, "changed", 1, ("err", "the container is paused"));

    manager.kill();
    engine.docker(&format!("restart {unseen}"));
    engine.docker(&format!("start {seen}"));
    engine.docker(&format!("unpause {changed}"));
    manager.launch();
    await_end(&manager, "unseen", "FAILED", "the container was restarted outside of swarmd");
    await_stopped(&engine, "unseen");
    await_stopped(&engine, "seen");
    eventually("a task without an error", || {
        let status = await_task(&manager, "changed", "RUNNING")["status"].take();
        if status["err"].as_str().is_none_or(str::is_empty) {
            Ok(())
        } else {
            Err(status.to_string())
        }
    });
    engine.docker(&format!("rename {changed} other"));
    await_statuses(&manager, "changed", 1, ("err", "renamed to other"));
    engine.docker("pause other");
    clear(&manager, &engine);
}
