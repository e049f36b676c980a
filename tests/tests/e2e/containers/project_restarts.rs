//! The containers of a project keep their files, addresses and names, as under Compose.

use nix::sys::signal::Signal;

use super::project_machine::Machine;
use crate::{
    daemon::eventually, network::within, routers::clients::get, volume_data::assert_has,
    volumes::await_output,
};

/// A server that listens only on its host name, and adds a line to a file outside its volumes at each start.
const WEB: &str = "web: {<<: *quick, ports: ['8080:80'], volumes: [data:/d], x-swarm: {http: 'host=a.test,tls=off'}, \
    command: sh -c 'echo run >>/runs; exec httpd -f -h / -p $$(busybox hostname -i):80'}";

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn container_lasts_until_its_task_ends() {
    let mut machine = Machine::start();
    machine.write_services(WEB);
    machine.run("up");
    let container = machine.container("web");
    await_runs(&machine, 1);

    machine.engine.crash(&container);
    await_runs(&machine, 2);

    machine.engine.end(Signal::SIGTERM);
    machine.engine.launch();
    await_runs(&machine, 3);

    machine.manager.kill();
    machine.engine.cut_power();
    machine.engine.launch();
    machine.manager.launch();
    await_runs(&machine, 4);

    machine.manager.kill();
    machine.engine.docker(&format!("restart {container}"));
    machine.manager.launch();
    await_runs(&machine, 5);

    killed_container_keeps_its_files_and_its_address(&machine, &container);
    container_of_an_ended_task_cannot_be_started(&machine);
    crashing_release_is_rolled_back(&machine);
}

/// Waits until the published port answers from a container that has started this often.
#[track_caller]
fn await_runs(machine: &Machine, count: usize) {
    eventually(&format!("run {count}"), || {
        match within(&machine.engine.network(), || get("127.0.0.1:8080", "/runs")) {
            Ok(runs) if runs.matches("run").count() == count => Ok(()),
            other => Err(format!("{other:?}\n{}", machine.run("ps --all --no-trunc"))),
        }
    });
}

fn killed_container_keeps_its_files_and_its_address(machine: &Machine, container: &str) {
    let address = machine.shell("web", "busybox hostname -i");

    machine.engine.docker(&format!("kill {container}"));
    await_runs(machine, 6);

    assert_eq!(machine.shell("web", "busybox hostname -i"), address);
    assert_has(&machine.shell("web", "busybox nslookup -type=a shop_web."), &address);
}

fn container_of_an_ended_task_cannot_be_started(machine: &Machine) {
    let container = machine.container("web");

    machine.run("up --force-recreate");
    await_runs(machine, 1);

    assert_has(
        &machine.engine.try_docker(&format!("start {container}")).expect_err("it has ended"),
        ".hosts",
    );
}

fn crashing_release_is_rolled_back(machine: &Machine) {
    machine.write_services(&WEB.replace("echo run >>/runs", "echo no database; exit 3"));

    let error = machine.try_run("up --rollback-on-failure").expect_err("it crashes");

    assert_has(&error, "non-zero exit (3)");
    assert_has(&error, "  no database");
    await_runs(machine, 1);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn version_without_restart_is_tried_once_until_it_has_stayed_up() {
    let machine = Machine::start();
    // The program fails after a second, except at its third start and from its sixth on.
    let script = "echo run >>/d/runs; case $$(busybox wc -l </d/runs) in 1|2|4|5) sleep 1; exit 1;; esac; exec sleep 1000";
    machine.write_services(&format!(
        "web: {{<<: *quick, ports: [80], volumes: [data:/d], command: [sh, -c, '{script}']}}"
    ));
    let run_count = || machine.run("run --rm --quiet web cat /d/runs").matches("run\n").count();

    assert_has(&machine.try_run("up").expect_err("it fails"), "is tried once");
    machine.try_run("up").expect_err("it fails again");
    assert_eq!(run_count(), 2);

    machine.run("up");
    let restart = machine.try_run("restart web");
    eventually("two restarts", || match run_count() {
        6 => Ok(()),
        count => {
            Err(format!("{count} runs after {restart:?}:\n{}", machine.run("ps --all --no-trunc")))
        }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn long_import_without_restart_is_not_repeated() {
    let machine = Machine::start();
    let script = "echo run >>/d/runs; sleep 7; exit 1";
    machine.write_services(&format!(
        "import: {{<<: *quick, volumes: [data:/d], command: [sh, -c, '{script}']}}"
    ));

    machine.run("up --detach");

    await_output(&machine.manager, "service ps shop_import", "Failed");
    assert_eq!(machine.run("run --rm --quiet import cat /d/runs").matches("run\n").count(), 1);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn peers_find_each_other_before_they_are_healthy() {
    let machine = Machine::start();
    let peer = |other: &str| {
        format!(
            "<<: *quick, command: httpd -f -h /, healthcheck: {{test: wget -qO- {other}/seed/file, interval: 1s}}"
        )
    };
    machine.write_services(&format!("a: {{{}}}, b: {{{}, scale: 2}}", peer("b"), peer("a")));

    machine.run("up --wait-timeout 60s");

    for slot in [1, 2] {
        let hostname = machine.run(&format!("exec --index {slot} b cat /etc/hostname"));
        for client in ["a", "a", "--index 2 b"] {
            assert_eq!(
                machine.run(&format!("exec {client} wget -qO- shop-b-{slot}/etc/hostname")),
                hostname
            );
        }
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn group_is_suggested_and_replaces_no_task() {
    let machine = Machine::start();
    let write_members = |keys: &str| {
        let member = format!("<<: *quick, volumes: [/d], environment: [PEER=m1:80], {keys}");
        machine.write_services(&format!("m1: &member {{{member}}}, m2: *member"));
    };
    write_members("");
    assert_has(&machine.run("up"), "shop_m1, shop_m2 look like one clustered program");
    let container = machine.present_run("m2");

    write_members("x-swarm: {group: m}");

    assert_has(&machine.run("up"), "swarmctl volume move shop_m2_d");
    assert_eq!(machine.present_run("m2"), container);
}
