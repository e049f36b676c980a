//! Stopped containers of a project: `docker stop` leaves one with data stopped, and `cp` reaches its files.

use std::fs;

use super::project_machine::Machine;
use crate::{
    checks::require, daemon::eventually, docker_engine::IMAGE, network::within,
    routers::clients::get, volume_data::assert_has, volumes::await_output,
};

/// Returns a server with data that adds a line to a file outside its volume at each start.
fn server(port: u16, restart: &str) -> String {
    format!(
        "{{<<: *quick, restart: {restart}, ports: ['{port}:80'], volumes: [/d], \
         command: sh -c 'echo run >>/runs; exec httpd -f -h /'}}"
    )
}

/// Waits until a published port answers from a container that has started this often.
#[track_caller]
fn await_runs(machine: &Machine, port: u16, count: usize) {
    let address = format!("127.0.0.1:{port}");

    eventually(&format!("run {count} on port {port}"), || {
        match within(&machine.engine.network(), || get(&address, "/runs")) {
            Ok(runs) if runs.matches("run").count() == count => Ok(()),
            other => Err(format!("{other:?}\n{}", machine.run("ps --all --no-trunc"))),
        }
    });
}

/// Stops the container of a service through the engine, and returns its name once the leader knows of the stop.
#[track_caller]
fn stop_through_docker(machine: &Machine, service: &str) -> String {
    let container = machine.container(service);
    machine.engine.docker(&format!("stop {container}"));

    let listing = format!("service ps --no-trunc shop_{service}");
    await_output(&machine.manager, &listing, "stopped through Docker");
    container
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn container_with_data_stays_stopped_until_someone_starts_it() {
    let machine = Machine::start();
    machine.write_services(&format!("web: {}", server(8080, "always")));
    machine.run("up");

    let container = stop_through_docker(&machine, "web");
    assert_has(&machine.run("ps"), "Stopped");
    assert_eq!(machine.run("ps --services --status exited").trim(), "web");
    assert_has(&machine.try_run("cluster status").unwrap_or_else(|text| text), "shop_web");

    let task = machine.run("ps --format {{.TaskID}}");
    machine.write("pass", "secret");
    machine.run("cluster backup --volumes --stop --require-complete --passphrase-file pass saved");
    assert_eq!(
        machine.run("ps --format {{.TaskID}}"),
        task,
        "a backup must not start the container"
    );

    machine.engine.docker(&format!("start {container}"));
    await_runs(&machine, 8080, 2);

    machine.engine.docker(&format!("restart {container}"));
    await_runs(&machine, 8080, 3);

    for (command, runs) in [("start", 4), ("up", 5)] {
        eventually("a running task", || {
            let listed = machine.run("ps --format {{.CurrentState}}");
            require(listed.to_lowercase().starts_with("running"), listed)
        });
        stop_through_docker(&machine, "web");

        machine.run(command);
        await_runs(&machine, 8080, runs);
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn reboot_starts_a_stopped_container_only_under_restart_always() {
    let mut machine = Machine::start();
    let write_services = |machine: &Machine, policy_of_db: &str| {
        let web = server(8080, "always");
        machine.write_services(&format!("web: {web}, db: {}", server(8081, policy_of_db)));
    };
    write_services(&machine, "always");
    machine.run("up");

    // The typed service reaches the running task.
    let first_container = machine.container("db");
    let first_run = machine.present_run("db");
    write_services(&machine, "unless-stopped");
    machine.run("up");
    assert_eq!(machine.present_run("db"), first_run);

    stop_through_docker(&machine, "web");
    stop_through_docker(&machine, "db");
    machine.manager.kill();
    machine.engine.cut_power();
    machine.engine.launch();
    machine.manager.launch();

    await_runs(&machine, 8080, 2);
    assert_has(&machine.run("ps db"), "Stopped");

    eventually("a start by hand", || {
        machine.engine.try_docker(&format!("start {first_container}"))
    });
    await_runs(&machine, 8081, 2);
}

/// Returns the flags of `docker run` that copy the labels of a container.
fn label_flags(machine: &Machine, container: &str) -> String {
    let inspected = machine.engine.docker(&format!("inspect {container}"));
    let inspected: serde_json::Value = serde_json::from_str(&inspected).expect("JSON");
    let labels = inspected[0]["Config"]["Labels"].as_object().expect("labels");

    let flag = |(key, value): (&String, &serde_json::Value)| {
        format!("--label={key}={}", value.as_str().unwrap_or_default())
    };
    Vec::from_iter(labels.iter().map(flag)).join(" ")
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn removed_container_is_created_again_once_its_clone_has_stopped() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, restart: always, volumes: [data:/d]}");
    machine.run("up");

    let container = stop_through_docker(&machine, "web");
    let labels = label_flags(&machine, &container);
    machine.engine.docker(&format!(
        "run --detach --name clone --network none --volume shop_data:/d {labels} {IMAGE} sleep 1000"
    ));
    machine.engine.docker(&format!("rm {container}"));

    await_output(&machine.manager, "service ps --no-trunc shop_web", "run `docker stop clone`");
    machine.engine.docker("kill clone");

    assert_ne!(machine.container("web"), container);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn files_are_copied_into_and_out_of_a_stopped_container() {
    let machine = Machine::start();
    machine.write("conf/site", "sent");
    machine.write("key", "sesame");
    machine.write("note", "copied");
    machine.write_services("web: {<<: *quick, volumes: [data:/d, ./conf:/conf:ro, ./key:/key:ro]}");
    machine.run("up --send-files");
    machine.shell("web", "printf rows >/d/table");
    machine.run("stop");

    machine.run("cp web:/d/table table");
    machine.run("cp note web:/");
    machine.run("start");

    let table = fs::read_to_string(machine.folder.path().join("table"));
    assert_eq!(table.expect("it was copied"), "rows");
    assert_eq!(machine.shell("web", "cat /note /conf/site /key"), "copiedsentsesame");

    // The next start gets a new container, which would lack the file.
    machine.run("stop");
    machine.run("volume export shop_data --output data.tar");
    machine.run("volume import shop_data --replace --input data.tar");
    let refusal = machine.try_run("cp note web:/").expect_err("the container is outdated");
    assert_has(&refusal, "gets a new container");
}
