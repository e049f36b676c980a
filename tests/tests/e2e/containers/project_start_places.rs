//! A container starts where all its data is, and nothing is created to make it fit.

use std::fs;

use super::{beside, project_machine::Machine};
use crate::{docker_engine::Engine, swarm::Swarm, volume_data::assert_has, volumes::await_output};

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn run_with_a_local_folder_never_gets_a_second_copy_of_a_volume() {
    let engine = Engine::isolated();
    let worker_engine = Engine::isolated();
    let mut swarm = Swarm::on(vec![beside(&engine, "m1")]);
    let _worker = swarm.worker(beside(&worker_engine, "w1"));
    let folder = tempfile::tempdir().expect("a folder");
    let machine = Machine { manager: swarm.managers.remove(0), engine, folder };

    // The constraint only brings the volume to the worker. It would forbid the move.
    for constraints in ["node.hostname==w1", ""] {
        let placement = format!("placement: {{constraints: [{constraints}]}}");
        machine.write_services(&format!(
            "tool: {{<<: *quick, network_mode: none}}, db: {{<<: *quick, network_mode: none, \
             volumes: [data:/d], deploy: {{update_config: {{monitor: 1s}}, {placement}}}}}"
        ));
        machine.run("up --resolve-image never");
    }
    machine.run("exec db busybox cp /seed/file /d/row");

    let out = machine.folder.path().join("out");
    fs::create_dir(&out).expect("a folder");
    let archive =
        format!("run --rm -v shop_data:/d -v {}:/out tool busybox cp /d/row /out", out.display());

    let refusal = machine.try_run(&archive).expect_err("the volume is on the worker");
    assert_has(&refusal, "swarmctl volume move shop_data --from w1 --to m1");

    // No task has used this volume, so only the worker knows of it.
    worker_engine.docker("volume create shop_unused");
    let refusal = machine.try_run(&archive.replace("shop_data", "shop_unused"));
    assert_has(&refusal.expect_err("it is on the worker"), "move shop_unused --from w1 --to m1");
    assert!(!machine.engine.docker("volume ls --quiet").contains("shop_"));

    machine.run("volume move shop_data --from w1 --to m1");
    machine.run(&archive);
    assert!(out.join("row").exists());
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn restart_waits_for_a_read_only_folder_and_does_not_create_it() {
    let machine = Machine::start();
    machine.write("conf/site", "settings");
    machine.write_services("web: {<<: *quick, restart: always, volumes: ['./conf:/conf:ro']}");
    machine.run("up");
    let container = machine.container("web");

    machine.rename("conf", "away");
    machine.engine.crash(&container);

    await_output(&machine.manager, "service explain shop_web", "which was moved or deleted");
    assert!(!machine.folder.path().join("conf").exists());

    machine.rename("away", "conf");
    assert_eq!(machine.shell("web", "cat /conf/site"), "settings");
}
