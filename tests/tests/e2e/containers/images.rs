//! How containers get their images.

use std::{fs, path::Path};

use serde_json::json;

use super::{
    await_containers, await_end, await_statuses, clear, create,
    registry::{LOGIN, Registry},
    start, summary,
};
use crate::{
    daemon::{Daemon, eventually, swarmctl},
    docker_engine::{Engine, IMAGE},
    fleet,
};

/// `me:wrong` in base64.
const WRONG_LOGIN: &str = "bWU6d3Jvbmc=";

/// Writes the file of `docker login` into a folder.
fn log_in(folder: &Path, registry: &Registry, login: &str) {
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
