//! `x-swarm: {protect: true}`: in the files, in the record of the cluster, and misspelt.

use std::fs;

use serde_json::json;

use super::{Project, assert_has};
use crate::{daemon::Daemon, operators::Context};

const PROTECTED: &str = "x-swarm: {protect: true}";
const UNPROTECTED: &str = "x-swarm: {protect: false}";

/// Writes the project `shop`, whose service runs no task. `top` has further keys of the file.
fn write_idle_project(project: &Project<'_>, version: u32, top: &str) {
    let web = format!("{{image: host, command: [sleep, '{version}'], scale: 0}}");
    project.write("compose.yaml", &format!("name: shop\nservices: {{web: {web}}}\n{top}"));
}

/// Writes the project `shop`, whose service has a volume. `top` has further keys of the file.
fn write_database(project: &Project<'_>, top: &str) {
    let file = format!(
        "name: shop\nvolumes: {{data: }}\n{top}\nservices:
          db:
            image: host
            command: [sleep, '7341']
            volumes: ['data:HERE/data']
            deploy: {{update_config: {{monitor: 1s}}}}"
    );
    project.write("compose.yaml", &file);
}

#[track_caller]
fn assert_protection(project: &Project<'_>, is_protected: bool) {
    assert_eq!(project.json("ls --all")[0]["Protected"], json!(is_protected));
}

#[test]
#[cfg_attr(not(feature = "root-tests"), ignore = "needs root: --features root-tests")]
fn down_keeps_the_volumes_that_the_files_protect() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    write_database(&project, "");
    project.run("up");
    let rows = manager.state().join("volumes/shop_data/rows");
    fs::write(&rows, "orders").expect("the volume exists");

    for (top, refusal) in [
        (PROTECTED, "is protected by compose.yaml"),
        ("x-swarm:\n  protect:true", "with a space after each colon"),
        ("x-swarm:\n  Protect: true", "did you mean `protect`?"),
        ("x-swarm: {protect: true", "invalid YAML"),
    ] {
        write_database(&project, top);

        for command in ["down -v --yes", "down -v --yes db", "-p shop down -v --yes"] {
            assert_has(&project.error_of(command), refusal);
        }
    }
    manager.await_replicas("shop_db", "1/1");
    assert!(rows.exists());

    write_database(&project, UNPROTECTED);
    project.run("down -v --yes");
    assert!(!rows.exists());
}

#[test]
fn up_warns_of_a_misspelt_protection() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    write_idle_project(&project, 1, "x-swarm: {Protect: true}");

    let (_, warnings) = project.run_with("up", 0);

    assert_has(&warnings, "x-swarm.Protect: ignored: unknown key: did you mean `protect`?");
}

#[test]
fn ls_shows_the_protection_also_to_a_viewer() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    write_idle_project(&project, 1, PROTECTED);
    project.run("up");
    let viewer = Context::create(&manager, project.folder.path(), "viewer", "");

    let table = viewer.ok("ls --all");

    let cells = Vec::from_iter(table.split_whitespace().filter(|cell| !cell.starts_with('-')));
    assert_eq!(cells, ["Name", "Status", "Protected", "shop", "exited(1)", "yes"]);
    assert_protection(&project, true);
}

#[test]
fn lifting_the_protection_is_a_finding() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    write_idle_project(&project, 1, PROTECTED);
    project.run("up");
    write_idle_project(&project, 1, UNPROTECTED);

    assert_has(&project.run("up --dry-run --format json"), "protection-lifted");
    assert_protection(&project, true);

    assert_has(&project.run_with("up", 0).1, "lifts the protection of the project shop");
    assert_protection(&project, false);

    assert!(!project.run("up --format json").contains("protection-lifted"));
}

#[test]
fn rollback_neither_lifts_nor_restores_the_protection() {
    let manager = Daemon::start();
    let project = Project::new(&manager);
    write_idle_project(&project, 1, UNPROTECTED);
    project.run("up");

    for (version, top, is_protected) in [(2, PROTECTED, true), (3, UNPROTECTED, false)] {
        write_idle_project(&project, version, top);
        project.run("up");

        project.run("stack rollback shop");

        assert_protection(&project, is_protected);
    }
}
