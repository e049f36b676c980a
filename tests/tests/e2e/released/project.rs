//! The state directory and the backup of 0.3.0 (`fb62fae`) bring a Compose project back on a new machine.
//!
//! The project is `tests/data/fb62fae/project`. Its volume `shop_data` was moved from the worker `old-2`, which is down,
//! to the manager `old-1`. The cluster also has the pushed image `pages:1`, and a service `preview` whose canary waits
//! for its promotion. The manager's certificate is valid until 2036.

use std::{fs, path::Path, process::Command};

use tempfile::TempDir;

use super::{outputs_of, restore_backup, unpack_state};
use crate::{
    daemon::{Daemon, Place, binary, eventually},
    docker_engine::Engine,
    http_routes::https_get,
    network::within,
    volume_copies::release_missing_volume,
    volumes::await_output,
};

const STATE: &str = "state-fb62fae.tar.gz";

/// The folder with the backup, its passphrase, and the root certificate of the cluster's routes.
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/fb62fae");

/// The address that the machine of an isolated engine has.
pub(super) const IP: &str = "10.77.0.1";

/// The two managers run one after the other, because they have the same node ID, and so the same folder for secrets.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn state_directory_and_backup_of_fb62fae_run_their_project() {
    check_state_directory(&Engine::isolated());
    check_backup(&Engine::isolated());
}

/// Checks that a manager on the release's state directory runs the project, and still has the data of its volume.
fn check_state_directory(engine: &Engine) {
    let mut manager = manager_beside(engine);
    unpack_state(&manager, STATE);
    manager.launch();

    check_cluster(&manager, engine);

    // The row was written before the move. Only the state directory has it, since a backup contains no volumes.
    await_output(&manager, "service run shop_db -- cat /data/rows", "moved row");

    check_project_commands(&manager, engine);
}

/// Checks that a manager that is restored from the release's backup runs the project. A backup has no volume data.
fn check_backup(engine: &Engine) {
    let mut manager = manager_beside(engine);
    restore_backup(&manager, FILES);
    manager.launch();

    release_missing_volume(&manager, "shop_db");
    check_cluster(&manager, engine);
    check_project_commands(&manager, engine);
}

/// A manager that is not started yet. It shares the network of the engine, so its route can have ports 80 and 443.
pub(super) fn manager_beside(engine: &Engine) -> Daemon {
    Daemon::at(Place {
        address: format!("{IP}:4242"),
        network: Some(engine.network()),
        engine: engine.host(),
        ..Place::here("old-1")
    })
}

/// Returns a `swarmctl` command in the network of a manager from [`manager_beside`].
pub(super) fn swarmctl_beside(manager: &Daemon, engine: &Engine, line: &str) -> Command {
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net={}", engine.network().display()))
        .arg(binary("swarmctl"))
        .args(line.split(' '))
        .env("SWARM_SOCKET", manager.socket())
        .env("DOCKER_HOST", engine.host())
        .env("DOCKER_CONFIG", manager.docker_config());
    command
}

/// The cluster still lists the worker with its old release, which must not block any command of the project.
fn check_project_commands(manager: &Daemon, engine: &Engine) {
    let client_state = TempDir::new().expect("a folder");
    let mut up = swarmctl_beside(manager, engine, "up --send-files --resolve-image never");
    up.current_dir(Path::new(FILES).join("project")).env("XDG_STATE_HOME", client_state.path());

    outputs_of(&mut up).unwrap_or_else(|error| panic!("up: {error}"));

    check_route(engine);
    check_stop_and_down(manager, engine);
}

/// Checks that the project `shop`, which a release has deployed, stops and goes down.
pub(super) fn check_stop_and_down(manager: &Daemon, engine: &Engine) {
    manager.swarmctl("-p shop stop");
    assert_eq!(engine.docker("ps --quiet --filter label=com.docker.stack.namespace=shop"), "");

    manager.swarmctl("-p shop down --remove-orphans");
    let services = manager.swarmctl("service ls");
    assert!(!services.contains("shop_"), "{services}");
}

/// Checks each kind of state that 0.3.0 has introduced.
fn check_cluster(manager: &Daemon, engine: &Engine) {
    await_output(manager, "stack history shop", "node old-1 completed");
    await_output(manager, "volume ls", "old-1 bound shop_db.1");
    await_output(manager, "image ls", "swarm.invalid/pages 1 sha256:c4a5a416");

    // The new engine lacks the volume. After its release, it is filled from the image with the sent folder `uploads`.
    release_missing_volume(manager, "shop_files");
    await_output(manager, "service logs shop_files", "sent upload");

    await_output(manager, "service inspect shop_report", r#"cron: "30 2 1 1 *""#);
    await_output(manager, "service run shop_report", "report done");

    // The canary's process is gone, so the trial fails, and the service returns to its stored stable spec.
    let rollback = r#"["VERSION=canary"] -> ["VERSION=stable"]"#;
    await_output(manager, "service history preview", rollback);

    check_route(engine);
}

/// Checks that the route serves the sent folder `site`, with a certificate under the root that 0.3.0 has created.
fn check_route(engine: &Engine) {
    let root = fs::read_to_string(Path::new(FILES).join("http-root.pem")).expect("test data");

    let page = eventually("the page of the route", || {
        within(&engine.network(), || https_get(IP, 443, "shop.localhost", &root))
    });

    assert!(page.response.contains("sent page"), "{}", page.response);
}
