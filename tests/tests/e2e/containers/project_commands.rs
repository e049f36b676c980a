//! `stop`, `start`, `restart` and `down` on a real engine: they keep containers, need no client, and spare protected data.

use std::{
    io::{BufRead, BufReader},
    process::{Command, Stdio},
};

use super::project_machine::Machine;
use crate::{
    checks::require,
    daemon::{eventually, swarmctl},
    docker_engine::IMAGE,
    volume_data::assert_has,
    volumes::await_output,
};

/// A server that prints a line at each start, and has a secret, a volume and a published port.
fn write_server(machine: &Machine, top: &str) {
    let web = format!(
        "image: '{IMAGE}', stop_signal: SIGKILL, secrets: [key], volumes: ['data:/data'], ports: ['8080:80'], \
         command: [sh, -c, 'echo begun; exec busybox httpd -f -h /run/secrets'], \
         deploy: {{update_config: {{monitor: 1s}}}}"
    );
    let file = format!(
        "name: shop\n{top}\nvolumes: {{data: }}\nsecrets: {{key: {{file: key.txt}}}}\nservices: {{web: {{{web}}}}}"
    );

    machine.write("key.txt", "sesame");
    machine.write("compose.yml", &file);
}

#[track_caller]
fn assert_same_container(machine: &Machine, is_expected: bool, after: &str) {
    let found = machine.shell("web", "cat /note 2>/dev/null; cat /run/secrets/key");
    let expected = if is_expected { "mine sesame" } else { "sesame" };

    assert_eq!(found, expected, "after {after}");
}

#[track_caller]
fn await_published_port(machine: &Machine) {
    let mut curl = Command::new("nsenter");
    curl.arg(format!("--net={}", machine.engine.network().display()));
    curl.args(["curl", "--silent", "--max-time", "2", "http://127.0.0.1:8080/key"]);

    eventually("an answer on the published port", || {
        let body = curl.output().expect("curl starts").stdout;
        require(body == b"sesame", String::from_utf8_lossy(&body))
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn only_a_change_replaces_a_container() {
    let mut machine = Machine::start();
    write_server(&machine, "");
    machine.run("up");
    machine.shell("web", "echo -n 'mine ' >/note");

    machine.run("restart");
    assert_same_container(&machine, true, "restart");
    await_published_port(&machine);
    assert_eq!(
        machine.run("ps --format {{.Error}}").trim(),
        "",
        "its new name is no manual change"
    );

    machine.run("stop");
    machine.manager.kill();
    machine.manager.launch();
    await_output(&machine.manager, "node ls", "READY");
    machine.run("start");
    assert_same_container(&machine, true, "stop, a restart of swarmd, and start");
    assert_eq!(machine.run("logs").matches("begun").count(), 3, "each line once");

    machine.run("volume export shop_data --stop --output data.tar");
    machine.run("up");
    assert_same_container(&machine, true, "an export");

    machine.run("volume import shop_data --replace --input data.tar");
    machine.run("up");
    assert_same_container(&machine, false, "an import");

    machine.shell("web", "echo -n 'mine ' >/note");
    machine.run("up --force-recreate");
    assert_same_container(&machine, false, "--force-recreate");
}

/// Starts a command, and kills it as soon as it has printed its first step.
fn kill_after_first_step(machine: &Machine, verb: &str) -> String {
    let mut command = swarmctl(&machine.manager.socket(), &[verb]);
    command.current_dir(machine.folder.path()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut client = command.spawn().expect("swarmctl starts");

    let mut first_step = String::new();
    let output = client.stdout.take().expect("it is piped");
    BufReader::new(output).read_line(&mut first_step).expect("it is text");

    client.kill().expect("it can be killed");
    client.wait().expect("it has ended");
    first_step
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn leader_finishes_the_command_of_a_killed_client() {
    let machine = Machine::start();
    // As the first process of its container, `sleep` ignores SIGTERM.
    machine.write_services(
        "db: *quick, web: {<<: *quick, command: sleep 1000, stop_signal: SIGTERM, stop_grace_period: 3s, \
         depends_on: [db]}",
    );
    machine.run("up");

    assert_has(&kill_after_first_step(&machine, "stop"), "Stopping service shop_web");
    eventually("the stop of the database", || {
        let running = machine.engine.running("shop_db")?;
        require(running.is_empty(), running.join(" "))
    });

    machine.run("start");
    assert_has(&kill_after_first_step(&machine, "down"), "Removing service shop_web");
    let output = machine.run("up");
    assert_has(&output, "Creating service shop_db");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn only_an_admin_who_names_it_deletes_a_protected_volume() {
    let mut machine = Machine::start();
    let socket = machine.manager.socket().with_file_name("docker.sock").display().to_string();
    machine.manager.kill();
    machine.manager.spawn_with_words(&["--listen-docker-api", &socket]);
    await_output(&machine.manager, "node ls", "READY");

    write_server(&machine, "x-swarm: {protect: true}");
    machine.run("up");
    machine.run("down");
    eventually("the removal of the container", || {
        let left = machine.engine.docker("ps --all --quiet --filter volume=shop_data");
        require(left.is_empty(), left)
    });
    machine.engine.docker("volume create scratch");

    let docker = |line: &str| {
        let mut client = Command::new("docker");
        client.args(["--host", &format!("unix://{socket}")]).args(line.split(' '));
        // Before this version, a prune includes the named volumes with any client.
        let output = client.env("DOCKER_API_VERSION", "1.41").output().expect("docker starts");
        String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned()
    };

    assert_has(&docker("volume rm shop_data"), "belongs to the protected project shop");
    assert_has(&docker("volume prune --force"), "scratch");
    assert_eq!(machine.engine.docker("volume ls --quiet"), "shop_data");

    assert_has(
        &machine.run("volume rm shop_data --node m1"),
        "belonged to the protected project shop",
    );
}
