//! What the cluster does with the containers of a project whose health checks fail, and what it says about that.

use super::project_machine::Machine;
use crate::{daemon::eventually, network::within, routers::clients::get, volume_data::assert_has};

/// The keys of a server that is unhealthy while it has the file `/ill`.
const SERVER: &str = "<<: *quick, command: httpd -f -h /, healthcheck: \
    {test: 'test ! -e /ill || { echo copying; exit 1; }', interval: 500ms, retries: 1}";

/// Waits until a command prints a text, whatever its exit code is. Returns all that it has printed.
#[track_caller]
fn await_text(machine: &Machine, line: &str, text: &str) -> String {
    eventually(text, || {
        let (Ok(output) | Err(output)) = machine.try_run(line);
        if output.contains(text) { Ok(output) } else { Err(output) }
    })
}

fn started_at(machine: &Machine, service: &str) -> String {
    machine.engine.inspect(&machine.container(service))["State"]["StartedAt"].to_string()
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn unhealthy_database_and_member_run_on_with_their_names_and_ports() {
    let machine = Machine::start();
    let write = |group: &str| {
        machine.write_services(&format!(
            "db: {{{SERVER}, volumes: [data:/data], ports: ['8080:80']}}, \
             donor: {{{SERVER}, x-swarm: {{group: {group}}}}}"
        ));
    };
    write("default");
    machine.run("up");
    let first_starts = ["db", "donor"].map(|service| started_at(&machine, service));

    // The group reaches a task that already runs.
    write("galera");
    machine.run("up");
    for service in ["db", "donor"] {
        machine.shell(service, "echo >/ill");
    }

    for service in ["db", "donor"] {
        let line = format!("ps --no-trunc {service}");
        assert_has(&await_text(&machine, &line, "unhealthy, and kept running"), "copying");
    }
    assert_has(&machine.try_run("cluster status").expect_err("it needs attention"), "unhealthy");
    machine.shell("donor", "wget -qO- db/seed/file");
    machine.shell("db", "wget -qO- donor/seed/file");
    within(&machine.engine.network(), || get("10.77.0.1:8080", "/seed/file"))
        .expect("the port is open");

    for service in ["db", "donor"] {
        machine.shell(service, "busybox rm /ill");
    }
    // The status also has the problems of this machine, which other tests can drive out of memory.
    eventually("no problem of a service", || {
        let status = machine.try_run("cluster status").unwrap_or_else(|text| text);
        let has_answered = status.contains("attention") && !status.contains("no leader");
        if has_answered && !status.contains("shop_") { Ok(()) } else { Err(status) }
    });
    assert_eq!(["db", "donor"].map(|service| started_at(&machine, service)), first_starts);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn unhealthy_database_fails_its_update_and_runs_on() {
    let machine = Machine::start();
    let database = format!("{SERVER}, volumes: [data:/data]");
    machine.write_services(&format!("db: {{{database}}}"));
    machine.run("up");

    let long_monitor = "deploy: {update_config: {monitor: 10m, failure_action: pause}}";
    machine.write_services(&format!("db: {{{database}, environment: [A=1], {long_monitor}}}"));
    machine.run("up --detach");
    let new_container = eventually("a healthy container of the new version", || {
        let container = machine.container("db");
        machine.engine.try_shell(&container, "test \"$A\" = 1")?;
        let tasks = machine.try_run("ps db")?;
        if tasks.matches("Running").count() == 2 { Ok(container) } else { Err(tasks) }
    });
    let start = started_at(&machine, "db");

    machine.engine.shell(&new_container, "echo >/ill");

    await_text(&machine, "service inspect shop_db", "update paused");
    assert_has(&machine.run("ps --no-trunc db"), "unhealthy, and kept running");
    assert_eq!(started_at(&machine, "db"), start);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn stop_by_the_cluster_is_shown_with_its_reason() {
    let machine = Machine::start();
    // The server ignores the signal, so the stop lasts until the test lets the server exit.
    let script = "trap : TERM; until test -e /exit; do sleep 0.1; done; busybox rm /ill /exit";
    machine.write_services(&format!(
        "web: {{<<: *quick, command: [sh, -c, '{script}'], \
         healthcheck: {{test: test ! -e /ill, interval: 500ms, retries: 1}}, \
         stop_signal: SIGTERM, stop_grace_period: 10m}}"
    ));
    machine.run("up");
    let task_id = machine.run("ps --format {{.TaskID}} web");

    machine.shell("web", "echo >/ill");

    let announcement = "unhealthy, so the cluster stops it";
    assert_has(&await_text(&machine, "ps --no-trunc web", "Stopping"), announcement);
    assert_has(&machine.run("service explain shop_web"), announcement);
    assert_has(&machine.manager.log(), "stopping a container");

    machine.engine.try_shell(&machine.container("web"), "echo >/exit").ok();

    let explain = format!("task explain {}", task_id.trim());
    await_text(&machine, &explain, "stopped by the cluster (unhealthy)");
}
