//! The logs of a project by time, which include those of removed containers, and its processes.

use super::project_machine::Machine;
use crate::{checks::require, daemon::eventually, operators::Context, volume_data::assert_has};

const LOGS_OF_TODAY: &str = "logs --since 24h --raw";

/// Writes a project whose service prints its version.
fn write_version(machine: &Machine, version: u32) {
    let command = format!("[sh, -c, 'echo version {version}; sleep 1000']");
    machine.write_services(&format!("web: {{<<: *quick, command: {command}}}"));
}

fn versions(range: impl Iterator<Item = u32>) -> String {
    range.map(|version| format!("version {version}\n")).collect()
}

#[track_caller]
fn await_output(machine: &Machine, line: &str, expected: &str) {
    eventually(expected, || {
        let output = machine.try_run(line)?;
        if output == expected { Ok(()) } else { Err(output) }
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn logs_of_seven_deployments_outlast_down_until_the_volumes_are_deleted() {
    let mut machine = Machine::start();
    Context::create(&machine.manager, machine.folder.path(), "viewer", "");
    for version in 1..=7 {
        write_version(&machine, version);
        machine.run("up");
    }

    await_output(&machine, "logs --raw", &versions(3..=7));
    assert_eq!(machine.run(LOGS_OF_TODAY), versions(1..=7));

    machine.run("down");
    assert_eq!(machine.run(LOGS_OF_TODAY), versions(1..=7));
    machine.engine.await_clean();
    assert_eq!(machine.run_as("viewer", LOGS_OF_TODAY), Ok(versions(1..=7)));
    machine.manager.kill();
    machine.manager.launch();
    await_output(&machine, LOGS_OF_TODAY, &versions(1..=7));
    assert_has(&machine.run("logs --since 24h web"), "shop_web.1@m1");
    assert!(machine.try_run("logs --since 24h wbe").is_err());

    machine.run("down -v --yes");
    assert_eq!(machine.run(LOGS_OF_TODAY), "");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn restarted_container_shows_each_line_once_until_its_project_is_deleted() {
    let machine = Machine::start();
    machine.manager.swarmctl("cluster update --taskhistory 2");
    let command = "[sh, -c, 'echo >>/starts; echo version $$(wc -l </starts); sleep 1000']";
    machine.write_services(&format!("web: {{<<: *quick, command: {command}}}"));
    machine.run("up");

    for starts in 2..=4 {
        machine.run("restart");
        await_output(&machine, LOGS_OF_TODAY, &versions(1..=starts));
    }
    machine.run("down");
    machine.engine.await_clean();
    assert_eq!(machine.run(LOGS_OF_TODAY), versions(1..=4));

    // This time, the container is still there when the logs are deleted.
    machine.run("up");
    machine.run("down -v --yes");
    machine.engine.await_clean();
    assert_eq!(machine.run(LOGS_OF_TODAY), "");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn only_a_detached_run_leaves_its_output() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, entrypoint: [sh, -c, 'echo $$0']}");

    assert_has(&machine.run("run -T web dump"), "dump\n");
    machine.run("run --detach --rm web report");
    await_output(&machine, LOGS_OF_TODAY, "report\n");

    machine.run("run --rm -T web dump");
    machine.run("down --remove-orphans");
    machine.engine.await_clean();
    assert_eq!(machine.run(LOGS_OF_TODAY), "report\n");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn lines_that_a_rotation_has_deleted_are_reported() {
    const WARNING: &str = "lines of shop_web up to ";
    let machine = Machine::start();
    let logging = "logging: {driver: json-file, options: {max-size: 2k, max-file: '2'}}";
    machine.write_services(&format!(
        "web: {{<<: *quick, command: [sh, -c, 'seq 500; sleep 1000'], {logging}}}"
    ));
    machine.run("up");
    await_output(&machine, "logs --raw --tail 1", "500\n");

    assert_has(&machine.run(LOGS_OF_TODAY), WARNING);
    assert_eq!(machine.run("logs --since 0s"), "");

    machine.run("down");
    machine.engine.await_clean();
    let kept = machine.run(LOGS_OF_TODAY);
    assert!(kept.contains(WARNING) && kept.ends_with("499\n500\n"), "{kept}");
    assert_eq!(machine.run("logs --since 0s"), "");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn container_that_is_pruned_while_no_daemon_runs_is_reported() {
    let mut machine = Machine::start();
    for version in 1..=2 {
        write_version(&machine, version);
        machine.run("up");
    }

    machine.manager.kill();
    machine.engine.docker("container prune --force");
    machine.manager.launch();

    eventually("a warning", || {
        let logs = machine.try_run(LOGS_OF_TODAY)?;
        require(logs.contains("lines of shop_web up to ") && logs.ends_with("version 2\n"), &logs)
    });
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn top_in_the_folder_of_a_project_lists_its_processes() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, command: sleep 1234}");
    machine.run("up");

    for line in ["top", "top web", "-p shop top"] {
        assert_has(&machine.run(line), "sleep 1234");
    }
    assert_has(&machine.run("top --sort memory"), "Restarts");
    assert_has(&machine.try_run("-p shop top --sort memory").unwrap_err(), "use `swarmctl stats`");
}
