//! The managers lose a deployment, and the repeated `up` finds its data on the nodes.

use super::{beside, project_machine::Machine};
use crate::{
    daemon::{Place, eventually},
    damaged_log::{lose_changes_from, page_before_next_changes},
    docker_engine::{Engine, IMAGE},
    fleet::lasting,
    swarm::Swarm,
    volume_data::assert_has,
};

/// Gives an engine the image `database`, which declares the volume `/state`.
fn build_image(machine: &Machine, engine: &Engine) {
    machine.write("image/Dockerfile", &format!("FROM {IMAGE}\nVOLUME /state"));
    let context = machine.folder.path().join("image");

    engine.docker(&format!("build --tag database {}", context.display()));
}

/// Writes a project whose service `db` has data in `./data` and in the volume of its image.
fn write_project(machine: &Machine, folder: &str) {
    let quick = "network_mode: none, stop_signal: SIGKILL, deploy: {update_config: {monitor: 1s}}";
    let service = format!("{{image: database, {quick}, volumes: [./data:/data]}}");

    machine
        .write(&format!("{folder}/c.yml"), &format!("{{name: shop, services: {{db: {service}}}}}"));
    machine.write(&format!("{folder}/data/.gitkeep"), "");
}

/// Runs a script in the container of `db` on an engine, until it succeeds.
fn run_on(engine: &Engine, script: &str) -> String {
    eventually("a container", || {
        engine.try_shell(&engine.running("shop_db")?.pop().ok_or_else(String::new)?, script)
    })
}

const UP: &str = "up --resolve-image never";
const WRITE_ROWS: &str = "printf rows >/data/table; printf index >/state/table";
const READ_IN_NEW_CONTAINER: &str = "! test -e /old-container && cat /data/table /state/table";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn up_after_a_repair_finds_the_data_of_a_lost_deployment_and_move() {
    let engine = Engine::isolated();
    let target = Engine::isolated();
    let mut swarm = Swarm::on(vec![Place { engine: engine.host(), ..lasting("m1") }]);
    let _worker = swarm.worker(beside(&target, "w1"));
    let folder = tempfile::tempdir().expect("a folder");
    let mut machine = Machine { manager: swarm.managers.remove(0), engine, folder };

    build_image(&machine, &machine.engine);
    build_image(&machine, &target);
    write_project(&machine, "shop");
    let page = page_before_next_changes(&machine.manager);

    machine.run(&format!("-f shop/c.yml {UP}"));
    machine.shell("db", WRITE_ROWS);
    machine.run("node drain m1 --move-volumes --wait");
    run_on(&target, "printf +later >>/data/table; touch /old-container");

    lose_changes_from(&mut machine.manager, page);
    eventually("the worker", || machine.try_run(&format!("-f shop/c.yml {UP}")));

    assert_eq!(run_on(&target, READ_IN_NEW_CONTAINER), "rows+laterindex");
    assert_eq!(machine.engine.running("shop_db"), Ok(Vec::new()));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn lost_data_of_another_folder_is_named_and_taken_once_the_project_is_confirmed() {
    let mut machine = Machine::start();
    build_image(&machine, &machine.engine);
    write_project(&machine, "shop");
    write_project(&machine, "copy");
    let page = page_before_next_changes(&machine.manager);

    machine.run(&format!("-f shop/c.yml {UP}"));
    machine.shell("db", &format!("{WRITE_ROWS}; touch /old-container"));
    lose_changes_from(&mut machine.manager, page);

    let refusal = machine.try_run(&format!("-f copy/c.yml {UP}")).expect_err("it is refused");
    assert_has(&refusal, "shop/data on m1 (last started or stopped at");

    machine.run(&format!("-p shop -f copy/c.yml {UP}"));
    assert_eq!(run_on(&machine.engine, READ_IN_NEW_CONTAINER), "rowsindex");
}
