//! A database under `up` never runs twice on its volume.

use std::fs;

use super::{Project, assert_has};
use crate::daemon::{Daemon, eventually};

/// A server that records its start and its end. It stops slowly, so a successor that does not wait
/// starts before that end.
const SERVER: &str = "trap 'sleep 1; echo end >>HERE/journal; exit' TERM
    echo start >>HERE/journal
    while true; do sleep 0.1; done";

/// Writes a project whose only service has this name, and asks for start-first.
fn write_project(project: &Project<'_>, service: &str, version: u32) {
    let file = format!(
        "name: shop\nvolumes: {{data: {{name: fixed}}}}\nservices:
          {service}:
            image: host
            command: [sh, HERE/server, v{version}]
            volumes: ['data:HERE/data']
            stop_grace_period: 1m
            deploy: {{update_config: {{order: start-first, monitor: 1s}}}}"
    );
    project.write("compose.yaml", &file);
}

/// Waits for the start of the server with this number, each earlier one having ended before the next.
#[track_caller]
fn await_server(project: &Project<'_>, number: usize) {
    let expected = "start\nend\n".repeat(number - 1) + "start\n";
    eventually("one server after the other", || {
        let journal = fs::read_to_string(project.path("journal")).unwrap_or_default();
        if journal == expected { Ok(()) } else { Err(journal) }
    });
}

fn update_stops_first(project: &Project<'_>) {
    write_project(project, "db", 2);

    assert_has(&project.run_with("up", 0).1, "updated stop-first");
    await_server(project, 2);
}

fn renamed_project_is_refused(project: &Project<'_>) {
    assert_has(&project.error_of("up -p store"), "`swarmctl service rm shop_db`");
}

fn renamed_service_needs_the_removal_of_the_orphan(project: &Project<'_>) {
    write_project(project, "postgres", 2);
    assert_has(&project.error_of("up"), "up --remove-orphans`");

    project.run("up --remove-orphans");
    await_server(project, 3);
}

fn rollback_hands_the_volume_back(project: &Project<'_>) {
    project.run("stack rollback shop");
    await_server(project, 4);
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn updates_and_renames_leave_one_writer() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    project.write("server", SERVER);
    write_project(&project, "db", 1);
    project.run("up");
    await_server(&project, 1);

    update_stops_first(&project);
    renamed_project_is_refused(&project);
    renamed_service_needs_the_removal_of_the_orphan(&project);
    rollback_hands_the_volume_back(&project);
    project.run("down");
}
