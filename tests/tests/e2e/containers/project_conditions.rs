//! What commands say and do while the services of a project are not well.

use super::project_machine::Machine;
use crate::{daemon::eventually, docker_engine::IMAGE, volume_data::assert_has};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn commands_follow_the_condition_of_a_service() {
    let machine = Machine::start();

    unchanged_facts_and_cached_builds_need_verbose(&machine);
    mistyped_tag_and_its_correction_keep_the_task(&machine);

    ended_replica_replaces_only_itself(&machine);
    failed_first_start_is_the_last_warning(&machine);
    unhealthy_container_has_logs_and_runs_commands(&machine);
    unreachable_route_fails_up_until_it_works(&machine);
}

/// Waits until `cluster status` fails with a text.
fn await_problem(machine: &Machine, text: &str) {
    eventually(text, || match machine.try_run("cluster status") {
        Err(report) if report.contains(text) => Ok(()),
        Ok(report) | Err(report) => Err(report),
    });
}

fn unchanged_facts_and_cached_builds_need_verbose(machine: &Machine) {
    machine.write("app/Dockerfile", &format!("FROM {IMAGE}\nENV BUILT=here\n"));
    let keys = "image: built, build: app, volumes: ['./app:/app:ro', data:/data]";
    machine.write_services(&format!("web: {{<<: *quick, command: sleep 1000, {keys}}}"));
    assert_has(&machine.run("up"), "shop_web: ");

    assert_eq!(machine.run("up"), "Keeping service shop_web\n");

    let verbose = machine.run("up --verbose");
    assert_has(&verbose, "shop_web: ");
    assert_has(&verbose, "FROM ");
}

fn mistyped_tag_and_its_correction_keep_the_task(machine: &Machine) {
    let correct = "web: {<<: *quick, command: sleep 1000}";
    machine.write_services(correct);
    machine.run("up --leave-data web");
    let container = machine.present_run("web");

    machine.write_services("web: {<<: *quick, command: sleep 1000, image: 'localhost:1/a:typo'}");
    let error = machine.try_run("up").expect_err("no such image");
    assert_has(&error, "cannot pull the image localhost:1/a:typo, so nothing was deployed");

    machine.write_services(correct);
    machine.run("up");

    assert_eq!(machine.present_run("web"), container);
}

fn ended_replica_replaces_only_itself(machine: &Machine) {
    let command = "sh -c 'until busybox test -e /end; do sleep 1; done; rm /end; exit 1'";
    let keys = "restart: 'no', deploy: {replicas: 2}";
    machine.write_services(&format!("web: {{<<: *quick, command: {command}, {keys}}}"));
    machine.run("up");
    machine.run("exec --index 1 web busybox touch /mark");
    // The container may end before the command does.
    machine.try_run("exec --index 2 web busybox touch /end").ok();
    await_problem(machine, "degraded");

    assert_has(&machine.run("up --dry-run --format json"), "ENDED_REPLICAS");
    machine.run("up");

    machine.run("exec --index 1 web cat /mark");
    assert_has(&machine.run("service ls"), "2/2");
}

fn failed_first_start_is_the_last_warning(machine: &Machine) {
    let script = "[ -e /d/x ] && exec sleep 1000; echo >/d/x; echo bad script; exit 3";
    let keys = "restart: always, volumes: [/d]";
    machine.write_services(&format!("db: {{<<: *quick, command: \"sh -c '{script}'\", {keys}}}"));

    let output = machine.run("up --remove-orphans");

    assert_has(&output, "may be half initialised");
    assert_has(&output, "  bad script");
}

fn unhealthy_container_has_logs_and_runs_commands(machine: &Machine) {
    let command = "sh -c 'echo begun; exec sleep 1000'";
    let check = "healthcheck: {test: 'exit 1', interval: 1h}";
    machine.write_services(&format!("slow: {{<<: *quick, command: {command}, {check}}}"));
    machine.run("up --detach --remove-orphans");

    eventually("a command", || machine.try_run("exec slow cat /seed/file"));
    eventually("a line", || {
        let lines = machine.try_run("logs slow")?;
        if lines.contains("begun") { Ok(()) } else { Err(lines) }
    });
}

fn unreachable_route_fails_up_until_it_works(machine: &Machine) {
    let command = "sh -c 'httpd -h / -p 127.0.0.1:81; exec httpd -f -h /'";
    let routes = "x-swarm: {http: ['host=a.test,tls=off', 'host=b.test,tls=off,target=81']}";
    machine.write_services(&format!("site: {{<<: *quick, command: {command}, {routes}}}"));
    machine.run("up --detach --remove-orphans");
    await_problem(machine, "the route does not reach the container");

    let error = machine.try_run("up --wait-timeout 8s").expect_err("b.test does not work");
    assert_has(&error, "the route does not reach the container");

    let command = command.replace("127.0.0.1:", "");
    machine.write_services(&format!("site: {{<<: *quick, command: {command}, {routes}}}"));
    machine.run("up");
}
