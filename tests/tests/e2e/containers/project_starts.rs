//! `up` and `start` wait for what Compose waits for, and the attached flags of `up` return the verdict of a test.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::Stdio,
    thread,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use super::{
    project_machine::Machine,
    registry::{LOGIN, Registry},
};
use crate::{
    daemon::{eventually, swarmctl},
    docker_engine::IMAGE,
    operators::Context,
    volume_data::assert_has,
};

const SERVER: &str = "<<: *quick, command: sleep 1000";

fn running_count(machine: &Machine, service: &str) -> usize {
    machine.engine.running(&format!("shop_{service}")).expect("the engine answers").len()
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn detached_up_fails_if_a_container_cannot_start() {
    let machine = Machine::start();
    machine.engine.docker(&format!("run --detach --publish 127.0.0.1:8123:80 {IMAGE} sleep 1000"));

    let server = format!("image: '{IMAGE}', command: sleep 1000");
    let missing_source = "volumes: [{type: bind, source: /no/such/folder, target: /a, bind: {create_host_path: false}}]";
    let mistakes = [
        ("program", format!("image: '{IMAGE}', command: no-such-program"), "no-such-program"),
        ("image", "image: 127.0.0.1:1/absent".to_owned(), "127.0.0.1:1/absent"),
        ("source", format!("{server}, {missing_source}"), "/no/such/folder"),
        (
            "label",
            format!("{server}, deploy: {{placement: {{constraints: [node.labels.a==b]}}}}"),
            "no node can ever",
        ),
        (
            "memory",
            format!("{server}, deploy: {{resources: {{reservations: {{memory: 9000g}}}}}}"),
            "no node can ever",
        ),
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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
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

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn image_that_neither_registry_nor_node_has_stops_up_before_its_first_change() {
    let machine = Machine::start();
    let registry = Registry::start(&machine.engine);
    let image = format!("{}/never-pushed:1", registry.address);
    machine.write_services(&format!("db: {{{SERVER}}}, web: {{{SERVER}, image: '{image}'}}"));

    // A registry that refuses the login may have the image.
    assert_has(&machine.run("up --dry-run"), "is not resolved to a digest");

    let logins = format!(r#"{{"auths": {{"{}": {{"auth": "{LOGIN}"}}}}}}"#, registry.address);
    machine.write("config.json", &logins);
    assert_has(&machine.try_run("up").expect_err("it is nowhere"), "neither in its registry nor");
    assert_eq!(machine.run("service ls --quiet"), "");

    // Only the node has the image, because this client has no engine.
    machine.engine.docker(&format!("tag {IMAGE} {image}"));
    let mut without_engine = swarmctl(&machine.manager.socket(), &["up", "--detach"]);
    without_engine.current_dir(machine.folder.path()).env("DOCKER_CONFIG", machine.folder.path());
    without_engine.env("DOCKER_HOST", "unix:///nonexistent");
    assert!(without_engine.output().expect("swarmctl starts").status.success());
    assert_eq!(running_count(&machine, "web"), 1);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn image_that_the_node_is_refused_stops_a_release_before_its_first_change() {
    let machine = Machine::start();
    let registry = Registry::start(&machine.engine);
    registry.release();
    machine.write_services(&format!("db: {{{SERVER}}}"));
    machine.run("up --detach");
    let database = machine.present_run("db");

    let image = format!("{}/app:1", registry.address);
    machine.write_services(&format!(
        "db: {{{SERVER}, environment: [RELEASE=2]}}, web: {{{SERVER}, image: '{image}', depends_on: [db]}}"
    ));
    for command in ["up", "up --detach --resolve-image never", "stack deploy -c compose.yml other"]
    {
        let error = machine.try_run(command).expect_err("the registry wants a login");
        assert_has(
            &error,
            &format!("node m1 cannot pull the image {image}, so nothing was deployed"),
        );
    }

    let override_file = format!("services: {{web: {{image: '{}/plain:1'}}}}", registry.address);
    machine.write("plain.yml", &override_file);
    let error = machine.try_run("-f compose.yml -f plain.yml up").expect_err("a plain 404");
    assert_has(&error, "nothing was deployed");

    assert_eq!(machine.present_run("db"), database);
    assert_eq!(machine.run("service ls --quiet").lines().count(), 1);

    let logins = format!(r#"{{"auths": {{"{}": {{"auth": "{LOGIN}"}}}}}}"#, registry.address);
    machine.write("config.json", &logins);
    machine.run("up --detach --with-registry-auth");
    assert_eq!(running_count(&machine, "web"), 1);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn commands_return_when_their_surplus_containers_are_gone() {
    let machine = Machine::start();
    let container_count = || machine.engine.docker("ps --all --quiet").lines().count();
    // The program ignores the signal, so each stop takes the grace period.
    machine.write_services(&format!(
        "web: {{image: '{IMAGE}', command: sleep 1000, stop_grace_period: 1s}}"
    ));
    machine.run("up --detach --scale web=3");

    machine.run("up --detach");
    assert_eq!(container_count(), 1);

    machine.run("run --rm web true");
    assert_eq!(container_count(), 1);

    machine.run("stop");
    machine.run("down");
    assert_eq!(container_count(), 0);
    assert!(!machine.engine.docker("network ls").contains("shop_default"));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn run_with_a_local_path_fails_if_its_service_cannot_run_on_this_node() {
    let machine = Machine::start();
    let elsewhere = "deploy: {placement: {constraints: [node.hostname==other]}}";
    machine.write_services(&format!("db: {{image: '{IMAGE}', {elsewhere}}}"));

    let error = machine.try_run("run -v ./out:/out db true").expect_err("it has no node");

    assert_has(&error, "the path of --volume is on this node");
    assert_eq!(machine.run("service ls --quiet").lines().count(), 1, "the run is left");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn stopped_test_service_has_not_passed() {
    let machine = Machine::start();
    let graceful =
        format!("image: '{IMAGE}', command: [sh, -c, 'trap \"exit 0\" TERM; sleep 1000 & wait']");
    machine.write_services(&format!(
        "tests: {{{graceful}}}, seed: {{<<: *quick, command: sleep 2, depends_on: [tests]}}"
    ));

    let error = machine.try_run("up --exit-code-from tests").expect_err("it has not ended");
    assert_has(&error, "another container has exited before shop_tests");

    thread::scope(|scope| {
        let attached = scope.spawn(|| machine.try_run("up --abort-on-container-exit tests"));
        machine.container("tests");
        eventually("the end of the command", || {
            machine.try_run("stop").ok();
            if attached.is_finished() { Ok(()) } else { Err(String::new()) }
        });

        attached.join().expect("no panic").expect_err("another command has stopped it");
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn service_that_obeys_docker_stop_has_not_passed() {
    let machine = Machine::start();
    let script = "trap \"exit 0\" TERM; busybox touch /trapped; sleep 1000 & wait";
    let graceful = format!("image: '{IMAGE}', command: [sh, -c, '{script}']");
    machine.write_services(&format!(
        "plain: {{{graceful}}}, data: {{{graceful}, volumes: [data:/d]}}"
    ));

    for service in ["plain", "data"] {
        thread::scope(|scope| {
            let line = format!("up --exit-code-from {service} {service}");
            let machine = &machine;
            let attached = scope.spawn(move || machine.exit_code_and_output(&line));
            eventually("its trap", || machine.try_run(&format!("exec {service} cat /trapped")));
            machine.engine.docker(&format!("stop {}", machine.container(service)));

            let (code, output) = attached.join().expect("no panic");
            assert_eq!(code, Some(143), "{output}");
        });
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn exit_code_is_that_of_all_replicas() {
    let machine = Machine::start();

    for late_code in [7, 0] {
        let script = format!("busybox mkdir /d/{late_code} && exit 0; sleep 3; exit {late_code}");
        machine.write_services(&format!(
            "db: {{{SERVER}}}, tests: {{<<: *quick, scale: 2, volumes: [data:/d], command: [sh, -c, '{script}']}}"
        ));

        let (code, output) = machine.exit_code_and_output("up --exit-code-from tests");

        assert_eq!(code, Some(late_code), "{output}");
        assert_eq!(output.matches("shop_tests has exited").count(), 2, "{output}");
    }
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn up_says_where_it_differs_from_compose() {
    let machine = Machine::start();
    let healthy_db = "depends_on: {db: {condition: service_healthy}}";
    machine.write_services(&format!(
        "db: {{{SERVER}}}, report: {{<<: *quick, command: sh -c 'echo totals', {healthy_db}}}"
    ));

    let said = machine.run("up");
    assert_has(&said, "shop_db: has no health check");
    assert_has(&said, "see `swarmctl logs report`");

    assert_has(&machine.run("up --attach report --no-deps report"), "totals");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn run_pushes_only_an_image_that_is_not_deployed() {
    let machine = Machine::start();
    Context::create(&machine.manager, machine.folder.path(), "deployer", "");
    machine.write_services(&format!("web: {{{SERVER}}}"));
    assert_has(&machine.run_as("deployer", "up --detach").expect("it starts"), "Pushed");

    // A new runner of a pipeline has no record of earlier pushes.
    let forget_pushes =
        || fs::remove_dir_all(machine.folder.path().join("swarmctl")).expect("the record");

    // Unlike a real runner, this one shares its engine with the node. The node has tagged the image after the push, so
    // the image looks newer than the stored one until it is pushed again.
    forget_pushes();
    machine.run_as("deployer", "up --detach").expect("it changes nothing");

    forget_pushes();
    let said = machine.run_as("deployer", "run --rm web true").expect("it runs");
    assert!(!said.contains("Pushed"), "{said}");

    let container = machine.engine.docker(&format!("run --detach {IMAGE} sh -c :>/new"));
    machine.engine.docker(&format!("wait {container}"));
    machine.engine.docker(&format!("commit {container} {IMAGE}"));
    assert_has(&machine.run_as("deployer", "run --rm web cat /new").expect("it runs"), "Pushed");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn wait_has_the_exit_code_of_a_container_that_down_removes() {
    let machine = Machine::start();
    machine.write_services("first: {<<: *quick, command: 'true', restart: 'no'}, web: *quick");
    machine.run("up");

    let mut wait = swarmctl(&machine.manager.socket(), &["wait", "first", "web"]);
    let mut wait =
        wait.current_dir(machine.folder.path()).stdout(Stdio::piped()).spawn().expect("it starts");
    let mut lines = BufReader::new(wait.stdout.take().expect("a pipe")).lines();

    // The line about `first` proves that the command knows the task of `web`. While it is paused, it cannot see that task end.
    lines.next().expect("a line").expect("text");
    let pid = Pid::from_raw(wait.id() as i32);
    kill(pid, Signal::SIGSTOP).expect("it runs");
    machine.run("down");
    kill(pid, Signal::SIGCONT).expect("it is paused");

    assert_has(&lines.next().expect("a line").expect("text"), "shop_web has exited with 137");
    assert_eq!(wait.wait().expect("it ends").code(), Some(137));
}
