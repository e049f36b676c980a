//! The audit log, and what else the disks of a cluster contain.

use std::fs;

use protocol::wire::{
    WatchActionKind, WatchRequest, watch_client::WatchClient, watch_request::WatchEntry,
};
use serde_json::{Value, json};

use crate::{
    autolock::contains,
    daemon::{Daemon, Place, connect, eventually},
    docker_api::request,
    operators::Context,
    swarm::{self, Swarm},
};

const PLANTED: &str = "planted-secret";

/// Waits for a line with these fields.
#[track_caller]
pub(crate) fn await_line(daemon: &Daemon, fields: &Value) -> Value {
    eventually(&format!("a line with {fields}"), || {
        let text = fs::read_to_string(daemon.state().join("audit.log")).unwrap_or_default();
        let has_fields = |line: &Value| {
            fields.as_object().into_iter().flatten().all(|(key, value)| line[key] == *value)
        };
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).find(has_fields).ok_or(text)
    })
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow: --features slow-tests")]
fn audit_log_names_who_changed_what_and_no_disk_has_a_secret() {
    let (swarm, folder) = (Swarm::of(1), tempfile::tempdir().expect("a folder"));
    let (leader, mut follower) = (&swarm.managers[0], Daemon::at(Place::here("m2")));
    let (docker, file) = (folder.path().join("docker.sock"), folder.path().join("secret"));
    let flags = ["--listen-docker-api".to_owned(), docker.display().to_string()];
    follower.launch_with(&[&swarm::invitation(leader, "manager")[..], &flags].concat());
    let worker = swarm.worker(Place::here("w1"));
    fs::write(&file, PLANTED).expect("a file");
    follower.swarmctl(&format!("secret create password {}", file.display()));
    let admin = Context::create(
        leader,
        folder.path(),
        "admin",
        &format!("--manager {}", swarm::address(&follower)),
    );
    let viewer = Context::create(
        leader,
        folder.path(),
        "viewer",
        &format!("--manager {}", swarm::address(leader)),
    );
    let id =
        admin.ok("service create --name web --mode global --secret password host sleep 103403");
    eventually("three tasks", || {
        let listing = leader.try_swarmctl("service ls")?;
        if listing.contains(" 3/3 ") { Ok(()) } else { Err(listing) }
    });
    let task = leader.swarmctl("task ls -q").lines().next().expect("a task").to_owned();
    admin.ok(&format!("task exec {task} echo {PLANTED}"));
    admin.command(&format!("task exec {task} KEY={PLANTED}")).output().expect("it starts");
    viewer.denied("service rm web", "viewer");
    leader.swarmctl("cluster update default --rotate-join-token manager");
    follower.refused(&format!("secret create password {}", file.display()));
    // "planted-secret" in Base64.
    let body = r#"{"Name": "other", "Data": "cGxhbnRlZC1zZWNyZXQ="}"#;
    assert_eq!(
        request(&docker, "POST /v1.41/secrets/create?planted-secret", body).expect("an answer").0,
        201
    );
    follower.swarmctl("service update web --label-add a=b");

    let (uid, via) = (nix::unistd::getuid().as_raw(), swarm::node_id(&follower));
    for fields in [
        json!({ "uid": uid, "from": "control-socket", "call": "Control/CreateSecret", "name": "password", "outcome": "OK" }),
        json!({ "call": "Control/CreateSecret", "outcome": "AlreadyExists" }),
        json!({ "operator": "admin", "call": "Control/CreateService", "name": "web", "outcome": "OK" }),
        json!({ "operator": "admin", "call": "Exec/Run", "id": task, "program": "echo" }),
        json!({ "uid": uid, "from": "docker-api", "call": "POST /secrets/create", "outcome": "201" }),
        json!({ "uid": uid, "from": "docker-api", "call": "Control/CreateSecret", "name": "other" }),
        json!({ "call": "Control/UpdateService", "id": id.trim(), "name": "web" }),
    ] {
        await_line(&follower, &fields);
    }
    let line = await_line(leader, &json!({ "operator": "admin", "via": via, "name": "web" }));
    assert!(line["from"].as_str().is_some_and(|from| from.starts_with("127.0.0.1:")), "{line}");
    await_line(
        leader,
        &json!({ "operator": "viewer", "call": "Control/RemoveService", "outcome": "PermissionDenied" }),
    );
    await_line(
        leader,
        &json!({ "call": "NodeCA/IssueNodeCertificate", "node": null, "id": via, "detail": "manager", "outcome": "OK" }),
    );
    await_line(leader, &json!({ "name": "operator.viewer", "detail": "viewer" }));
    await_line(leader, &json!({ "call": "Control/UpdateCluster", "detail": "manager-token" }));
    assert!(!contains(&leader.state().join("audit.log"), b"ListServices"), "reads have no line");

    let token = swarm::token(leader, "worker");
    for daemon in [leader, &follower, &worker] {
        // The folder also has the log of the daemon.
        let disk = daemon.state().with_file_name("");
        for secret in [PLANTED, "cGxhbnRlZC1zZWNyZXQ", &token[token.len() - 25..]] {
            assert!(!contains(&disk, secret.as_bytes()), "{secret} on {}", daemon.hostname());
        }
    }
}

/// Most reads are not audited. These two are, because their responses contain the join tokens.
#[test]
fn reads_of_the_join_tokens_have_a_line() {
    let mut daemon = Daemon::idle();
    let docker = daemon.state().with_file_name("docker.sock");
    daemon.launch_with(&["--listen-docker-api".as_ref(), docker.as_os_str()]);

    daemon.swarmctl("cluster join-token worker");
    await_line(&daemon, &json!({ "from": "control-socket", "call": "Control/ListClusters" }));

    request(&docker, "GET /v1.41/swarm", "").expect("an answer");
    await_line(&daemon, &json!({ "call": "GET /swarm" }));
}

/// The cluster object contains the join tokens, so watching that object is audited like any read of
/// the tokens.
#[tokio::test]
async fn watch_of_the_cluster_has_a_line_and_watch_of_services_has_none() {
    let daemon = Daemon::start();
    for (kind, lines) in [("service", 0), ("cluster", 1)] {
        let action = WatchActionKind::WatchActionCreate.into();
        let entry = WatchEntry { kind: kind.to_owned(), action, ..Default::default() };
        let request = WatchRequest { entries: vec![entry], ..Default::default() };
        WatchClient::new(connect(daemon.socket())).watch(request).await.expect("it begins");

        // Lines are written in order. Once this later call has its line, a line for the watch is
        // either in the log or will never come.
        daemon.swarmctl(&format!("service create --name {kind} --replicas 0 host true"));
        await_line(&daemon, &json!({ "name": kind }));

        let log = fs::read_to_string(daemon.state().join("audit.log")).expect("a log");
        assert_eq!(log.matches("Watch/Watch").count(), lines, "{log}");
    }
}
