//! The health checks that a node runs before the first one of the engine.

use super::project_machine::Machine;
use crate::volume_data::assert_has;

/// Writes a service whose check fails for a second after each start. One failed check of the engine makes it unhealthy.
fn write_service(machine: &Machine, interval: &str) {
    machine.write_services(&format!(
        "db: {{<<: *quick, volumes: [data:/data], \
         command: sh -c 'echo >/data/rows; sleep 1; echo >/ready; exec sleep 1000', \
         healthcheck: {{test: test -e /ready, interval: {interval}, retries: 1}}}}"
    ));
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn service_is_checked_early_only_with_the_data_that_it_was_healthy_with() {
    let machine = Machine::start();
    write_service(&machine, "2s");
    machine.run("up");

    write_service(&machine, "1h");
    assert_has(&machine.run("up --wait-timeout 60"), "The change is live");
    let container = machine.engine.inspect(&machine.container("db"));
    assert_eq!(container["State"]["Health"]["Status"], "starting");

    machine.write("traefik.yml", "services: {db: {labels: [traefik.enable=true]}}");
    let error = machine
        .try_run("-f compose.yml -f traefik.yml up --wait-timeout 10")
        .expect_err("Traefik would not use it yet");
    assert_has(&error, "timed out");

    machine.shell("db", "busybox rm /data/rows");
    let error =
        machine.try_run("up --force-recreate --wait-timeout 12").expect_err("it waits an hour");
    assert_has(&error, "timed out");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn service_without_data_is_checked_early_at_its_first_start() {
    let machine = Machine::start();
    machine.write_services(
        "web: {<<: *quick, command: sleep 1000, healthcheck: {test: 'exit 0', interval: 1h}}",
    );

    machine.run("up --wait-timeout 60");

    assert_eq!(machine.run("ps --format {{.Health}}").trim(), "healthy");
}
