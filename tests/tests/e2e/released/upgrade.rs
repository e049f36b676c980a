//! A project keeps running and serving while its manager and its workers are upgraded from the last release.

use std::collections::BTreeMap;

use serde_json::Value;
use tempfile::TempDir;

use super::{requests::Requests, site::Site};
use crate::{
    checks::require,
    daemon::eventually,
    docker_engine::{COMMAND, IMAGE},
};

const PROJECT: &str = include_str!("upgrade.yml");

/// The files of the project folder, and their content.
const PROJECT_FILES: [(&str, &str); 5] = [
    ("app/code", "sent code"),
    ("db.conf", "mounted setting"),
    ("east.conf", "sent setting"),
    ("password", "planted-secret"),
    ("site/page", "sent page"),
];

/// What the containers get from the project: the service, the path and its content.
const DELIVERED_FILES: [(&str, &str, &str); 8] = [
    ("db", "/db.conf", "mounted setting"),
    ("db", "/run/secrets/password", "planted-secret"),
    ("db", "/settings", "color=blue"),
    ("east", "/app/code", "sent code"),
    ("east", "/east.conf", "sent setting"),
    ("east", "/run/secrets/password", "planted-secret"),
    ("east", "/settings", "color=blue"),
    ("east", "/site/page", "sent page"),
];

/// The folders whose data outlasts a container, with their services.
const DATA_FOLDERS: [(&str, &str); 6] = [
    ("db", "/anonymous"),
    ("db", "/folder"),
    ("db", "/named"),
    ("db", "/outside"),
    ("db", "/state"),
    ("east", "/app"),
];

/// The hooks that the first deployment runs.
const FIRST_HOOKS: &str = "pre_start\npost_start\n";

#[test]
#[ignore = "needs a Docker Engine and SWARM_TEST_RELEASED: --include-ignored"]
fn upgrade_from_the_last_release_leaves_a_running_project_alone() {
    let outside = TempDir::new().expect("a folder");
    let mut site = Site::start();
    deploy(&site, &outside);
    let requests = Requests::start(&site);

    // The released leader has an upgraded worker, and then the upgraded leader has a released worker.
    upgrade(&mut site, 1);
    check_new_task_and_its_restart(&site, 1);
    upgrade(&mut site, 0);
    check_new_task_and_its_restart(&site, 2);
    upgrade(&mut site, 2);

    await_name_of_compose(&site);
    start_stopped_service(&site);
    deploy_without_changes(&site);
    assert_eq!(requests.end(), Vec::<String>::new(), "requests have failed");

    replace_containers(&site);
}

/// All that an upgrade or an unchanged deployment must leave as it is.
#[derive(Debug, PartialEq)]
struct Observation {
    /// The state and the time of the last start of each container, including the ended ones, by its ID.
    containers: BTreeMap<String, String>,
    /// The spec of each service without its typed facts, and the version of that spec, by the ID of the service.
    specs: BTreeMap<String, [Value; 2]>,
}

impl Observation {
    fn of(site: &Site) -> Self {
        let mut containers = BTreeMap::new();
        for engine in &site.engines {
            let ids = engine.docker("ps --all --quiet");
            let format = "{{.State.Status}},{{.State.StartedAt}}";
            let states = engine.docker(&format!("inspect --format {format} {ids}"));
            for (id, state) in ids.lines().zip(states.lines()) {
                containers.insert(id.to_owned(), state.to_owned());
            }
        }

        let listing = site.manager().swarmctl("service ls --format json");
        let services: Vec<Value> = serde_json::from_str(&listing).expect("JSON");
        let mut specs = BTreeMap::new();
        for mut service in services {
            service["spec"].as_object_mut().expect("a spec").remove("compose");
            let spec_with_version = [service["spec"].take(), service["spec_version"].take()];
            specs.insert(service["id"].to_string(), spec_with_version);
        }

        Self { containers, specs }
    }
}

fn deploy(site: &Site, outside: &TempDir) {
    site.engines[0].import("database:1", &format!("{COMMAND}\nVOLUME /state"));
    site.write("compose.yml", PROJECT);
    site.write(".env", &format!("OUTSIDE={}", outside.path().display()));
    for (name, text) in PROJECT_FILES {
        site.write(name, text);
    }

    site.run("up");
    site.run("stop stopped");

    for (service, folder) in DATA_FOLDERS.into_iter().chain([("db", "/memory")]) {
        site.run(&format!("exec {service} busybox mkdir {folder}/written"));
    }
}

/// Upgrades the daemon of a host, and checks that the project is as before.
fn upgrade(site: &mut Site, host: usize) {
    let before = Observation::of(site);

    site.upgrade(host);

    check_running_project(site);
    assert_eq!(Observation::of(site), before, "after the upgrade of h{host}");
}

/// Deploys a further project on a host, and crashes its container. The node starts the same container again only if
/// the leader has given it a permit.
fn check_new_task_and_its_restart(site: &Site, host: usize) {
    let project = format!("probe{host}");
    let placement = format!("placement: {{constraints: [node.hostname == h{host}]}}");
    let deploy = format!("deploy: {{update_config: {{monitor: 1s}}, {placement}}}");
    let service = format!("app: {{image: '{IMAGE}', restart: always, {deploy}}}");
    site.write("probe.yml", &format!("{{name: {project}, services: {{{service}}}}}"));
    site.run("-f probe.yml up --resolve-image never");

    let engine = &site.engines[host];
    let container = eventually("a new container", || {
        engine.running(&format!("{project}_app"))?.pop().ok_or_else(String::new)
    });
    let state = || engine.inspect(&container)["State"].take();
    let first_start = state()["StartedAt"].take();

    engine.crash(&container);

    eventually("a restart of the container", || {
        let state = state();
        require(state["Running"] == true && state["StartedAt"] != first_start, state.to_string())
    });
}

/// Runs a command in a container through the daemon of its node, which must first have connected to the manager.
#[track_caller]
fn exec(site: &Site, service: &str, command: &str) -> String {
    let line = format!("exec {service} {command}");
    eventually(&line, || site.try_run(&line))
}

fn check_running_project(site: &Site) {
    check_files(site);
    exec(site, "db", "stat /memory/written");

    assert_eq!(exec(site, "east", "cat /trace/hooks"), FIRST_HOOKS);
    assert_eq!(exec(site, "db", "wget -qO- east/page"), "sent page");
    site.manager().await_replicas("shop_west", "1/1");
}

fn check_files(site: &Site) {
    for (service, path, content) in DELIVERED_FILES {
        assert_eq!(exec(site, service, &format!("cat {path}")), content, "{service}: {path}");
    }
    for (service, folder) in DATA_FOLDERS {
        exec(site, service, &format!("stat {folder}/written"));
    }
}

/// The upgraded daemon renames the container that the last release has started.
fn await_name_of_compose(site: &Site) {
    eventually("a container named shop-db-1", || {
        let has_it = site.engines.iter().any(|engine| engine.try_docker("top shop-db-1").is_ok());
        require(has_it, String::new())
    });
}

fn start_stopped_service(site: &Site) {
    let running = || {
        let on_engines = site.engines.iter().map(|engine| engine.running("shop_stopped"));
        on_engines.flat_map(|names| names.expect("the engine answers")).count()
    };
    assert_eq!(running(), 0);

    site.run("start stopped");

    assert_eq!(running(), 1);
}

fn deploy_without_changes(site: &Site) {
    let before = Observation::of(site);

    let output = site.run("up");

    assert_eq!(Observation::of(site), before, "after `up`: {output}");
    assert_eq!(exec(site, "east", "cat /trace/hooks"), FIRST_HOOKS);
}

/// The first containers that the new daemons create get the same data, files and hooks.
fn replace_containers(site: &Site) {
    site.run("up --force-recreate db east");

    check_files(site);
    assert_eq!(exec(site, "db", "busybox ls /memory"), "");
    assert_eq!(
        exec(site, "east", "cat /trace/hooks"),
        format!("{FIRST_HOOKS}pre_start\npre_stop\npost_start\n")
    );
}
