//! The input, the output and the terminal of `service run`, for processes and for containers.

use std::{
    io::Read,
    process::{Child, ChildStdin, Command, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    daemon::{Daemon, Place, binary, swarmctl},
    docker_engine::{Engine, IMAGE},
    exec::client::RunningExec,
    volume_data::assert_has,
    volumes::await_output,
    workloads::shell,
};

#[test]
fn run_of_a_process_has_exact_streams() {
    check_runs(&mut Daemon::start(), "host");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn run_of_a_container_has_exact_streams() {
    let engine = Engine::isolated();
    let mut manager = Daemon::at(Place { engine: engine.host(), ..Place::here("node-1") });
    manager.launch();

    // With this name, the pull fails at once, in the network of the engine.
    let image = "127.0.0.1:1/run:1";
    engine.docker(&format!("tag {IMAGE} {image}"));
    check_runs(&mut manager, image);
}

fn check_runs(manager: &mut Daemon, image: &str) {
    manager.swarmctl(&format!("service create --name app --replicas 0 {image} sleep 1000"));

    lost_client_kills_a_run_that_reads_its_input(manager);
    run_with_its_whole_input_outlasts_its_client(manager);
    end_of_the_input_after_ctrl_c_is_not_passed_on(manager);
    daemon_that_stops_kills_a_run_that_reads_its_input(manager);
    binary_data_returns_unchanged(manager);
    slow_reader_gets_the_end(manager);
    absent_program_is_named(manager);
    shell_has_a_terminal(manager);
}

/// Stands for a program that commits what it has read when its input ends.
const IMPORT: &str = "echo started; cat; echo committed";

/// A run whose script has written its first output.
struct StartedRun {
    client: Child,
    input: Option<ChildStdin>,
    job: String,
}

impl StartedRun {
    fn of(manager: &Daemon, script: &str, input: Stdio) -> Self {
        let words = ["service", "run", "-i", "app", "sh", "-c", script];
        // Tests that a shell has started in the background ignore SIGINT, and so would the client.
        let mut command = Command::new("env");
        command.arg("--default-signal").arg(binary("swarmctl")).args(words);
        command.env("SWARM_SOCKET", manager.socket());

        let mut client = command.stdin(input).stdout(Stdio::piped()).spawn().expect("it starts");
        client.stdout.as_mut().expect("a pipe").read_exact(&mut [0]).expect("the command starts");

        let job = shell(manager, "swarmctl service ls | grep -o 'app-run-[a-z0-9]*'");
        Self { input: client.stdin.take(), client, job: job.trim().to_owned() }
    }

    /// Waits until the task has this text in its status. Returns its log, and removes the job.
    fn finish(mut self, manager: &Daemon, status: &str) -> String {
        self.client.wait().expect("it ends");
        await_output(manager, &format!("service ps --format json {}", self.job), status);

        let log = manager.swarmctl(&format!("service logs --raw {}", self.job));
        manager.swarmctl(&format!("service rm {}", self.job));
        log
    }
}

fn lost_client_kills_a_run_that_reads_its_input(manager: &Daemon) {
    let mut run = StartedRun::of(manager, IMPORT, Stdio::piped());

    run.client.kill().expect("it runs");

    assert_eq!(run.finish(manager, "the input was cut off"), "started\n");
}

fn run_with_its_whole_input_outlasts_its_client(manager: &Daemon) {
    let mut run = StartedRun::of(manager, "cat; echo read; sleep 2; echo survived", Stdio::null());

    run.client.kill().expect("it runs");

    assert_eq!(run.finish(manager, "finished"), "read\nsurvived\n");
}

/// In a pipeline, Ctrl-C also ends the program that writes the input.
fn end_of_the_input_after_ctrl_c_is_not_passed_on(manager: &Daemon) {
    manager.swarmctl("service update app --stop-grace-period 1s");
    let mut run = StartedRun::of(manager, &format!("trap '' TERM; {IMPORT}"), Stdio::piped());

    kill(Pid::from_raw(run.client.id().cast_signed()), Signal::SIGINT).expect("it runs");
    run.input = None;

    assert_eq!(run.finish(manager, "SHUTDOWN"), "started\n");
}

fn daemon_that_stops_kills_a_run_that_reads_its_input(manager: &mut Daemon) {
    let run = StartedRun::of(manager, IMPORT, Stdio::piped());

    manager.end(Signal::SIGTERM);
    manager.launch();

    assert_eq!(run.finish(manager, r#""exit_code": 137"#), "started\n");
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
