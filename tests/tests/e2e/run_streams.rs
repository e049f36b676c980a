//! The input, the output and the terminal of `service run`, for processes and for containers.

use std::{io::Read, process::Stdio};

use crate::{
    daemon::{Daemon, Place, swarmctl},
    docker_engine::{Engine, IMAGE},
    exec::client::RunningExec,
    volume_data::assert_has,
    volumes::await_output,
    workloads::shell,
};

#[test]
fn run_of_a_process_has_exact_streams() {
    check_runs(&Daemon::start(), "host");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn run_of_a_container_has_exact_streams() {
    let engine = Engine::isolated();
    let mut manager = Daemon::at(Place { engine: engine.host(), ..Place::here("node-1") });
    manager.launch();

    // With this name, the pull fails at once, in the network of the engine.
    let image = "127.0.0.1:1/run:1";
    engine.docker(&format!("tag {IMAGE} {image}"));
    check_runs(&manager, image);
}

fn check_runs(manager: &Daemon, image: &str) {
    manager.swarmctl(&format!("service create --name app --replicas 0 {image} sleep 1000"));

    run_outlasts_its_client_and_fails_for_its_input(manager);
    binary_data_returns_unchanged(manager);
    slow_reader_gets_the_end(manager);
    absent_program_is_named(manager);
    shell_has_a_terminal(manager);
}

fn run_outlasts_its_client_and_fails_for_its_input(manager: &Daemon) {
    let script = "echo started; cat; echo survived";
    let words = ["service", "run", "-i", "app", "sh", "-c", script];
    let mut command = swarmctl(&manager.socket(), &words);
    let mut client =
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");

    let _open_input = client.stdin.take();
    client.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("the command starts");
    client.kill().expect("it runs");
    client.wait().expect("it ends");

    let job = shell(manager, "swarmctl service ls | grep -o 'app-run-[a-z0-9]*'");
    await_output(manager, &format!("service logs --raw {job}"), "started survived");
    await_output(manager, "task ls --all --format json", "the input was cut off");
}

fn binary_data_returns_unchanged(manager: &Daemon) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let script = "
        head -c 8000000 /dev/urandom > sent
        swarmctl service run -i app sh -c 'cat; echo -n note >&2' < sent > received
        cmp sent received";

    assert_eq!(shell(manager, &format!("cd {}{script}", folder.path().display())), "note");
}

/// The reader pauses for longer than an engine waits, with about as much unread as all buffers hold.
fn slow_reader_gets_the_end(manager: &Daemon) {
    let script = "head -c 4000000 /dev/zero | swarmctl service run -i app cat |
        { dd bs=1 count=1 status=none; sleep 5; cat; } | wc -c";

    assert_eq!(shell(manager, script), "4000000\n");
}

fn absent_program_is_named(manager: &Daemon) {
    let output = manager.run_words(&["service", "run", "app", "absent-program"]);

    assert_eq!(output.status.code(), Some(127), "{output:?}");
    assert_has(&String::from_utf8_lossy(&output.stderr), "absent-program");
}

fn shell_has_a_terminal(manager: &Daemon) {
    let command = swarmctl(&manager.socket(), &["service", "run", "-it", "app", "sh"]);
    let (running, mut terminal) = RunningExec::on_terminal(command);

    terminal.expect("echo $TERM $(stty size); exit 3\r", "vt220 31 97");
    assert_eq!(running.end().0, 3);
    assert!(!terminal.is_raw());
}
