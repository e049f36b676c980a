//! The decisions about shared sockets, and the actor that opens them.

use std::{future::pending, path::Path};

use actors_runtime::supervision::{AGENT, ActorRegistry};
use http::StatusCode;
use protocol::docker_api::ROLE_LABEL;
use serde_json::json;
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::UnixListener,
    task::LocalSet,
    time::{pause, resume, timeout},
};

use super::{logic::*, *};
use crate::{call::VERSION_MAX, tests::idle_config};

#[test]
fn container_without_a_label_follows_the_setting_of_the_cluster() {
    for (setting, expected) in [
        (ClusterSetting::NoCluster, SocketChoice::ThisApi),
        (ClusterSetting::Enabled, SocketChoice::ThisApi),
        (ClusterSetting::Disabled, SocketChoice::Engine),
        (ClusterSetting::Unknown, SocketChoice::EngineWithWarning),
    ] {
        assert_eq!(choose_socket(None, setting), expected, "{setting:?}");
    }
}

#[test]
fn label_overrules_the_setting_of_the_cluster() {
    for (role, setting, expected) in [
        (SocketRole::Full, ClusterSetting::Unknown, SocketChoice::ThisApi),
        (SocketRole::Viewer, ClusterSetting::Disabled, SocketChoice::ThisApi),
        (SocketRole::Engine, ClusterSetting::Enabled, SocketChoice::Engine),
    ] {
        assert_eq!(choose_socket(Some(role), setting), expected, "{role:?}");
    }
}

#[test]
fn label_must_name_a_role() {
    let role_of = |name: &str| requested_role(&json!({ "Labels": { ROLE_LABEL: name } }));

    assert_eq!(role_of("viewer"), Ok(Some(SocketRole::Viewer)));
    assert_eq!(role_of("admin").unwrap_err().status, StatusCode::BAD_REQUEST);
}

#[test]
fn new_socket_affects_only_the_containers_that_mount_its_path() {
    let running = json!([
        { "Id": "a", "Mounts": [{ "Source": "/data" }, { "Source": "/sockets/full" }] },
        { "Id": "b", "Mounts": [{ "Source": "/sockets/viewer" }] },
        { "Id": "c" },
    ]);

    assert_eq!(containers_that_mount(&running, Path::new("/sockets/full")), ["a"]);
}

/// Each request for a new socket lists the containers of the engine, so the connections to the
/// engine show how many requests the actor handles at once.
#[tokio::test]
async fn second_request_for_a_socket_waits_until_the_first_has_failed() {
    let folder = TempDir::new().unwrap();
    let engine = UnixListener::bind(folder.path().join("engine")).unwrap();
    let stall_then_stop_engine = async move {
        // The fake engine never answers. Its sockets close at the end of this block, which fails both requests.
        let _first = engine.accept().await.unwrap();
        let second = timeout(Duration::from_millis(100), engine.accept()).await;
        assert!(second.is_err(), "two requests have reached the engine at once");
    };

    let test = async {
        let config = idle_config(folder.path());
        let tree = Tree::root("test", AGENT, ActorRegistry::default(), drop);
        let proxy = EngineProxy::new(config.engine.clone());
        let actor = ContainerSockets::start_in(&tree, config.clone(), proxy, VERSION_MAX);
        let request = || open(&actor, shared_socket(&config, SocketRole::Full).unwrap());

        let (first, second, ()) = tokio::join!(request(), request(), stall_then_stop_engine);

        for error in [first.unwrap_err(), second.unwrap_err()] {
            assert!(error.message.to_lowercase().contains("engine"), "{error:?}");
        }
        tree.stop().await;
    };
    LocalSet::new().run_until(test).await;
}

/// The status with which [`serve_engine`] hangs. It pauses the clock, so that the test need not wait.
const NO_ANSWER: u16 = 0;

/// An engine on which only the container `a` runs. It answers restarts with `status`, and records their request lines.
async fn serve_engine(listener: &UnixListener, status: u16, restarts: &mut Vec<String>) {
    loop {
        let mut client = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while client.read_line(&mut head).await.unwrap() > "\r\n".len() {}

        let is_restart = head.starts_with("POST");
        if is_restart {
            restarts.push(head.lines().next().unwrap().to_owned());
        }

        let status = if is_restart { status } else { 200 };
        if status == NO_ANSWER {
            pause();
            pending::<()>().await;
        }

        let body = json!([{ "Id": "a" }]).to_string();
        let length = body.len();
        let answer = format!(
            "HTTP/1.1 {status} X\r\nApi-Version: 1.41\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        client.write_all(answer.as_bytes()).await.unwrap();
    }
}

/// Executes the due restarts like a new daemon, which knows only the files. Returns what the engine was asked to restart.
async fn restarts_of_new_daemon(
    config: &Config,
    engine: &UnixListener,
    status: u16,
) -> Vec<String> {
    let proxy = EngineProxy::new(config.engine.clone());
    let due = DueRestarts::of(config, SocketRole::Full);

    let mut restarts = Vec::new();
    tokio::select! {
        biased;
        outcome = due.execute(&proxy, VERSION_MAX) => outcome.unwrap(),
        () = serve_engine(engine, status, &mut restarts) => {}
    }
    restarts
}

#[tokio::test]
async fn restart_outlasts_the_daemon_and_is_repeated_until_it_succeeds() {
    let folder = TempDir::new().unwrap();
    let engine = UnixListener::bind(folder.path().join("engine")).unwrap();
    let config = idle_config(folder.path());
    DueRestarts::of(&config, SocketRole::Full).add("a").unwrap();

    let expected = ["POST /v1.41/containers/a/restart HTTP/1.1"];
    assert_eq!(restarts_of_new_daemon(&config, &engine, 500).await, expected);
    assert_eq!(restarts_of_new_daemon(&config, &engine, 200).await, expected);
    assert!(restarts_of_new_daemon(&config, &engine, 200).await.is_empty());
}

#[tokio::test]
async fn container_that_has_stopped_meanwhile_is_not_restarted() {
    let folder = TempDir::new().unwrap();
    let engine = UnixListener::bind(folder.path().join("engine")).unwrap();
    let config = idle_config(folder.path());
    DueRestarts::of(&config, SocketRole::Full).add("stopped").unwrap();

    assert!(restarts_of_new_daemon(&config, &engine, 200).await.is_empty());
}

#[tokio::test]
async fn restart_that_hangs_is_given_up_and_repeated() {
    let folder = TempDir::new().unwrap();
    let engine = UnixListener::bind(folder.path().join("engine")).unwrap();
    let config = idle_config(folder.path());
    DueRestarts::of(&config, SocketRole::Full).add("a").unwrap();

    assert_eq!(restarts_of_new_daemon(&config, &engine, NO_ANSWER).await.len(), 1);

    resume();
    assert_eq!(restarts_of_new_daemon(&config, &engine, 200).await.len(), 1);
}
