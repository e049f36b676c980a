//! A database whose only data is in volumes without a name finds that data in its next container.

use super::{await_containers, beside, project_machine::Machine};
use crate::{
    daemon::eventually, docker_engine::Engine, fleet, swarm::Swarm, volume_data::assert_has,
    volumes::await_output,
};

/// The image declares `/state`, and the services of [`create`] mount an anonymous volume at `/extra`.
const WRITE: &str = "printf row >/state/rows; printf s >/extra/rows";
const READ: &str = "cat /state/rows /extra/rows";

fn machine_with_database() -> Machine {
    let machine = Machine::start();
    machine.engine.import("database", "VOLUME /state");
    machine
}

/// Creates the service `shop_db`, and writes its rows.
fn create(machine: &Machine, flags: &str) {
    let quick = "--stop-signal SIGKILL --restart-delay 0s --update-monitor 1s";
    machine.run(&format!(
        "service create --name shop_db --wait --volume /extra {quick} {flags} database sleep 1000"
    ));
    machine.shell("db", WRITE);
}

/// Kills the container of `shop_db`, and waits for the next one.
fn crash(machine: &Machine) {
    let old = machine.container("db");
    machine.engine.docker(&format!("kill {old}"));

    eventually("another container", || {
        let running = machine.engine.running("shop_db")?;
        running.into_iter().find(|name| *name != old).ok_or_else(String::new)
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn plain_service_keeps_its_volumes_in_a_crash_and_an_update() {
    let machine = machine_with_database();
    create(&machine, "--update-order start-first");

    crash(&machine);
    assert_eq!(machine.shell("db", READ), "rows");

    let old = machine.container("db");
    assert_has(&machine.run("service update shop_db --env-add A=1 --wait"), "updated stop-first");
    assert_eq!(machine.shell("db", READ), "rows");

    let time = |container: &str, key: &str| {
        machine.engine.inspect(container)["State"][key].as_str().expect("a time").to_owned()
    };
    assert!(time(&old, "FinishedAt") < time(&machine.container("db"), "StartedAt"));
}

/// With `prefer`, the container has anonymous volumes, like one that an earlier release has started.
#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn next_container_takes_over_the_anonymous_volumes_of_a_running_one() {
    let machine = machine_with_database();
    machine.run("cluster update --sticky prefer --taskhistory 0");
    create(&machine, "--replicas 1");
    crash(&machine);
    assert_eq!(machine.shell("db", "echo /state/*"), "/state/*");
    machine.shell("db", WRITE);
    let container = machine.container("db");

    machine.run("service update shop_db --sticky require --wait");
    await_output(&machine.manager, "volume ls", "m1 bound shop_db.1");
    assert_eq!(machine.container("db"), container);

    // No container has the volumes in between.
    machine.run("service scale shop_db=0 --wait");
    eventually("no container", || match machine.engine.docker("ps --all --quiet") {
        left if left.is_empty() => Ok(()),
        left => Err(left),
    });
    machine.run("service scale shop_db=1 --wait");
    assert_eq!(machine.shell("db", READ), "rows");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn replica_of_a_stack_waits_for_the_node_with_the_volume_of_its_image() {
    let engines = [(); 2].map(|()| Engine::isolated());
    for engine in &engines {
        engine.import("database", "VOLUME /state");
    }
    let swarm = Swarm::on(vec![beside(&engines[0], "m1")]);
    let manager = &swarm.managers[0];
    let mut worker = swarm.worker(beside(&engines[1], "w1"));
    manager.swarmctl("cluster update --heartbeatperiod 1s");

    let file = manager.state().with_file_name("stack.yml");
    let db = "{image: database, command: sleep 1000, networks: [host]}";
    let text = format!("{{services: {{db: {db}}}, networks: {{host: {{external: true}}}}}}");
    std::fs::write(&file, text).expect("a file");
    manager.swarmctl("node pause m1");
    manager.swarmctl(&format!("stack deploy shop --resolve-image never -c {}", file.display()));
    await_containers(manager, &engines[1], "shop_db", 1);
    manager.swarmctl("node activate m1");

    worker.kill();

    await_output(manager, "service explain shop_db", "shop_db.1 is not replaced, because volume");
    assert_eq!(fleet::tasks(manager, "shop_db").expect("a list").len(), 1);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn volume_of_an_image_outlasts_down_until_a_command_empties_it() {
    let machine = machine_with_database();
    let service = "{<<: *quick, image: database, command: sleep 1000, network_mode: none";
    machine.write_services(&format!(
        "db: {service}}}, cache: {service}, x-swarm: {{sticky: prefer}}}}"
    ));
    let rows_after = |lines: &[&str]| {
        for service in ["db", "cache"] {
            machine.shell(service, "printf row >/state/rows");
        }
        for line in lines {
            let output = machine.run(line);
            assert!(!output.contains("stays behind in"), "{line}: {output}");
        }
        ["db", "cache"].map(|service| machine.shell(service, "echo /state/*") == "/state/rows")
    };
    machine.run("up");

    assert_eq!(rows_after(&["down", "up"]), [true; 2]);
    assert_eq!(rows_after(&["down", "down -v --yes", "up"]), [false; 2]);
    assert_eq!(rows_after(&["down", "up -V"]), [false; 2]);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn canary_is_refused_for_kept_volumes_also_after_scaling() {
    let machine = machine_with_database();
    create(&machine, "--replicas 1");
    machine.run("service scale shop_db=2 --wait");

    let refusal = machine.try_run("service update shop_db --canary 1").expect_err("two writers");

    assert_has(&refusal, "a canary would use the data of its slot");
}
