//! A Compose project whose only data is in a volume that its image declares. Only the nodes have that image.

use std::{fs, path::Path, process::Command};

use super::{await_containers, beside};
use crate::{
    daemon::{Daemon, binary},
    docker_engine::{Engine, IMAGE},
    fleet,
    swarm::Swarm,
    volume_data::{assert_has, said},
    volumes::await_output,
};

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn volume_of_an_image_is_bound_moved_and_reported() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let source = engine_with_image(folder);
    let target = engine_with_image(folder);
    let swarm = Swarm::on(vec![beside(&source, "m1")]);
    let manager = &swarm.managers[0];

    let volume = first_task_binds_the_volume(manager, &source, folder);
    let _worker = swarm.worker(beside(&target, "w1"));
    volume_moves_with_its_task(manager, &target, &volume);
    start_first_keeps_the_data(manager, &target, folder);
    renamed_service_is_refused_with_the_place_of_its_data(manager, folder, &volume);
    image_without_volumes_gets_start_first_without_a_restart(manager, folder);
}

/// Starts an engine with the image `database`, which declares the volume `/state`.
fn engine_with_image(folder: &Path) -> Engine {
    let engine = Engine::isolated();
    fs::write(folder.join("Dockerfile"), format!("FROM {IMAGE}\nVOLUME /state")).expect("a file");
    engine.docker(&format!("build --tag database {}", folder.display()));
    engine
}

/// Deploys one service with further keys, from a machine without Docker. Returns the notes and warnings of `up`.
fn up(manager: &Daemon, folder: &Path, service: &str, keys: &str) -> String {
    try_up(manager, folder, service, keys).unwrap_or_else(|error| panic!("{error}"))
}

fn try_up(manager: &Daemon, folder: &Path, service: &str, keys: &str) -> Result<String, String> {
    let keys = format!("network_mode: none, stop_grace_period: 1s, {keys}");
    let file = format!("name: shop\nservices: {{{service}: {{{keys}}}}}");
    fs::write(folder.join("compose.yml"), file).expect("a file");

    let output = Command::new(binary("swarmctl"))
        .args(["up", "--remove-orphans", "--resolve-image", "never"])
        .current_dir(folder)
        .env("PATH", folder)
        .env("SWARM_SOCKET", manager.socket())
        .output()
        .expect("it starts");

    let remarks = String::from_utf8_lossy(&output.stderr).into_owned();
    if output.status.success() { Ok(remarks) } else { Err(remarks) }
}

/// Deploys `db` and writes a row. Returns the name of its volume.
fn first_task_binds_the_volume(manager: &Daemon, engine: &Engine, folder: &Path) -> String {
    assert_has(
        &up(manager, folder, "db", "image: database"),
        "/state is a volume of its image, and binds",
    );
    engine.shell(&await_containers(manager, engine, "shop_db", 1)[0], "echo row >/state/table");

    await_output(manager, "volume ls", "m1 bound shop_db.1");
    assert_has(&said(manager, "node drain m1 --dry-run"), "shop_db.1 cannot start elsewhere");
    engine.docker("volume ls --quiet")
}

fn assert_has_row(manager: &Daemon, engine: &Engine) {
    let container = &await_containers(manager, engine, "shop_db", 1)[0];
    assert_eq!(engine.shell(container, "read row </state/table; echo $row"), "row");
}

fn volume_moves_with_its_task(manager: &Daemon, target: &Engine, volume: &str) {
    manager.swarmctl(&format!("volume move {volume} --to w1"));

    assert_has_row(manager, target);
}

fn start_first_keeps_the_data(manager: &Daemon, engine: &Engine, folder: &Path) {
    let keys = "image: database, environment: [A=1], deploy: {update_config: {order: start-first}}";

    assert_has(&up(manager, folder, "db", keys), "stop-first");
    assert_has_row(manager, engine);
}

fn renamed_service_is_refused_with_the_place_of_its_data(
    manager: &Daemon,
    folder: &Path,
    volume: &str,
) {
    let refusal = try_up(manager, folder, "postgres", "image: database").expect_err("it is empty");

    assert_has(&refusal, &format!("stays behind in volume {volume}"));
}

fn image_without_volumes_gets_start_first_without_a_restart(manager: &Daemon, folder: &Path) {
    let keys = format!("image: '{IMAGE}', deploy: {{update_config: {{order: start-first}}}}");

    up(manager, folder, "web", &keys);

    assert_has(&manager.swarmctl("service inspect shop_web --format json"), "START_FIRST");
    // The second deployment waits for any update that the new order has begun.
    up(manager, folder, "web", &keys);
    assert_eq!(fleet::tasks(manager, "shop_web").expect("a list").len(), 1);
}
