//! The commands of Compose, and the second `up`, with a project of processes.
//!
//! `web` waits for the job `migrate`, which waits for `db`. Each of them appends what it does to the file `events`.

use std::fs;

use super::{Project, assert_has};
use crate::daemon::{Daemon, eventually};

const FILE: &str = r#"
name: shop
x-process: &process
  image: host
  deploy: {update_config: {monitor: 1s}}
services:
  db:
    <<: *process
    command: sh HERE/server.sh db 0
  migrate:
    image: host
    command: sh HERE/migrate.sh
    depends_on: [db]
  web:
    <<: *process
    command: sh HERE/server.sh web 1
    depends_on:
      migrate: {condition: service_completed_successfully}
  report:
    image: host
    command: sh -c 'echo report >>HERE/reports'
    x-swarm: {schedule: "@yearly"}
"#;

/// A server with a name, which takes a number of seconds to stop.
const SERVER: &str = r#"
trap 'sleep $2; echo "$1-stops" >>HERE/events; exit 0' TERM
echo "$1-starts" >>HERE/events
echo "$1 is up"
sleep 1000 & wait
"#;

impl Project<'_> {
    /// Checks what the services have done since the last check.
    #[track_caller]
    pub(super) fn assert_events(&self, expected: &str) {
        eventually(expected, || {
            let text = fs::read_to_string(self.path("events")).unwrap_or_default();
            let events = Vec::from_iter(text.lines()).join(" ");
            if events == expected { Ok(()) } else { Err(events) }
        });
        self.write("events", "");
    }
}

#[test]
#[ignore = "long: --include-ignored"]
fn project_follows_the_commands_of_compose() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    project.write("compose.yml", FILE);
    project.write("server.sh", SERVER);
    project.write("migrate.sh", "echo first-migration >>HERE/events");

    named_service_is_deployed_alone(&project);
    every_up_runs_the_migration_and_keeps_the_servers(&project);
    failed_up_shows_the_output_and_a_mended_migration_runs(&project);
    tasks_are_reached_by_short_names(&project);
    stop_and_start_follow_the_dependencies(&project);
    only_the_named_service_gets_new_tasks(&project);

    project.run("-p shop down --remove-orphans");
    project.assert_events("web-stops db-stops");
    assert!(!project.path("reports").exists(), "no command runs the scheduled job");
    assert_eq!(project.run("ps --quiet"), "");
    assert_has(&project.error_of("restart"), "project shop is not deployed");
}

fn named_service_is_deployed_alone(project: &Project<'_>) {
    assert_has(&project.error_of("up wbe"), "did you mean `web`?");

    project.run("up db");
    project.assert_events("db-starts");
}

fn every_up_runs_the_migration_and_keeps_the_servers(project: &Project<'_>) {
    project.run("up");
    project.assert_events("first-migration web-starts");

    project.write("migrate.sh", "echo second-migration >>HERE/events");
    project.run("up");
    project.assert_events("second-migration");
}

fn failed_up_shows_the_output_and_a_mended_migration_runs(project: &Project<'_>) {
    project.write("migrate.sh", "echo 'no such table'; exit 3");
    let said = project.error_of("up --wait-timeout 4s");
    assert_has(&said, "shop_migrate: task: non-zero exit (3); its last lines:\n  no such table");

    project.write("migrate.sh", "echo mended-migration >HERE/events");
    project.run("up");
    project.assert_events("mended-migration");
}

fn tasks_are_reached_by_short_names(project: &Project<'_>) {
    let listed = project.run("ps web");
    assert!(listed.contains("shop_web.1") && !listed.contains("shop_db"), "{listed}");

    assert_eq!(project.run("logs --raw db"), "db is up\n");
    assert_eq!(project.run("exec -T web echo -n inside"), "inside");
    assert_eq!(project.run("run --rm web echo -n beside"), "beside");
    // As under Compose, a run starts the dependencies that have ended.
    project.assert_events("mended-migration");

    project.run_with("exec web false", 1);
    assert_has(&project.error_of("logs cache"), "no deployed service cache");
}

fn stop_and_start_follow_the_dependencies(project: &Project<'_>) {
    let (_, said) = project.run_with("stop", 0);
    project.assert_events("web-stops db-stops");
    assert_has(&said, "shop_report keeps its schedule");
    assert_has(&project.error_of("exec web true"), "no running task");

    project.write("migrate.sh", "echo migration >>HERE/events");
    project.run("start");
    project.assert_events("db-starts migration web-starts");
}

fn only_the_named_service_gets_new_tasks(project: &Project<'_>) {
    assert_has(&project.error_of("restart report"), "is a scheduled job");

    project.run("restart db");
    project.assert_events("db-stops db-starts");

    project.run("up --force-recreate --no-deps web");
    project.assert_events("web-stops web-starts");

    project.run("run --rm migrate");
    project.assert_events("migration");
}

#[test]
fn up_runs_a_service_again_that_has_exited() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    let service = "{image: host, command: sh -c 'echo ran >>HERE/events'}";
    project.write("compose.yml", &format!("{{name: once, services: {{a: {service}}}}}"));

    for _ in 0..3 {
        project.run("up");
        project.assert_events("ran");
    }

    // The three deployments are one release.
    assert_has(&project.error_of("stack rollback once"), "no revision with other specs has worked");
}
