//! How containers get their images, and when a node removes those.

use std::{
    fs,
    io::{self, Read},
    path::Path,
    sync::Arc,
    time::Duration,
};

use serde_json::json;

use super::{
    await_containers, await_end, await_statuses, clear, create,
    registry::{LOGIN, Registry},
    start, summary,
};
use crate::{
    checks::require,
    daemon::{Daemon, eventually, eventually_after, swarmctl},
    docker_engine::{Engine, IMAGE, SMALL_DISK_BYTES},
    fleet,
    network::Network,
    volumes::await_output,
};

/// `me:wrong` in base64.
pub(super) const WRONG_LOGIN: &str = "bWU6d3Jvbmc=";

/// How long a node keeps an image that it has just pulled.
const REMOVAL_DELAY: Duration = Duration::from_secs(35);

/// Writes the file of `docker login` into a folder.
pub(super) fn log_in(folder: &Path, registry: &Registry, login: &str) {
    let config = json!({ "auths": { &registry.address: { "auth": login } } });
    fs::create_dir_all(folder).expect("a folder");
    fs::write(folder.join("config.json"), config.to_string()).expect("a file");
}

/// Creates a service with the credentials of a user, which its node does not have.
#[track_caller]
fn create_with_login(manager: &Daemon, registry: &Registry, login: &str, flags: &str) {
    let folder = tempfile::tempdir().expect("a temporary folder");
    log_in(folder.path(), registry, login);
    let line = format!("service create --restart-condition none --with-registry-auth {flags}");
    let mut command = swarmctl(&manager.socket(), &line.split_whitespace().collect::<Vec<_>>());
    let output = command.env("DOCKER_CONFIG", folder.path()).output().expect("swarmctl starts");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn images_are_pulled_once_and_with_credentials() {
    let engine = Engine::isolated();
    let (manager, registry) = (start(&engine), Registry::start(&engine));
    let app = format!("{}/app", registry.address);
    let create = |name: &str, image: &str| {
        create(&manager, &format!("--name {name} --restart-condition none"), &[image]);
    };
    // Its registry cannot be reached, so it waits.
    create("late", "127.0.0.1:1/late:1");
    await_statuses(&manager, "late", 1, ("err", "connection refused"));
    engine.docker(&format!("tag {IMAGE} 127.0.0.1:1/late:1"));
    await_containers(&manager, &engine, "late", 1);

    let (denied, missing) =
        match engine.docker("info --format {{.DriverStatus}}").contains("containerd") {
            true => ("401 Unauthorized", "nothing:1: not found"),
            false => ("unauthorized: wrong password", "nothing:1 not found"),
        };
    create("anonymous", &format!("{app}:0"));
    await_end(&manager, "anonymous", "REJECTED", "no basic auth credentials");
    create_with_login(&manager, &registry, WRONG_LOGIN, &format!("--name wrong {app}:0"));
    await_end(&manager, "wrong", "REJECTED", denied);

    create_with_login(&manager, &registry, LOGIN, &format!("--name web --replicas 3 {app}:1"));
    await_statuses(&manager, "web", 3, ("message", " of 5 MB"));
    registry.release();
    await_containers(&manager, &engine, "web", 3);
    assert_eq!(registry.count("/v2/app/manifests/1"), 1, "one pull for all tasks");

    let requests = registry.count("/");
    create("pinned", &format!("{app}@{}", registry.digest()));
    await_containers(&manager, &engine, "pinned", 1);
    assert_eq!(registry.count("/"), requests, "the engine has this digest");

    // Only the engine can reach this registry.
    create_with_login(
        &manager,
        &registry,
        LOGIN,
        &format!("--name resolved --resolve-image {app}:1"),
    );
    let pinned = format!("{app}:1@{}", registry.digest());
    assert!(manager.swarmctl("service inspect resolved").contains(&pinned));

    log_in(&manager.docker_config(), &registry, LOGIN);
    create("stored", &format!("{app}:2"));
    await_containers(&manager, &engine, "stored", 1);
    create_with_login(&manager, &registry, WRONG_LOGIN, &format!("--name expired {app}:3"));
    await_containers(&manager, &engine, "expired", 1);
    let unknown = format!("{}/nothing:1", registry.address);
    create("never", &unknown);
    await_end(&manager, "never", "REJECTED", missing);

    let running = await_containers(&manager, &engine, "web", 3);
    manager.swarmctl(&format!("service update web --image {unknown}"));
    eventually("web: three rejected replacements", || {
        let tasks = fleet::tasks(&manager, "web")?;
        let rejected = tasks.iter().filter(|task| task["status"]["state"] == "REJECTED");
        if rejected.count() == 3 { Ok(()) } else { Err(summary(&tasks)) }
    });
    assert_eq!(await_containers(&manager, &engine, "web", 3), running, "none has stopped");
    clear(&manager, &engine);
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn node_limits_logs_reports_a_full_disk_and_removes_only_its_own_images() {
    let engine = Engine::on_small_disk(&Arc::new(Network::of(1)), 0);
    let manager = start(&engine);
    let registry = Registry::start(&engine);
    registry.release();
    let list_images = "images --all --quiet";
    let images_of_user = engine.docker(list_images);

    let flags = format!("--name web {}/app:1", registry.address);
    create_with_login(&manager, &registry, LOGIN, &flags);
    let containers = await_containers(&manager, &engine, "web", 1);
    let log_options = engine.inspect(&containers[0])["HostConfig"]["LogConfig"]["Config"].take();
    assert_eq!(log_options, json!({ "max-size": "10m", "max-file": "3" }));

    clear(&manager, &engine);
    assert_eq!(engine.docker("ps --all --quiet"), "", "the probe of the log options is gone");
    assert_ne!(engine.docker(list_images), images_of_user, "the pulled image is still there");

    let filler = engine.folder().join("data/filler");
    let mut file = fs::File::create(filler).expect("a file");
    io::copy(&mut io::repeat(0).take(SMALL_DISK_BYTES), &mut file).expect_err("the disk is small");
    await_output(&manager, "node ls", "engine disk full");

    eventually_after(REMOVAL_DELAY, "an engine with only the user's image", || {
        let images = engine.try_docker(list_images)?;
        require(images == images_of_user, format!("{images}\n{}", manager.log()))
    });

    file.set_len(0).expect("the file can be emptied");
    eventually("the end of the condition", || {
        let nodes = manager.try_swarmctl("node ls")?;
        require(!nodes.contains("engine disk"), nodes)
    });
    assert_eq!(engine.docker(list_images), images_of_user);
}
