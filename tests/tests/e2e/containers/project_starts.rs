//! `up` and `start` wait for what Compose waits for, and the attached flags of `up` return the verdict of a test.

use std::thread;

use super::project_machine::Machine;
use crate::{docker_engine::IMAGE, volume_data::assert_has};

const SERVER: &str = "<<: *quick, command: sleep 1000";

fn running_count(machine: &Machine, service: &str) -> usize {
    machine.engine.running(&format!("shop_{service}")).expect("the engine answers").len()
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn detached_up_returns_with_started_containers_and_before_their_health() {
    let machine = Machine::start();
    let check = "healthcheck: {test: 'exit 1', interval: 1h}";
    machine.write_services(&format!(
        "web: {{{SERVER}, scale: 3}}, slow: {{{SERVER}, {check}}}, \
         once: {{<<: *quick, command: sh -c 'exit 3', restart: 'no'}}"
    ));

    machine.run("up --detach");

    assert_eq!(running_count(&machine, "web"), 3);
    assert_eq!(machine.run("ps slow --format {{.State}}/{{.Health}}").trim(), "running/starting");

    let id = machine.run("ps slow --format {{.ContainerID}}");
    assert_eq!(machine.engine.inspect(id.trim())["State"]["Running"], true);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn detached_up_fails_if_a_container_cannot_start() {
    let machine = Machine::start();
    machine.engine.docker(&format!("run --detach --publish 127.0.0.1:8123:80 {IMAGE} sleep 1000"));

    let server = format!("image: '{IMAGE}', command: sleep 1000");
    let missing_source = "volumes: [{type: bind, source: /no/such/folder, target: /a, bind: {create_host_path: false}}]";
    let mistakes = [
        ("program", format!("image: '{IMAGE}', command: no-such-program"), "no-such-program"),
        ("image", "image: 127.0.0.1:1/absent".to_owned(), "127.0.0.1:1/absent"),
        ("source", format!("{server}, {missing_source}"), "/no/such/folder"),
        ("port", format!("{server}, ports: ['127.0.0.1:8123:80']"), "8123"),
    ];

    thread::scope(|scope| {
        for (name, keys, cause) in &mistakes {
            machine.write(&format!("{name}.yml"), &format!("services: {{app: {{{keys}}}}}"));

            let machine = &machine;
            scope.spawn(move || {
                let outcome = machine.try_run(&format!("-p {name} -f {name}.yml up --detach"));
                assert_has(&outcome.expect_err(name), cause);
            });
        }
    });
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn service_whose_check_needs_its_dependent_comes_up() {
    let machine = Machine::start();
    let check = "healthcheck: {test: 'wget -qO- second/seed/file', interval: 1s, retries: 100}";
    machine.write_services(&format!(
        "first: {{{SERVER}, {check}}}, \
         second: {{<<: *quick, command: httpd -f -h /, depends_on: [first]}}"
    ));

    for command in ["up", "stop", "start", "stop", "up"] {
        machine.run(command);

        if command != "stop" {
            assert_eq!(machine.run("ps first --format {{.Health}}").trim(), "healthy", "{command}");
        }
    }
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn dependent_does_not_start_without_the_health_that_it_asks_for() {
    let machine = Machine::start();
    let web = format!("web: {{{SERVER}, depends_on: {{db: {{condition: service_healthy}}}}}}");

    let crashing = "<<: *quick, command: sh -c 'sleep 1; exit 1', restart: 'no'";
    machine.write_services(&format!("db: {{{crashing}}}, {web}"));
    assert_has(&machine.try_run("up").expect_err("db crashes"), "not deployed yet: shop_web");

    machine.run("down");
    let check = "healthcheck: {test: 'echo no quorum; exit 1', interval: 200ms, retries: 1}";
    machine.write_services(&format!("db: {{{SERVER}, {check}}}, {web}"));
    let error = machine.try_run("up --wait-timeout 20s").expect_err("db is unhealthy");

    let note = error.lines().find(|line| line.starts_with("Waiting up to"));
    assert_has(note.unwrap_or(&error), "for service shop_db, which is not healthy yet");
    assert_has(note.unwrap_or(&error), "no quorum");
    assert_eq!(running_count(&machine, "web"), 0);
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn attached_up_returns_the_exit_code_of_its_test_and_stops_the_rest() {
    let machine = Machine::start();
    let tests = "<<: *quick, command: sh -c 'echo run >>/data/runs; echo verdict; exit 7', \
                 volumes: [data:/data], depends_on: [db]";
    machine.write_services(&format!("db: {{{SERVER}}}, tests: {{{tests}}}"));

    for flags in ["--exit-code-from tests", "--abort-on-container-failure"] {
        let (code, output) = machine.exit_code_and_output(&format!("up {flags}"));

        assert_eq!(code, Some(7), "{output}");
        assert!(
            output
                .lines()
                .any(|line| line.starts_with("shop_tests.1") && line.ends_with("verdict")),
            "{output}"
        );
        assert_eq!(running_count(&machine, "db"), 0);
    }

    let runs = machine.run("run --rm --no-deps --quiet tests cat /data/runs");
    assert_eq!(runs.lines().filter(|line| *line == "run").count(), 2, "a test was restarted");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn cp_gives_files_to_the_user_and_rm_deletes_only_anonymous_volumes() {
    let machine = Machine::start();
    machine.write_services(&format!(
        "web: {{{SERVER}, user: '65534', volumes: [data:/data, /cache]}}"
    ));
    machine.write("note", "text");
    machine.run("up --detach");

    machine.run("cp --archive note web:/cache/note");
    assert_eq!(machine.shell("web", "busybox stat -c %u /cache/note").trim(), "65534");

    machine.run("rm -fsv");
    assert_eq!(machine.engine.docker("volume ls --quiet").trim(), "shop_data");
}
