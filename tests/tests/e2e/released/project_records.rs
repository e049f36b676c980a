//! The state directory and the backups of 0.5.0 (`e50676cc`) keep what the cluster has recorded about projects.
//!
//! `tests/data/e50676cc/record.sh` has deployed the projects beside it, and written the data. The manager's certificate
//! is valid until 2036.

use std::fs;

use super::server::{LOGIN, Server};
use crate::{containers::await_containers, fleet, volume_data::assert_has, volumes::await_output};

const RELEASE: &str = "e50676cc";
const UP: &str = "up --resolve-image never";

/// The node notices that the unpacked folder `reports` is not the one that it has recorded.
const UP_WITH_UNPACKED_FOLDER: &str = "up --resolve-image never --leave-data shop_reports";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn state_directory_and_backups_of_e50676cc_keep_the_records_of_their_projects() {
    check(&Server::upgraded(RELEASE), UP_WITH_UNPACKED_FOLDER);
    check(&restored("plain-backup"), UP);

    // Both backups have the same parts, in different encodings.
    check_data_of_shop(&restored("backup.age"));
}

/// Starts a server whose state, volumes and directly mounted folders come from one of the release's backups.
fn restored(backup: &str) -> Server {
    let mut server = Server::prepare(RELEASE);
    for folder in ["shop/reports", "blog/posts"] {
        fs::remove_dir_all(server.projects().join(folder)).expect("the release has created it");
    }
    server.restore_state(backup);

    await_output(&server.manager, "service explain shop_db", "is missing on");
    server.restore_volumes(backup);
    server
}

fn check(server: &Server, deployment: &str) {
    check_data_of_shop(server);
    check_route(server);
    check_due_backup(server);
    check_crash(server);
    check_protection(server);
    check_group(server);
    check_hooks(server);
    check_stopped_services(server);
    check_contested_file(server);
    check_next_deployment(server, deployment);
    check_addresses(server);
    check_removed_projects(server);
    check_disposable_project(server);
    server.check_stop_and_down();
}

fn check_data_of_shop(server: &Server) {
    assert_eq!(server.read("shop_files", "/app/*"), "second code\nedited note\nwritten row");
    assert_eq!(server.read("shop_reports", "/reports/first"), "mounted report");
    assert_eq!(server.read("shop_db", "/state/rows"), "image row");
    assert_eq!(server.read("shop_west", "/site/index.html"), "sent page");
}

/// The password has a SHA-512 hash.
fn check_route(server: &Server) {
    server.await_response("staff.localhost", "", "HTTP/1.1 401");
    server.await_response("staff.localhost", LOGIN, "sent page");
}

fn check_due_backup(server: &Server) {
    let status = server.try_run("shop", "cluster status").expect_err("it needs attention");

    assert_has(&status, "backup overdue");
}

fn check_crash(server: &Server) {
    let tasks = fleet::tasks(&server.manager, "shop_db").expect("the manager answers");

    let has_crashed = tasks.iter().any(|task| task.to_string().contains("first_crash\":{"));
    assert!(has_crashed, "{tasks:?}");
}

/// The cluster itself remembers the protection, so this file does not ask for it.
pub(super) fn check_protection(server: &Server) {
    server.write("shop/bare.yaml", "{name: shop, services: {db: {image: 'database:1'}}}");

    for (line, reason) in [("down -v --yes", "protected"), (UP, "volume shop_journal")] {
        let refusal = server.try_run("shop", &format!("-f bare.yaml {line}"));
        assert_has(&refusal.expect_err("it would lose data"), reason);
    }
}

fn check_group(server: &Server) {
    for member in ["shop_east", "shop_west"] {
        await_output(&server.manager, &format!("service inspect {member}"), "members");
    }
}

/// The new container has run `post_start`, and no deployment has run `pre_start` again.
fn check_hooks(server: &Server) {
    let before = "pre_start\npost_start\npost_start";
    assert_eq!(server.read("shop_east", "/trace/hooks"), before);

    server.run("shop", "restart east");

    assert_eq!(server.read("shop_east", "/trace/hooks"), format!("{before}\npre_stop\npost_start"));
}

/// The services are still stopped, and have remembered their replicas and their mode.
fn check_stopped_services(server: &Server) {
    for service in ["shop_worker", "shop_agent"] {
        assert_eq!(server.engine.running(service), Ok(Vec::new()));
    }

    server.manager.swarmctl("-p shop start worker agent");

    await_containers(&server.manager, &server.engine, "shop_worker", 2);
    assert_eq!(server.engine.running("shop_agent").map(|names| names.len()), Ok(1));
}

/// The node knows what the release has sent, and so which file a task has written since.
fn check_contested_file(server: &Server) {
    server.write("shop/app/notes", "local note\n");

    let refusal = server.try_run("shop", UP).expect_err("both have changed the file");

    assert_has(&refusal, "./app/notes changed both here and on node old-1");
    server.write("shop/app/notes", "sent note\n");
}

/// New code arrives beside the data, and the recorded checksum of a mounted file reveals its edit.
fn check_next_deployment(server: &Server, deployment: &str) {
    let db = server.container("shop_db");
    server.write("shop/app/code", "third code\n");
    server.write("shop/app/table", "local row\n");
    server.write("shop/reports.conf", "second setting\n");

    let output = server.run("shop", deployment);

    assert_eq!(server.read("shop_files", "/app/*"), "third code\nedited note\nwritten row");
    assert_has(&output, "shop_reports: gets new tasks (a file that it mounts was edited)");
    assert_eq!(server.container("shop_db"), db);
}

/// `db` has a lasting address, and `cache` has got back the one that it had before `down cache`.
fn check_addresses(server: &Server) {
    let recorded = fs::read_to_string(server.files().join("addresses")).expect("test data");

    for line in recorded.lines() {
        let (service, address) = line.split_once(' ').expect("a name and an address");
        let container = server.container(&format!("shop_{service}"));
        assert_eq!(server.engine.shell(&container, "busybox hostname -i"), address, "{service}");
    }
}

/// The folder of `blog` has moved on its node, and that of `wiki` has become a volume on another node.
fn check_removed_projects(server: &Server) {
    // The unpacked folder is not the one that the release has recorded.
    server.run("blog", &format!("{UP} --leave-data blog_db"));
    assert_eq!(server.read("blog_db", "/posts/first"), "left post");

    server.run("wiki", UP);
    assert_eq!(server.read("wiki_pages", "/pages/first"), "moved page");
}

fn check_disposable_project(server: &Server) {
    let has_volume = || server.engine.docker("volume ls --quiet").contains("preview_rows");
    assert!(has_volume());

    server.run("preview", "--context deployer.json down -v --yes");

    assert!(!has_volume());
}
