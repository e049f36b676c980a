//! Which API tasks and other containers get if they mount the socket of the engine.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;

use super::{Hosts, await_status, get, request};
use crate::{
    checks::require,
    containers::await_end,
    daemon::{eventually, processes},
    docker_engine::IMAGE,
};

/// Creates a service with one task on a host.
fn create(hosts: &Hosts, name: &str, host: usize, flags: &str) {
    // A task that is to get the socket of the engine itself must not get that of the machine.
    let is_plain = ["plain", "off"].contains(&name);
    let source =
        if is_plain { hosts.engines[host].socket() } else { "/var/run/docker.sock".into() };
    hosts.nodes[0].docker(&format!(
        "service create --detach --no-resolve-image --name {name} --constraint node.hostname==h{host} \
         --restart-delay 0s --env PASSWORD=hunter2 {flags} \
         --mount type=bind,src={},dst=/run/docker.sock {IMAGE} busybox env KEY=hunter2 sleep 1000",
        source.display()
    ));
}

/// Waits for a container of a service whose socket is not at `other`, and returns the path to its socket.
#[track_caller]
fn socket(hosts: &Hosts, name: &str, host: usize, other: &Path) -> PathBuf {
    eventually(&format!("a container of {name}"), || {
        let names = hosts.engines[host].running(name)?;
        let pid = hosts.engines[host]
            .try_docker(&format!("inspect -f {{{{.State.Pid}}}} {}", names.concat()))?;
        let path = Path::new(&format!("/proc/{pid}/root")).join("run/docker.sock");
        if path.exists() && path != other { Ok(path) } else { Err(pid) }
    })
}

fn kill_keepers(hosts: &Hosts, host: usize) -> Vec<i32> {
    let keepers = keepers(hosts, host);
    keepers.iter().for_each(|pid| kill(Pid::from_raw(*pid), Signal::SIGKILL).expect("it runs"));
    keepers
}

fn keepers(hosts: &Hosts, host: usize) -> Vec<i32> {
    let state = hosts.nodes[host].0.state();
    processes(
        |words| matches!(words, ["socket-keeper", folder] if Path::new(folder).starts_with(&state)),
    )
}

fn is_of_swarmd(socket: &Path) -> bool {
    get(socket, "/version").to_string().contains("swarmd")
}

#[test]
#[ignore = "long, and needs a Docker Engine: --include-ignored"]
fn tasks_get_the_api_in_their_role_across_restarts() {
    let (mut hosts, none) = (Hosts::cluster(), Path::new(""));
    create(&hosts, "admin", 0, "");
    create(&hosts, "plain", 0, "--label swarm.docker-api=engine");
    create(&hosts, "agent", 1, "");
    let [admin, plain, agent] = [("admin", 0), ("plain", 0), ("agent", 1)]
        .map(|(name, host)| socket(&hosts, name, host, none));
    assert!(get(&admin, "/services/admin").to_string().contains("hunter2"));
    let owner = |path: &Path| {
        fs::metadata(path).map(|it| (it.uid(), it.gid(), it.mode())).expect("it exists")
    };
    assert_eq!(owner(&admin), owner(&hosts.engines[0].socket()));
    assert!(!is_of_swarmd(&plain));
    assert!(await_status(&agent, "GET /services", 503).contains("Worker nodes can't be used"));
    assert_eq!(get(&agent, "/containers/json").as_array().map(Vec::len), Some(1));

    hosts.nodes[0].0.swarmctl("cluster update default --task-docker-api=false");
    create(&hosts, "off", 0, "");
    assert!(!is_of_swarmd(&socket(&hosts, "off", 0, none)));

    // The label alone replaces the task, and overrules the cluster.
    hosts.nodes[0].docker("service update --detach --label-add swarm.docker-api=viewer agent");
    let viewer = socket(&hosts, "agent", 1, &agent);
    check_viewer(&hosts, &viewer);
    check_keys_of_the_engine(&hosts, &viewer);
    let folder = hosts.engines[1].socket().with_file_name("");
    let mount = format!("--mount type=bind,src={},dst=/host,readonly", folder.display());
    create(&hosts, "wide", 1, &format!("--label swarm.docker-api=viewer {mount}"));
    await_end(&hosts.nodes[0].0, "wide", "REJECTED", "viewer");
    hosts.nodes[0].docker("service rm wide");

    // The daemon replaces a keeper that is killed, and the next daemon gets the socket from that one.
    let killed = kill_keepers(&hosts, 1);
    eventually("another keeper", || match keepers(&hosts, 1) {
        found if found.iter().any(|pid| !killed.contains(pid)) => Ok(()),
        found => Err(format!("{found:?}")),
    });
    hosts.nodes.iter_mut().for_each(|node| node.restart());
    assert!(is_of_swarmd(&admin));
    assert_eq!(get(&viewer, "/services/admin")["Spec"]["Name"], "admin");

    hosts.nodes[1].0.kill();
    kill_keepers(&hosts, 1);
    hosts.nodes[1].launch();
    assert!(is_of_swarmd(&socket(&hosts, "agent", 1, &viewer)));

    hosts.nodes[0].docker("service rm admin plain agent off");
    eventually("no keeper", || match [0, 1].map(|host| keepers(&hosts, host)).concat() {
        found if found.is_empty() => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

fn check_viewer(hosts: &Hosts, viewer: &Path) {
    let (status, _) = request(
        &hosts.nodes[0].socket(),
        "POST /configs/create",
        r#"{"Name":"c","Data":"aHVudGVyMg=="}"#,
    )
    .expect("an answer");
    assert_eq!(status, 201);
    let container =
        format!("/containers/{}/json", hosts.engines[1].running("agent").expect("it answers")[0]);
    for (path, part) in [
        ("/services?status=true", r#""PASSWORD=""#),
        ("/services/agent?insertDefaults=true", "PreviousSpec"),
        ("/tasks", r#""PASSWORD=""#),
        ("/nodes", "h0"),
        ("/networks", "ingress"),
        ("/configs", r#""Name":"c""#),
        ("/swarm", "TrustRoot"),
        ("/info", r#""Nodes":2"#),
        (&container, r#""PASSWORD=""#),
        ("/containers/json", r#""Command":"busybox""#),
    ] {
        let text = get(viewer, path).to_string();
        let leaks = ["hunter2", "aHVudGVyMg", "SWMTKN"].iter().any(|secret| text.contains(secret));
        assert!(text.contains(part) && !leaks, "{path}: {text}");
    }
    eventually("an event of the cluster", || {
        hosts.nodes[0].try_docker("service update --detach --label-add a=b admin", &[])?;
        let until = format!("GET /events?since=1&until={}", seconds());
        let (_, events) = request(viewer, &until, "")?;
        if events.contains(r#""Type":"service""#) { Ok(()) } else { Err(events) }
    });
    await_status(viewer, "GET /services/agent/logs?stdout=1", 403);
    await_status(viewer, "DELETE /services/admin", 403);
}

/// A viewer gets only listed keys, so a key that a newer engine adds needs a decision.
fn check_keys_of_the_engine(hosts: &Hosts, viewer: &Path) {
    let engine = &hosts.engines[1];
    let name = engine.running("agent").expect("it answers").remove(0);
    let container = format!("/containers/{name}/json");

    for path in [&container, "/containers/json", "/images/json", "/networks/host", "/info"] {
        let mut whole = get(&engine.socket(), path);
        // The API has its own description of the cluster.
        if let Some(swarm) = whole.get_mut("Swarm") {
            swarm.take();
        }

        let missing = missing_keys(&whole, &get(viewer, path));
        assert!(missing.is_empty(), "decide in viewer/allowed.rs on {missing:?} of {path}");
    }
}

/// Returns the keys of `whole` that `visible` lacks, at any depth. The first item of a list stands for all.
fn missing_keys(whole: &Value, visible: &Value) -> Vec<String> {
    if let (Some(whole), Some(visible)) = (whole.get(0), visible.get(0)) {
        return missing_keys(whole, visible);
    }

    let mut missing = Vec::new();
    for (key, value) in whole.as_object().into_iter().flatten() {
        match visible.get(key) {
            Some(visible) => missing.extend(missing_keys(value, visible)),
            None => missing.push(key.clone()),
        }
    }
    missing
}

#[expect(clippy::disallowed_methods, reason = "these tests run in real time")]
fn seconds() -> u64 {
    std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .expect("it is after 1970")
        .as_secs()
}

/// Containers of `docker run` that mount the engine's socket are treated like tasks: the label
/// `swarm.docker-api` and the cluster's `--task-docker-api` decide which API they get.
#[test]
#[cfg_attr(not(feature = "engine"), ignore = "needs a Docker Engine: --features tests/engine")]
fn other_containers_get_the_api_under_the_same_label_and_setting() {
    let mut hosts = Hosts::with_nodes(1);

    // The container gets the socket of `swarmd`, while `inspect` still shows the requested mount.
    let tool = run_with_socket(&hosts, "--name tool");
    assert!(is_of_swarmd(&tool));
    assert!(!is_of_swarmd(&run_with_socket(&hosts, "-l swarm.docker-api=engine")));
    assert_eq!(get(&tool, "/containers/tool/json")["HostConfig"]["Binds"][0], socket_bind(&hosts));

    cluster_setting_decides_for_containers_without_a_label(&hosts);

    hosts.nodes[0].restart();
    assert!(is_of_swarmd(&tool));

    // A reboot also ends the processes that keep the sockets.
    hosts.nodes[0].0.kill();
    kill_keepers(&hosts, 0);
    hosts.nodes[0].launch();
    eventually("a new socket", || request(&mounted_socket(&hosts, "tool"), "GET /_ping", ""));
}

fn cluster_setting_decides_for_containers_without_a_label(hosts: &Hosts) {
    let node = &hosts.nodes[0];
    let new_container_gets_swarmd = || is_of_swarmd(&run_with_socket(hosts, ""));

    node.docker("swarm init");
    eventually("the API in a cluster", || require(new_container_gets_swarmd(), "the engine"));

    node.0.swarmctl("cluster update default --task-docker-api=false");
    eventually("the bare engine", || require(!new_container_gets_swarmd(), "swarmd"));

    // A label wins over the setting. The bare engine would allow this removal, and a viewer may
    // not.
    let viewer = run_with_socket(hosts, "-l swarm.docker-api=viewer");
    await_status(&viewer, "DELETE /containers/tool", 403);
}

/// Returns the value of `-v` that mounts the socket of the first engine at `/api`.
fn socket_bind(hosts: &Hosts) -> String {
    format!("{}:/api", hosts.engines[0].socket().display())
}

/// Runs a container that asks for the socket of the engine, and returns the socket that it gets.
fn run_with_socket(hosts: &Hosts, flags: &str) -> PathBuf {
    let bind = socket_bind(hosts);
    let container = hosts.nodes[0].docker(&format!("run -d -v {bind} {flags} {IMAGE}"));
    mounted_socket(hosts, &container)
}

/// Returns the path under which the test reaches `/api` of a container.
fn mounted_socket(hosts: &Hosts, container: &str) -> PathBuf {
    let pid = &hosts.engines[0].inspect(container)["State"]["Pid"];
    PathBuf::from(format!("/proc/{pid}/root")).join("api")
}
