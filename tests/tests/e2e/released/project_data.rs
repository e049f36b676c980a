//! The state directory and the backup of 0.4.0 (`8d703e65`) keep each kind of data that a Compose project can have.
//!
//! `tests/data/8d703e65/record.sh` has deployed the projects beside it, and written the data. The manager's certificate
//! is valid until 2036.

use super::server::{LOGIN, Server};
use crate::{containers::await_containers, volume_data::assert_has, volumes::await_output};

const RELEASE: &str = "8d703e65";

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn state_directory_and_backup_of_8d703e65_keep_the_data_of_their_projects() {
    check(&Server::upgraded(RELEASE));
    check(&restored());
}

/// Starts a server whose state and volumes come from the release's backup.
fn restored() -> Server {
    let mut server = Server::prepare(RELEASE);
    server.restore_state("backup.age");

    await_output(&server.manager, "service explain shop_db", "is missing on");
    server.restore_volumes("backup.age");
    server
}

fn check(server: &Server) {
    check_data_of_shop(server);
    check_routes(server);
    check_stopped_service(server);
    check_next_deployment(server);
    check_removed_project(server);
    server.check_stop_and_down();
}

fn check_data_of_shop(server: &Server) {
    assert_eq!(server.read("shop_files", "/uploads/*"), "changed upload\nnew upload");
    assert_eq!(server.read("shop_reports", "/reports/first"), "mounted report");
    assert_eq!(server.read("shop_db", "/state/rows"), "image row");
}

fn check_routes(server: &Server) {
    server.await_response("shop.localhost", "", "sent page");
    server.await_response("staff.localhost", "", "HTTP/1.1 401");
    server.await_response("staff.localhost", LOGIN, "sent page");
    server.await_response("office.localhost", "", "HTTP/1.1 403");
}

/// The service is still stopped, and has remembered its replicas.
fn check_stopped_service(server: &Server) {
    assert_eq!(server.engine.running("shop_worker"), Ok(Vec::new()));

    server.manager.swarmctl("-p shop start worker");

    await_containers(&server.manager, &server.engine, "shop_worker", 2);
}

/// A local edit does not replace the file that a task has changed under the release.
fn check_next_deployment(server: &Server) {
    server.write("shop/uploads/first.txt", "local edit");

    let output = server.run("shop", "up --resolve-image never");

    assert_has(&output, "./uploads is not sent");
    check_data_of_shop(server);
}

fn check_removed_project(server: &Server) {
    assert!(!server.manager.swarmctl("service ls").contains("blog_db"));

    server.run("blog", "up --resolve-image never");

    assert_eq!(server.read("blog_db", "/posts/first"), "left post");
}
