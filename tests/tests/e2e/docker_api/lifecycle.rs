//! Daemons that create, join and leave clusters without a restart. They have no engine.

use std::{fs, net::TcpListener, os::unix::fs::PermissionsExt, process::Stdio};

use serde_json::{Value, json};

use super::{IdleNode, await_status, get, request};
use crate::{
    autolock::await_key,
    daemon::{Daemon, Place, eventually, swarmctl},
    fleet::lasting,
    swarm,
};

fn state(node: &IdleNode) -> Value {
    get(&node.socket(), "/info")["Swarm"]["LocalNodeState"].take()
}

#[track_caller]
fn await_inactive(node: &IdleNode) {
    eventually("a node that waits", || match state(node) {
        state if state == "inactive" => Ok(()),
        state => Err(state.to_string()),
    });
}

#[test]
fn nodes_create_join_and_leave_a_cluster_and_keep_their_settings() {
    let [mut manager, mut worker] = ["m", "w"].map(|name| IdleNode::start(Place::here(name)));
    let mode = fs::metadata(manager.socket()).expect("it exists").permissions().mode();
    assert_eq!((mode & 0o777, state(&manager)), (0o600, json!("inactive")));
    assert!(manager.0.refused("node ls").contains("run `swarmctl cluster init`"));
    assert!(
        manager.0.refused("cluster init --default-addr-pool 10.9.0.0/25").contains("smaller than")
    );

    let address = lasting("m").address;
    manager.0.swarmctl(&format!(
        "cluster init --listen-addr {address} --advertise-addr lo --data-path-port 4790 \
         --default-addr-pool 10.9.0.0/16 --default-addr-pool-mask-length 26 --availability drain"
    ));
    assert!(manager.0.refused("cluster init").contains("already part of a cluster"));
    let token = swarm::token(&manager.0, "worker");
    let wrong = format!("{}{}", &token[..token.len() - 25], "0".repeat(25));
    assert!(worker.0.refused(&format!("cluster join --token {wrong} {address}")).contains("token"));
    let join = format!("cluster join --token {token} {address}");
    assert!(worker.0.swarmctl(&join).contains("as a worker"));
    assert!(worker.0.refused("node ls").contains("this node is a worker"));
    assert!(await_status(&worker.socket(), "GET /nodes", 503).contains("not a swarm manager"));
    manager.0.swarmctl("service create --name a --image host --command sleep --args 103201");
    let before = worker.0.await_processes("103201", 1);

    manager.restart();
    worker.restart();
    let cluster = get(&manager.socket(), "/swarm");
    let settings = ["DefaultAddrPool", "SubnetSize", "DataPathPort"].map(|key| &cluster[key]);
    assert_eq!(json!(settings), json!([["10.9.0.0/16"], 26, 4790]));
    assert_eq!(
        get(&manager.socket(), "/networks/ingress")["IPAM"]["Config"][0]["Subnet"],
        "10.9.0.0/26"
    );
    assert_eq!(swarm::address(&manager.0), address);
    assert_eq!(worker.0.processes("103201"), before);

    let data = worker.0.state().join("volumes/data");
    fs::create_dir(&data).expect("a local volume");
    worker.0.swarmctl("cluster leave");
    assert_eq!((worker.0.processes("103201"), state(&worker)), (vec![], json!("inactive")));
    assert!(data.exists());
    worker.0.swarmctl(&join);
    manager.0.swarmctl(&format!("node rm --force {}", swarm::node_id(&worker.0)));
    await_inactive(&worker);

    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = format!("--listen-addr {}", taken.local_addr().expect("it is bound"));
    for (flags, error) in [(&*taken, "in use"), ("--availability pause", "leave them out")] {
        let refused = manager.0.refused(&format!("cluster init --force-new-cluster {flags}"));
        assert!(refused.contains(error), "{refused}");
        assert_eq!(state(&manager), "active");
    }
    manager.0.swarmctl("cluster init --force-new-cluster");
    assert_eq!(get(&manager.socket(), "/services/a")["Spec"]["Name"], "a");
    assert!(manager.0.refused("cluster leave").contains("--force"));
    manager.0.swarmctl("cluster leave --force");
    manager.restart();
    assert_eq!(state(&manager), "inactive");
}

#[test]
fn leave_is_completed_after_a_crash_and_after_a_failed_join() {
    let [mut manager, other] = ["m", "o"].map(|name| IdleNode::start(Place::here(name)));
    manager.0.swarmctl("cluster init --listen-addr 127.0.0.1:0");
    let create = "service create --name a --mode global --stop-grace-period 3s host sh -c";
    let script = "trap '' TERM; exec sleep 103203";
    assert!(
        manager.0.run_words(&Vec::from_iter(create.split(' ').chain([script]))).status.success()
    );
    manager.0.await_processes("103203", 1);

    let (token, address) = (swarm::token(&manager.0, "manager"), swarm::address(&manager.0));
    other.0.refused(&format!("cluster join --listen-addr {address} --token {token} {address}"));
    await_inactive(&other);
    assert_eq!(other.0.processes("103203").len(), 1, "only that of the manager");

    let mut client = swarmctl(&manager.0.socket(), &["cluster", "leave", "--force"]);
    let mut client = client.stderr(Stdio::null()).spawn().expect("swarmctl starts");
    eventually("the begin of the leave", || match manager.0.log() {
        log if log.contains("leaving the cluster") => Ok(()),
        log => Err(log),
    });
    manager.restart();
    client.wait().expect("it ends");
    await_inactive(&manager);
    assert_eq!(manager.0.processes("103203"), [0; 0]);
}

#[test]
fn locked_manager_is_unlocked_through_the_docker_api() {
    let mut node = IdleNode::start(Place::here("m"));
    let socket = node.socket();
    let post = |path: &str, body: Value| {
        request(&socket, &format!("POST /swarm/{path}"), &body.to_string()).expect("an answer").0
    };
    assert_eq!(post("init", json!({ "ListenAddr": "127.0.0.1:0", "AutoLockManagers": true })), 200);
    let key = get(&socket, "/swarm/unlockkey");
    await_key(&node.0, key["UnlockKey"].as_str().expect("a key"));
    node.restart();
    assert_eq!(state(&node), "locked");
    assert!(await_status(&socket, "GET /nodes", 503).contains("needs to be unlocked"));
    let wrong = json!({ "UnlockKey": format!("SWMKEY-1-{}", "A".repeat(43)) });
    assert_eq!([post("unlock", wrong), post("leave", json!({}))], [401, 503]);
    assert_eq!([post("unlock", key.clone()), post("unlock", key)], [200, 409]);
    assert_eq!(get(&socket, "/swarm")["Spec"]["EncryptionConfig"]["AutoLockManagers"], true);
}

#[test]
fn init_with_an_invalid_setting_leaves_no_cluster() {
    let node = IdleNode::start(Place::here("m"));
    let init = |body: Value| {
        request(&node.socket(), "POST /swarm/init", &body.to_string()).expect("an answer")
    };
    let (status, body) = init(json!({ "Spec": { "CAConfig": { "SigningCACert": "x" } } }));
    assert!(status == 400 && body.contains("invalid CA certificate"), "{status} {body}");
    assert_eq!(state(&node), "inactive");
    assert_eq!(
        init(json!({ "Spec": { "Orchestration": { "TaskHistoryRetentionLimit": 2 } } })).0,
        200
    );
    let spec = get(&node.socket(), "/swarm")["Spec"].take();
    assert_eq!(spec["Orchestration"], json!({ "TaskHistoryRetentionLimit": 2 }));
    assert_eq!(spec["Dispatcher"], json!({ "HeartbeatPeriod": 5_000_000_000_i64 }));
}

#[test]
fn follower_serves_the_swarm_endpoints_and_keeps_its_cluster_without_the_flag() {
    let leader = Daemon::start();
    let mut follower = Daemon::at(Place::here("m2"));
    let socket = follower.socket().with_file_name("docker.sock");
    let mut words = swarm::invitation(&leader, "manager").to_vec();
    words.extend(["--listen-docker-api".to_owned(), socket.display().to_string()]);
    follower.launch_with(&words);
    leader.swarmctl(
        "service create --name a --image host --command sleep --args 103202 --strategy binpack \
         --update-progress-deadline 1h",
    );
    let first = leader.await_processes("103202", 1);
    let ours = || {
        let page: Value = serde_json::from_str(&leader.swarmctl("service inspect a --format json"))
            .expect("JSON");
        ["task", "update"].map(|part| page["service"]["spec"][part].clone())
    };
    let (before, mut service) = (ours(), get(&socket, "/services/a"));
    service["Spec"]["Mode"]["Replicated"]["Replicas"] = 2.into();
    let line = format!("POST /v1.41/services/a/update?version={}", service["Version"]["Index"]);
    let update = || request(&socket, &line, &service["Spec"].to_string()).expect("an answer");
    assert_eq!(update().0, 200);
    assert!(update().1.contains("rpc error: code = Unknown desc = update out of sequence"));
    assert!(leader.await_processes("103202", 2).contains(&first[0]));
    assert_eq!(ours(), before);

    assert!(await_status(&socket, "POST /swarm/leave?force=1", 501).contains("--idle"));
    assert!(follower.refused("cluster leave --force").contains("--idle"));
}
