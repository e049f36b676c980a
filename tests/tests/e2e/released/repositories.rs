//! The state directory, the backup file and the repositories of 0.7.0 (`49ae928f`) keep their data, the records of their
//! projects, a key for some projects, and the backups that the cluster has made by itself.
//!
//! `tests/data/49ae928f/record.sh` has deployed the projects beside it, and written the data. The manager's certificate
//! is valid until 2037.

use std::fs;

use super::{
    notifications::{check_undelivered_notice, restore},
    project_records::check_protection,
    server::Server,
    unpack,
};
use crate::{
    backup::swarmd, images::await_blobs, network::within, volume_data::assert_has,
    volumes::await_output,
};

const RELEASE: &str = "49ae928f";

/// The pushed image has one layer, and its configuration.
const PUSHED_BLOBS: usize = 2;

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn state_directory_backup_and_repositories_of_49ae928f_open_with_all_data() {
    check_state_directory();
    check_backup_file();
    check_repositories();
}

/// The destination returns last, because a backup that is due would pause the containers while they are read.
fn check_state_directory() {
    let server = Server::upgraded(RELEASE);

    check_data(&server);
    check_undelivered_notice(&server);
    check_records(&server);
    server.check_stop_and_down();

    unpack_destination(&server);
    assert_has(&server.run("", "backup run -p blog"), "saved project blog: blog_posts");
}

fn check_backup_file() {
    let mut server = Server::prepare(RELEASE);
    unpack_destination(&server);
    restore(&mut server, "backup.age");

    check_data(&server);
    check_records(&server);
    check_dump(&server);
}

fn check_repositories() {
    let mut server = Server::prepare(RELEASE);
    fs::remove_dir_all(server.projects().join("shop/reports")).expect("the release has created it");
    unpack_destination(&server);

    restore_from_recovery_file(&mut server);
    await_output(&server.manager, "service explain shop_db", "is missing on");
    server.run("shop", "restore --yes");
    server.run("blog", "restore --yes");
    server.run("", "restore --yes queue");

    check_data(&server);
    check_dump(&server);
}

/// Creates the folder that the cluster and the recovery file name as the destination.
fn unpack_destination(server: &Server) {
    unpack(&format!("{RELEASE}/repository.tar.gz"), &server.projects().join("offsite"));
}

/// The command calls the address of the recorded manager, so it must run in the network of the server.
fn restore_from_recovery_file(server: &mut Server) {
    let files = server.files();
    let state = server.manager.state();
    let line = format!("restore -d {} --recovery-file recovery.json", state.display());

    within(&server.engine.network(), || swarmd(&files, &line)).expect("it is restored");
    server.manager.launch();
}

fn check_data(server: &Server) {
    assert_eq!(server.read("shop_db", "/journal/first /state/rows"), "named row\nimage row");
    assert_eq!(server.read("blog_pages", "/posts/first"), "saved post");
    assert_eq!(server.read("queue", "/queue/first"), "queued job");
    server.await_response("reports.localhost", "", "mounted report");

    await_output(&server.manager, "image ls", "swarm.invalid/note 1");
    await_blobs(&server.manager, PUSHED_BLOBS);
}

fn check_dump(server: &Server) {
    assert_has(&server.run("shop", "backup fetch db.dump --output -"), "named row\n");
}

fn check_records(server: &Server) {
    check_protection(server);
    check_confirmed_port(server);
    check_grants(server);
    check_deployment_with_key(server);
    assert_has(&server.run("", "backup ls --all --format json"), "Europe/Berlin");
}

/// The cluster remembers that the file opens the port of the database on purpose.
fn check_confirmed_port(server: &Server) {
    let status = server.try_run("shop", "cluster status").expect_err("a backup is overdue");

    assert_has(&status, "backup");
    assert!(!status.contains("publishes port 5432"), "{status}");
}

fn check_grants(server: &Server) {
    await_output(&server.manager, "cluster operator ls", "blog,blog-pr-* blog.localhost 8080-8089");
    assert_eq!(server.manager.swarmctl("image share swarm-test"), "blog\n");

    let services = server.run("blog", "--context pipeline.json service ls");
    assert!(services.contains("blog_pages") && !services.contains("shop_db"), "{services}");
}

/// The files are unchanged, so the container stays.
fn check_deployment_with_key(server: &Server) {
    let pages = server.container("blog_pages");
    let id = server.engine.inspect(&pages)["Id"].clone();

    server.run("blog", "--context pipeline.json up --resolve-image never");

    assert_eq!(server.engine.inspect(&server.container("blog_pages"))["Id"], id);
}
