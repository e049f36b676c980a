//! Schedules, one-off runs, and the settings of canaries and autoscaling. The tests of canaries
//! and autoscaling that need requests are in `http_routes`.
//!
//! `a_job` and `a_web` are the services of `STACK`: a job that fails every two seconds on Tokyo
//! time (JST), and a service without a route that has one canary and scales from two to three tasks.

use std::{
    env, fs,
    process::{Command, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

use crate::{
    daemon::{Daemon, Place, binary, eventually, processes_with},
    monitoring,
    volume_data::assert_has,
    volumes::await_output,
};

/// Identifies the process of the one-off run whose client gets a signal.
const RUN_SLEEP_ARGUMENT: &str = "1001";

/// The exit code of `service run` if it has no exit code of the command to pass on.
const UNKNOWN_EXIT_CODE: i32 = 125;

/// Runs a script, which must succeed, in which `swarmctl` talks to this daemon. Returns standard
/// output and standard error, interleaved as they were written.
pub(crate) fn shell(daemon: &Daemon, script: &str) -> String {
    let programs = binary("swarmctl").parent().expect("a folder");
    let path = format!("{}:{}", programs.display(), env::var("PATH").unwrap_or_default());

    let output = Command::new("sh")
        .args(["-ec", &format!("exec 2>&1\n{script}")])
        .env("PATH", path)
        .env("SWARM_SOCKET", daemon.socket())
        .output()
        .expect("sh starts");
    assert!(output.status.success(), "{script}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into()
}

/// Returns the example under a heading of the page on services without a compose file.
fn example_with_processes(heading: &str) -> String {
    let page = include_str!("../../../docs/services/services.md");

    let (_, section) = page.split_once(&format!("### {heading}\n")).expect("it has the section");
    let first_block = section.split("```").nth(1).expect("it has an example");
    first_block.strip_prefix("sh").expect("it is a script").to_owned()
}

#[test]
fn examples_of_the_guides_run() {
    let daemon = Daemon::start();
    // The names and numbers come from the examples.
    for (heading, expected) in [
        ("A schedule", &["Next runs of report: ", ": succeeded after "][..]),
        ("A one-off run", &["\nhello\n", "\napp\n"]),
        (
            "A canary",
            &[
                "4/3 with canaries",
                "The canaries of web are running",
                "canary-started: 1 beside 3 old tasks",
            ],
        ),
        ("Autoscaling", &["2/2 (auto 2-10)", "\nworker\n"]),
    ] {
        let output = shell(&daemon, &example_with_processes(heading));
        for text in expected {
            assert_has(&output, text);
        }
    }
}

/// A job with a schedule in a label, and a service with settings in `x-swarm`. Each run of the job
/// prints its time and then fails, because the variable `NOTHING` is not set.
const STACK: &str = r#"services:
  job:
    image: host
    command: [printenv, SWARM_SCHEDULED_AT, NOTHING]
    deploy: {labels: {swarm.schedule: "{cron: '*/2 * * * * *', timezone: Asia/Tokyo}"}}
  web:
    image: host
    command: [sleep, "1000"]
    x-swarm: {autoscale: {replicas: 2-3, cpu: 1}, canary: 1}
"#;

#[test]
fn settings_of_files_and_labels_outlast_deployments_and_show_their_decisions() {
    let mut daemon = Daemon::at(Place { metrics: true, ..Place::here("m1") });
    daemon.launch();

    second_deployment_changes_nothing(&daemon);
    failed_runs_are_reported(&daemon);
    paused_schedule_is_listed(&daemon);
    dry_run_announces_canaries(&daemon);
    commands_that_contradict_the_settings_are_refused(&daemon);
}

fn second_deployment_changes_nothing(daemon: &Daemon) {
    let file = daemon.state().with_file_name("a.yml");
    fs::write(&file, STACK).expect("a file");
    let deploy = format!("swarmctl stack deploy --wait -c {} a", file.display());

    // The first deployment prints the next runs in their time zone.
    assert_has(&shell(daemon, &deploy), " JST, ");
    shell(daemon, &deploy);

    // An update would have left a spec to roll back to.
    assert_has(&daemon.refused("service rollback a_job"), "previous spec");
    assert_has(&daemon.refused("service rollback a_web"), "previous spec");
}

fn failed_runs_are_reported(daemon: &Daemon) {
    await_output(daemon, "service inspect a_job", "JST: failed after");
    // Each run prints its due time in UTC, as in `2030-01-01T00:00:00Z`. `Z 20` spans the end of
    // one time and the start of the next, so the log has at least two runs.
    await_output(daemon, "service logs a_job --raw", "Z 20");

    let event = shell(daemon, "timeout 20 swarmctl events --since 1h | grep -m1 run-failed");
    assert_has(&event, "run 1, due");

    let metrics = monitoring::get(daemon, "/metrics");
    assert_has(&metrics, "swarm_schedule_success_due_timestamp_seconds{");
}

fn paused_schedule_is_listed(daemon: &Daemon) {
    daemon.swarmctl("service update a_job --schedule-paused");
    await_output(daemon, "service ls", "paused, last");
}

fn dry_run_announces_canaries(daemon: &Daemon) {
    let plan = daemon.swarmctl("service update a_web --force --dry-run");
    // 60 seconds is the default delay before a promotion.
    assert_has(&plan, "canaries run first, 1 beside 2 old tasks, for 60s");
}

fn commands_that_contradict_the_settings_are_refused(daemon: &Daemon) {
    for (line, expected) in [
        ("scale a_web=3", "--autoscale MIN-MAX"),
        ("update a_web --replicas 3", "--autoscale MIN-MAX"),
        ("update a_web --autoscale-cpu none", "needs a target"),
        ("update a_web --autoscale 0-3", "needs an HTTP route"),
        ("update a_web --canary-traffic 5%", "add a route"),
        ("update a_web --singleton", "beside the old task"),
        ("update a_web --schedule @daily", "cannot become one"),
        ("update a_web --schedule-timeout 1h", "needs --schedule"),
        ("update a_job --canary 1", "need the mode replicated"),
        ("promote a_web", "has no canaries"),
        ("update a_web --publish-add 80", "share the ports"),
        ("stop-run a_web", "no active run"),
    ] {
        assert_has(&daemon.refused(&format!("service {line}")), expected);
    }
}

#[test]
fn run_has_the_output_and_the_code_of_its_command_and_stops_only_for_ctrl_c() {
    let daemon = Daemon::start();
    // The health check always fails, and must not affect a run.
    daemon.swarmctl(
        "service create --name app --replicas 0 --health-cmd false --env A=1 host sleep 1000",
    );

    run_passes_on_variables_outputs_and_exit_code(&daemon);

    signal_client_of_a_run(&daemon, Signal::SIGINT);
    assert_eq!(daemon.processes(RUN_SLEEP_ARGUMENT).len(), 0, "Ctrl-C stops the run");
    signal_client_of_a_run(&daemon, Signal::SIGTERM);
    assert_eq!(daemon.processes(RUN_SLEEP_ARGUMENT).len(), 1, "the run outlasts its client");

    run_needs_exec_and_a_command(&daemon);

    // A leftover process would be mistaken for the run when this test is repeated.
    drop(daemon);
    eventually("the end of the run", || match processes_with(RUN_SLEEP_ARGUMENT).as_slice() {
        [] => Ok(()),
        leftovers => Err(format!("{leftovers:?}")),
    });
}

fn run_passes_on_variables_outputs_and_exit_code(daemon: &Daemon) {
    // The service `app` has `A=1`. The value of `B` must not be read as a template.
    let script = "echo $A $B; echo bad >&2; exit 7";
    let output =
        daemon.run_words(&["service", "run", "app", "-e", "B={{", "--", "sh", "-c", script]);

    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert_eq!(output.stdout, b"1 {{\n");
    assert_eq!(output.stderr, b"bad\n");
}

/// Starts a long `sleep` with `swarmctl service run`, sends a signal to `swarmctl`, and waits until
/// `swarmctl` has ended.
fn signal_client_of_a_run(daemon: &Daemon, signal: Signal) {
    // If a shell has started the tests in the background, the client would inherit an ignored
    // SIGINT. `env --default-signal` resets the signal.
    let mut client = Command::new("env")
        .arg("--default-signal")
        .arg(binary("swarmctl"))
        .args(["service", "run", "app", "sleep", RUN_SLEEP_ARGUMENT])
        .env("SWARM_SOCKET", daemon.socket())
        .stderr(Stdio::null())
        .spawn()
        .expect("it starts");
    daemon.await_processes(RUN_SLEEP_ARGUMENT, 1);

    kill(Pid::from_raw(client.id().cast_signed()), signal).expect("it runs");
    assert_eq!(client.wait().expect("it ends").code(), Some(UNKNOWN_EXIT_CODE), "after {signal}");
}

/// A one-off run executes any command with the secrets of a service, so the switch for `exec`
/// forbids it too. `app` is no job, so it cannot be run without a command.
fn run_needs_exec_and_a_command(daemon: &Daemon) {
    daemon.swarmctl("cluster update default --exec=false");

    let error_of = |line| daemon.try_swarmctl(line).expect_err(line);
    assert_has(&error_of("service run app true"), "switched off");
    assert_has(&error_of("service run app"), "name a command");
}

#[test]
fn old_tasks_keep_their_secret_beside_canaries_and_rollbacks_start_no_canary() {
    let daemon = Daemon::start();
    let script = r#"
        # The second deployment starts a canary with the new secret, which awaits its promotion.
        for key in old new; do
            echo 1 | swarmctl secret create $key
            echo "{secrets: {$key: {external: true}}, services: {web: {image: host,
                command: [sleep, '1000'], secrets: [$key],
                x-swarm: {canary: {tasks: 1, promote: manual}}}}}" |
                swarmctl stack deploy --wait -c - a
        done

        # The removal fails, because the old task still uses its secret.
        swarmctl secret rm old || swarmctl service promote a_web
        swarmctl service update a_web --wait

        # The rollback must not start a second canary.
        swarmctl stack rollback a --wait
        swarmctl service explain a_web"#;

    let output = shell(&daemon, script);
    assert_has(&output, "is in use");
    assert_eq!(output.matches("canary-started").count(), 1, "{output}");
}
