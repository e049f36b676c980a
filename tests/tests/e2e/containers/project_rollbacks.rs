//! `swarmctl rollback` returns the project of a folder to an earlier revision.

use super::project_machine::Machine;
use crate::volume_data::assert_has;

/// A service that is healthy unless its volume has the file `sick`.
const FIRST: &str = "web: {<<: *quick, volumes: [data:/d], environment: {VERSION: first}, \
    healthcheck: {test: 'test ! -e /d/sick', interval: 1s, retries: 1000}}";

const SECOND: &str = "web: {<<: *quick, volumes: [data:/d], environment: {VERSION: second}}";

fn deploy_two_revisions() -> Machine {
    let machine = Machine::start();

    for services in [FIRST, SECOND] {
        machine.write_services(services);
        machine.run("up");
    }
    machine
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn rollback_waits_without_a_terminal() {
    let machine = deploy_two_revisions();

    assert_has(&machine.run("rollback"), "Rolling back to revision 1");

    // Unlike `shell`, `ps` does not wait for a container. Only revision 1 has a health check.
    assert_eq!(machine.run("ps web --format {{.Health}}").trim(), "healthy");
    assert_has(&machine.shell("web", "echo $VERSION"), "first");
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn detached_rollback_returns_before_the_service_is_healthy() {
    let machine = deploy_two_revisions();
    machine.shell("web", "echo >/d/sick");

    machine.run("rollback --detach");

    assert_has(&machine.run("history"), "rollback to");
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn rollback_fails_if_a_sent_folder_keeps_its_newer_files() {
    let machine = Machine::start();
    machine.write_services("web: {<<: *quick, volumes: [./site:/site]}");
    for version in ["first", "second"] {
        machine.write("site/page", version);
        machine.run("up --send-files");
    }
    machine.shell("web", "printf written >/site/page");

    let error = machine.try_run("rollback").expect_err("the page is contested");

    assert_has(&error, "keeps its files, because tasks have written to page");
    assert_eq!(machine.shell("web", "cat /site/page"), "written");
}
