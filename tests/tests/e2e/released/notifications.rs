//! The state directory, the backup and the nightly backup of 0.6.0 (`152c7d99`) keep their data, their notifications,
//! and the services that this release would refuse to create.
//!
//! `tests/data/152c7d99/record.sh` has deployed the projects beside it, and written the data. The manager's certificate
//! is valid until 2036.

use std::{fs, net::TcpListener};

use serde_json::json;
use tempfile::TempDir;

use super::{server::Server, unpack};
use crate::{
    backup::swarmd, containers::await_containers, network::within, notifications::Chat,
    volume_data::assert_has, volumes::await_output,
};

const RELEASE: &str = "152c7d99";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn state_directory_and_backups_of_152c7d99_open_with_all_data() {
    check_state_directory(&Server::upgraded(RELEASE));
    check_nightly_backup();
    check_backup();
}

fn check_state_directory(server: &Server) {
    check_data(server);
    check_undelivered_notice(server);
    check_deployed_harms(server);
    server.check_stop_and_down();
}

fn check_backup() {
    let mut server = Server::prepare(RELEASE);
    restore(&mut server, "backup.age");

    check_data(&server);
    check_next_deployments(&server);
    server.check_stop_and_down();
}

/// The repository and the passphrase of the release's script are enough for a recovery file.
fn check_nightly_backup() {
    let mut server = Server::prepare(RELEASE);
    fs::remove_dir_all(server.projects().join("shop/reports")).expect("the release has created it");

    let folder = TempDir::new().expect("a folder");
    let destination = folder.path().join("offsite");
    unpack(&format!("{RELEASE}/repository.tar.gz"), &destination);
    let passphrase = fs::read_to_string(server.files().join("passphrase")).expect("test data");
    let keys = json!({"version": 1, "destination": destination, "passphrase": passphrase.trim()});
    fs::write(folder.path().join("recovery.json"), keys.to_string()).expect("a file");

    let state = server.manager.state();
    let line = format!("restore -d {} --recovery-file recovery.json", state.display());
    swarmd(folder.path(), &line).expect("it is restored");
    server.manager.launch();
    await_output(&server.manager, "service explain shop_db", "is missing on");

    assert_has(&server.run("shop", "backup fetch db.sql --output -"), "dumped row\n");
    server.run("shop", "restore --yes");
    server.run("plain", "-p plain restore --yes");
    server.run("", "restore --yes queue");
    check_data(&server);
}

/// Gives a new server the state, the volumes and the directly mounted folder in a backup.
pub(super) fn restore(server: &mut Server, backup: &str) {
    fs::remove_dir_all(server.projects().join("shop/reports")).expect("the release has created it");
    server.restore_state(backup);

    await_output(&server.manager, "service explain shop_db", "is missing on");
    server.restore_volumes(backup);
}

fn check_data(server: &Server) {
    assert_eq!(server.read("shop_db", "/rows/first /state/rows"), "named row\nimage row");
    assert_eq!(server.read("shop_reports", "/reports/first"), "mounted report");
    assert_eq!(server.read("plain_cache", "/entries/first"), "stack entry");
    assert_eq!(server.read("queue", "/queue/first"), "queued job");

    let pair = await_containers(&server.manager, &server.engine, "shop_pair", 2);
    assert_eq!(server.engine.shell(&pair[0], "cat /state/rows"), "shared row");
}

/// The chat was unreachable when the backup became overdue.
pub(super) fn check_undelivered_notice(server: &Server) {
    let listener = within(&server.engine.network(), || TcpListener::bind("127.0.0.1:8099"));

    Chat::on(listener.expect("the port is free")).await_message("backup overdue");
}

fn check_deployed_harms(server: &Server) {
    let status = server.try_run("shop", "cluster status").expect_err("the backup is overdue");

    assert_has(&status, "shop_pair: its replicas can write to the same files");
    assert_has(&status, "shop_db: it publishes port 5432");
}

/// The harms that the release has deployed stop no pipeline, also with a new image.
fn check_next_deployments(server: &Server) {
    let db = server.container("shop_db");
    let cache = server.container("plain_cache");

    server.run("shop", "up --resolve-image never");
    server.run("plain", "stack deploy --wait --resolve-image never -c stack.yaml plain");
    assert_eq!([server.container("shop_db"), server.container("plain_cache")], [db, cache]);

    server.engine.docker("tag database:1 database:2");
    let file = fs::read_to_string(server.projects().join("shop/compose.yaml")).expect("a file");
    server.write("shop/compose.yaml", &file.replace("database:1", "database:2"));
    server.run("shop", "up --resolve-image never");
    check_data(server);
}
